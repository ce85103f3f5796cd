//! Starts the rebuild of a view.

use rookery_base::clock::UnixMillis;
use rookery_base::ids::NodeId;
use rookery_ingest::log::rebuild::{LISTING, is_running};
use rookery_ingest::view::parse_time;
use rookery_metadata::{Destination, KeyScope};
use rookery_proto::ingest::{NodeProgress, Rebuild, RebuildOrder, RebuildViewRequest};

use super::{IngestRef, progress_of_nodes};
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller};

pub async fn rebuild_view(call: Call, r: RebuildViewRequest) -> ApiResult<Rebuild> {
    let named = r.ingest.clone().unwrap_or_default();
    let (target, view) = (IngestRef::parse(&named)?, named.subject);
    let details = format!("name={} view={view}", target.name);
    let about = |it: &Caller| it.about_broker(&target.broker).with(details);
    let caller = call.or_key(target.key(&[KeyScope::Admin])).audited(Access::USER, "rebuild view", about).await?;
    let (record, (since_ms, until_ms)) = (target.find(&caller)?, span(&r, caller.clock.wall())?);
    let version = record.views.iter().find(|it| it.version.name == view).map(|it| it.version.number);
    let version = version.ok_or_else(|| ApiError::not_found(format!("the ingest has no view {view:?}")))?;

    // With a folder, every node reads its own. With a bucket, the first node does all the work. Every rebuild starts
    // at the first node, so that node can refuse a second one.
    let most = if matches!(record.settings.destination, Destination::Folder(_)) { usize::MAX } else { 1 };
    let turns: Vec<NodeId> = caller.state.nodes().map(|node| node.id).take(most).collect();
    let (id, nodes) = (format!("{:016x}", caller.rng.u64()), turns.iter().map(|it| caller.node_name(*it)).collect());
    let wanted = Rebuild { id, view, version, since_ms, until_ms, nodes, state: LISTING.into(), ..<_>::default() };
    let running = running_already(progress_of_nodes(&caller, record).await, &wanted)?;
    caller.note(String::new()).await?;
    if let Some(running) = running {
        return Ok(running);
    }

    let (port, (first, next)) =
        caller.cluster.ingests().zip(turns.split_first()).ok_or_else(|| unavailable("this node is not ready yet"))?;
    let next_nodes = next.iter().map(|node| node.0).collect();
    match port.rebuild(*first, RebuildOrder { ingest: record.id.0, rebuild: Some(wanted.clone()), next_nodes }).await {
        Ok(()) => Ok(wanted),
        Err(why) => Err(unavailable(format!("node {} does not start the rebuild: {why}", caller.node_name(*first)))),
    }
}

fn span(r: &RebuildViewRequest, now: UnixMillis) -> ApiResult<(u64, Option<u64>)> {
    let time = |field: &str, text: &str| {
        let invalid =
            |_| ApiError::invalid(format!("{field}: expected a time such as 2026-12-18 or 2026-12-18T06:00:00Z"));
        (!text.trim().is_empty()).then(|| parse_time(text, now).map(|time| time.0).map_err(invalid)).transpose()
    };
    match (time("since", &r.since)?.unwrap_or(0), time("until", &r.until)?) {
        (since, Some(until)) if until <= since => Err(ApiError::invalid("until: it must be later than since")),
        span => Ok(span),
    }
}

/// A running rebuild that includes `wanted`. Fails if a new one could miss segments, or if another one runs.
fn running_already(nodes: Vec<NodeProgress>, wanted: &Rebuild) -> ApiResult<Option<Rebuild>> {
    let end = |it: &Rebuild| it.until_ms.unwrap_or(u64::MAX);
    let includes_wanted = |it: &Rebuild| {
        it.view == wanted.view
            && it.version == wanted.version
            && it.since_ms <= wanted.since_ms
            && end(it) >= end(wanted)
    };
    for NodeProgress { node, progress } in nodes {
        let absent =
            || unavailable(format!("node {node} does not respond, and may have segments: start it or remove it"));
        let progress = progress.ok_or_else(absent)?;
        match progress.rebuild.filter(is_running) {
            Some(running) if includes_wanted(&running) => return Ok(Some(running)),
            Some(Rebuild { view, .. }) => {
                return Err(ApiError::precondition(format!(
                    "another rebuild of view {view} runs: wait until it is done"
                )));
            }
            None if progress.has_older_views => {
                return Err(unavailable(format!(
                    "node {node} has yet to deliver segments with the earlier views: try again later"
                )));
            }
            None => {}
        }
    }
    Ok(None)
}

fn unavailable(why: impl Into<String>) -> ApiError {
    ApiError::new(ApiErrorKind::Unavailable, why.into())
}
