//! Removes nodes. A running node delivers its ingest backlog before it leaves.

use std::time::Duration;

use rookery_base::ids::NodeId;
use rookery_base::limits::LEASE;
use rookery_metadata::{CommandBody, Lease, Maintenance, Undelivered};
use rookery_proto::admin;
use rookery_query::requests::IngestBacklog;
use tokio::time::{sleep, timeout};

use super::{OPERATOR, REMOVAL, backlog, node_is_named};
use crate::api::{ApiError, ApiErrorKind, ApiResult, Call, Caller, migrate};

/// Within this time, a node either answers or loses its lease.
const ANSWER_OR_EXPIRY: Duration = LEASE.saturating_mul(2);
const ASK_AGAIN: Duration = Duration::from_millis(100);

/// Starts the removal of a node, and waits for its end as long as one call may take.
pub async fn remove_node(call: Call, r: admin::RemoveNodeRequest) -> ApiResult<admin::RemoveNodeReply> {
    node_is_named(&r.node)?;
    let time_is_up = sleep(REMOVAL);
    let caller =
        call.change(OPERATOR.in_migration(), "remove node", &r.request_id, |it| it.about().subject(&r.node)).await?;
    let plan = async { plan(&caller, caller.node(&r.node)?).await }.await;
    let warning = plan.as_ref().ok().and_then(|(_, warning)| warning.clone());
    let (index, _) = caller.write(|| plan.map(|(command, _)| command)).await?;
    // The node is gone, so an earlier try of this request has removed it.
    let Ok(node) = caller.node(&r.node) else { return Ok(admin::RemoveNodeReply::default()) };
    let mut views = caller.service().watch();
    let is_gone = async { views.wait_for(|view| view.applied() >= index && !view.is_leaving(node)).await.is_ok() };
    tokio::select! {
        biased;
        true = is_gone => return Ok(admin::RemoveNodeReply { warning: warning.unwrap_or_default() }),
        () = time_is_up => {}
    }
    let (name, waits) = (caller.node_name(node), waits_for(&caller, node).await);
    let warning = warning.map(|warning| format!(". Note that {warning}")).unwrap_or_default();
    Err(ApiError::new(ApiErrorKind::NotEverywhere, format!("node {name} is being removed: {waits}{warning}")))
}

/// The command that removes the node, and a warning if frames may stay behind.
async fn plan(caller: &Caller, node: NodeId) -> ApiResult<(CommandBody, Option<String>)> {
    let (at_once, name) = (CommandBody::LeaveNode { node }, caller.node_name(node));
    let backlog = timeout(ANSWER_OR_EXPIRY, backlog_while_live(caller, node)).await.ok().flatten();
    let view = caller.service().view();
    let Some(record) = view.node(node).filter(|it| it.lease != Lease::Never && !view.has_left_groups(node)) else {
        return Ok((at_once, None));
    };
    let has_ingests = view.ingests().next().is_some() || record.must_deliver;
    if record.lease == Lease::Expired {
        let warning = format!(
            "node {name} is down, so the frames that its ingests had not delivered are lost, unless the ingest has \
             --replicated or the node's disk is left. If the disk is left, start the node: it says how to deliver them"
        );
        return Ok((at_once, has_ingests.then_some(warning)));
    }
    if !has_ingests && backlog.as_ref().is_some_and(Vec::is_empty) {
        return Ok((at_once, None));
    }
    if let Err(why) = migrate::is_finished(&view) {
        return Err(ApiError::precondition(format!("node {name} runs, so it cannot be removed now: {why}")));
    }
    Ok((CommandBody::Maintenance(Maintenance::LeaveAfterDelivery(node)), None))
}

/// Asks until the node answers. `None` once it has no lease.
async fn backlog_while_live(caller: &Caller, node: NodeId) -> Option<Vec<Undelivered>> {
    let mut views = caller.service().watch();
    let answer = async {
        loop {
            if let Some(backlog) = caller.queries.ask(node, IngestBacklog).await {
                return backlog;
            }
            sleep(ASK_AGAIN).await;
        }
    };
    tokio::select! {
        biased;
        () = async { _ = views.wait_for(|view| !view.live_set().contains_key(&node)).await } => None,
        backlog = answer => Some(backlog),
    }
}

/// What an unfinished removal waits for, and what the operator can do.
async fn waits_for(caller: &Caller, node: NodeId) -> String {
    let (view, goes_on) = (caller.service().view(), "This continues by itself; run the command again to wait for it");
    if view.must_deliver(node) && !view.live_set().contains_key(&node) {
        return DOWN_WITH_BACKLOG.to_owned();
    }
    match view.leaving().find(|(of, _)| *of == node).map_or(0, |(_, groups)| groups.len()) {
        0 if view.must_deliver(node) => {
            let what = match caller.queries.ask(node, IngestBacklog).await.filter(|it| !it.is_empty()) {
                Some(backlog) => backlog::in_words(&view, &backlog).join("; "),
                None => "it has not confirmed that its ingests have delivered everything".to_owned(),
            };
            format!("{what}. {goes_on}. To continue without these frames, stop the node first")
        }
        0 => format!("its lease has not expired yet. {goes_on}"),
        // The metadata group counts as one too.
        open => format!("{open} of {} groups still need it. {goes_on}", view.groups().count()),
    }
}

pub(super) const DOWN_WITH_BACKLOG: &str =
    "it is down, and its ingests may have frames to deliver. Start it, or remove it again to continue without them";
