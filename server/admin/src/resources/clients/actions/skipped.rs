//! Adds the step `skipped` to a trace: an offline session has missed a message because of QoS 0.
//!
//! Such a message never reaches the session's shard. So the trace taps the published messages, and asks the shards about them.

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_base::ids::NodeId;
use rookery_base::level::Level;
use rookery_base::topics::{matches, overlap};
use rookery_query::diagnostics::FindSkipped;
use rookery_shard::worker_api::{
    ClientsAsked, ClientsFound, TapWanted, Tapped, TappedMessage, TraceWanted, TracedStep, cut,
};

use super::responsive;
use crate::api::Caller;

/// Maximum number of messages that one call checks, and of the steps that it adds.
const MAX_STEPS: usize = 1000;
/// Workers match each publish against the filters of a tap. Beyond this number, all topics of the trace are tapped instead.
const MAX_FILTERS: usize = 16;

pub(super) async fn add_steps(
    caller: &Caller,
    wanted: TraceWanted,
    found: &mut ClientsFound,
    silent: &mut BTreeSet<NodeId>,
) {
    if caller.state.level() < Level::DIAGNOSTICS {
        return;
    }
    let filters = filters(caller, &wanted, silent).await;
    let TraceWanted { trace, broker, client, filter } = wanted;
    let tap = TapWanted { tap: trace, broker, filters, with_content: false, most: MAX_STEPS };
    let replies = caller.queries.ask_all(responsive(caller, silent), tap).await;
    silent.extend(replies.silent);
    let Tapped { mut messages, missed } = Tapped::join(replies.by_node.into_values(), MAX_STEPS);
    // The trace has usually counted the same messages.
    found.missed = found.missed.max(missed);
    messages.retain(|message| filter.as_ref().is_none_or(|filter| matches(filter, &message.topic)));
    if messages.is_empty() {
        return;
    }
    let _permit = caller.search_permit().await;
    let nodes = responsive(caller, silent);
    let asked = FindSkipped { broker, client, messages: messages.clone(), most: MAX_STEPS / nodes.len().max(1) };
    let replies = caller.queries.ask_all(nodes, asked).await;
    silent.extend(replies.silent);
    for (node, skipped) in replies.by_node {
        found.missed += skipped.missed;
        let steps = skipped.sessions.iter().filter_map(|(client, at)| Some(step(node, client, messages.get(*at)?)));
        found.steps.extend(steps);
    }
    found.steps.sort_by_key(|step| step.at);
}

/// The topics to tap. For one client, those are the subscriptions of its persistent session.
async fn filters(caller: &Caller, wanted: &TraceWanted, silent: &mut BTreeSet<NodeId>) -> Vec<Arc<str>> {
    let all = vec![wanted.filter.clone().unwrap_or_else(|| "#".into())];
    let Some(client) = &wanted.client else { return all };
    let asked = ClientsAsked::Describe((wanted.broker, client.clone()));
    let (found, also_silent) = caller.queries.clients(responsive(caller, silent), asked).await;
    silent.extend(also_silent);
    let sessions = found.clients.into_iter().filter(|client| client.session_expiry > 0);
    let mut own = Vec::from_iter(sessions.flat_map(|it| it.subscriptions).map(|(filter, _)| filter));
    own.retain(|own| wanted.filter.as_ref().is_none_or(|filter| overlap(filter, own)));
    if own.len() > MAX_FILTERS { all } else { own }
}

fn step(node: NodeId, client: &str, message: &TappedMessage) -> TracedStep {
    let cause = if message.is_queueable { "its subscription" } else { "the message" };
    TracedStep {
        at: message.at,
        node,
        message: if message.id == 0 { String::new() } else { format!("{:x}", message.id) },
        client: cut(client),
        topic: cut(&message.topic),
        step: "skipped".to_owned(),
        detail: format!("the client is offline, and {cause} has QoS 0, so nothing is queued"),
    }
}
