//! Recovers the shards that have lost their majority for good.

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::consensus::LogEnd;
use rookery_base::ids::{CellId, GroupId, NodeId};
use rookery_metadata::{CommandBody, Lease, Maintenance, RecoveryStep, State};
use rookery_proto::admin;
use rookery_query::requests::LogEnds;

use super::{OPERATOR, REMOVAL};
use crate::api::health::{Seen, numbered};
use crate::api::{ApiError, ApiErrorKind, ApiResult, Call, Caller};

const MAY_BE_MISSING: &str = "what these shards committed last, if it had not reached the replica: queued messages, \
    subscriptions, sessions and wills; and retained messages and frames of ingests that only the lost nodes had. \
    Messages that were delivered lately may come again, also with QoS 2";

type Sources = BTreeMap<GroupId, NodeId>;

pub async fn recover_shards(call: Call, r: admin::RecoverShardsRequest) -> ApiResult<admin::RecoverShardsReply> {
    if r.lost.is_empty() {
        return Err(ApiError::invalid("lost is missing: name the nodes that will never return"));
    }
    if !r.force {
        let caller = call.read(OPERATOR).await?;
        return Ok(reply(&caller, &plan(&caller, &r.lost).await?.1, false));
    }
    let about = |it: &Caller| it.about().subject(r.lost.join(","));
    let caller = call.change(OPERATOR, "recover shards", &r.request_id, about).await?;
    let plan = plan(&caller, &r.lost).await;
    // A retry has no plan, because the first try has removed the nodes.
    let sources = plan.as_ref().map_or(caller.state.recovering(), |(_, sources)| sources).clone();
    let begin =
        |(lost, sources)| CommandBody::Maintenance(Maintenance::Recovery(RecoveryStep::Begin { lost, sources }));
    let (index, _) = caller.write(|| plan.map(begin)).await?;
    let mut views = caller.service().watch();
    let done = views.wait_for(|view| view.applied() >= index && view.recovering().is_empty());
    if matches!(tokio::time::timeout(REMOVAL, done).await, Ok(Ok(_))) {
        return Ok(reply(&caller, &sources, true));
    }
    let message =
        "the nodes are removed, and the recovery continues by itself; the cluster's status says what it waits for";
    Err(ApiError::new(ApiErrorKind::NotEverywhere, message))
}

fn refusal(why: String) -> ApiError {
    ApiError::new(ApiErrorKind::Precondition, why)
}

/// The nodes with these names, and the source of each group that has no majority without them.
async fn plan(caller: &Caller, names: &[String]) -> ApiResult<(BTreeSet<NodeId>, Sources)> {
    let lost = names.iter().map(|name| caller.node(name)).collect::<ApiResult<BTreeSet<_>>>()?;
    let (named, others): (Vec<_>, Vec<_>) =
        caller.state.nodes().filter(|it| it.lease != Lease::Never).partition(|it| lost.contains(&it.id));
    if let Some(live) = named.iter().find(|it| it.lease == Lease::Live) {
        return Err(refusal(format!("node {} has a lease, so it is not lost", live.name)));
    }
    let mut logs = Vec::new();
    let mut replies = caller.queries.ask_all(others.iter().map(|it| it.id).collect(), LogEnds).await;
    for node in others {
        let silent = || {
            format!(
                "node {} does not respond for all its replicas, and may have the newest: start it and wait, or name it too",
                node.name
            )
        };
        logs.push((node.id, replies.by_node.remove(&node.id).ok_or_else(|| refusal(silent()))?));
    }
    let sources = sources(&caller.state, &lost, &logs).map_err(refusal)?;
    Ok((lost, sources))
}

fn sources(
    state: &State,
    lost: &BTreeSet<NodeId>,
    logs: &[(NodeId, BTreeMap<GroupId, LogEnd>)],
) -> Result<Sources, String> {
    let (mut sources, mut gone) = (Sources::new(), Vec::new());
    // A home without brokers ends when it loses a node.
    let cells = state.cells().filter(|cell| *cell == CellId::CLUSTER || state.has_brokers(*cell));
    for group in cells.flat_map(|cell| state.groups_in(cell)) {
        match logs.iter().filter_map(|(node, ends)| Some((*node, ends.get(&group)?))).max_by_key(|(_, end)| end.last) {
            None => gone.push(group),
            Some((_, end)) if end.has_majority(|node| lost.contains(&node) || state.was_removed(node)) => {}
            Some((node, _)) => _ = sources.insert(group, node),
        }
    }
    if let Some(first) = gone.first() {
        let advice = match state.home(first.cell()) {
            Some(home) => format!("delete the brokers with the home {} first", home.region),
            None => "restore a backup, or use `rookery cluster recover`".to_owned(),
        };
        Err(format!("no other node has a replica of {}: {advice}", numbered("group", &gone)))
    } else if sources.contains_key(&GroupId::METADATA) {
        Err("the metadata has no majority without these nodes: use `rookery cluster recover`".to_owned())
    } else if sources.is_empty() {
        Err("every shard has a majority without these nodes: use `rookery cluster remove`, with which they lose nothing"
            .to_owned())
    } else {
        Ok(sources)
    }
}

fn reply(caller: &Caller, sources: &Sources, done: bool) -> admin::RecoverShardsReply {
    let shard = |(group, source): (&GroupId, &NodeId)| admin::RecoveredShard {
        group: group.0,
        home: caller.state.home(group.cell()).map(|home| home.region.clone()).unwrap_or_default(),
        source: caller.node_name(*source),
    };
    admin::RecoverShardsReply {
        shards: sources.iter().map(shard).collect(),
        may_be_missing: MAY_BE_MISSING.to_owned(),
        done,
    }
}

impl Seen<'_> {
    pub(super) fn recovery_in_words(&self) -> Option<String> {
        let groups = Vec::from_iter(self.state.recovering().keys().copied());
        let (group, source) = self.state.recovering().first_key_value()?;
        let awaited = self.state.must_restart(group.cell()).next().unwrap_or(*source);
        Some(format!("the recovery of {} waits for node {}", numbered("group", &groups), self.names(&[awaited])))
    }
}
