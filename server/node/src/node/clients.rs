//! What administrators ask about clients: this node's answer, and the answers of other nodes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use rookery_base::ids::{BrokerId, NodeId};
use rookery_base::limits::CLAIM_TIMEOUT;
use rookery_broker::Mail;
use rookery_broker::core::{PAST_CONNECTIONS, View as _};
use rookery_cluster::control::clients_of;
use rookery_metadata::State;
use rookery_shard::worker_api::{CLIENTS_PER_PAGE, ClientsAsked, ClientsFound, KickedSession, TrafficAsked};
use tokio::sync::oneshot;

use super::services::NodeServices;

/// How long a node may take to answer. The others' answers do not wait for it any longer.
pub(super) const ANSWER: Duration = Duration::from_secs(3);
/// How long a node may take to end a session without a connection: it claims the client ID.
const EVICTION: Duration = CLAIM_TIMEOUT.saturating_add(Duration::from_secs(1));

fn limit(asked: &ClientsAsked) -> Duration {
    if matches!(asked, ClientsAsked::Kick { session: true, .. }) { EVICTION } else { ANSWER }
}

/// How many clients the answer may have.
fn most(asked: &ClientsAsked) -> usize {
    match asked {
        ClientsAsked::List(wanted) => wanted.most.clamp(1, CLIENTS_PER_PAGE),
        ClientsAsked::Describe(_) | ClientsAsked::Kick { .. } => 1,
        ClientsAsked::Trace(_)
        | ClientsAsked::Receivers { .. }
        | ClientsAsked::Pushes(_)
        | ClientsAsked::Links(_)
        | ClientsAsked::Hub(_)
        | ClientsAsked::Traffic(_)
        | ClientsAsked::Partitions(_) => 0,
    }
}

/// The broker that a question is about, unless it is about several.
fn only_broker(asked: &ClientsAsked) -> Option<BrokerId> {
    match asked {
        ClientsAsked::List(wanted) => wanted.brokers.first().copied().filter(|_| wanted.brokers.len() == 1),
        ClientsAsked::Trace(wanted) => Some(wanted.broker),
        ClientsAsked::Describe((broker, _))
        | ClientsAsked::Kick { client: (broker, _), .. }
        | ClientsAsked::Receivers { broker, .. }
        | ClientsAsked::Pushes(broker)
        | ClientsAsked::Links(broker)
        | ClientsAsked::Partitions(broker) => Some(*broker),
        ClientsAsked::Traffic(TrafficAsked::Sample(wanted)) => Some(wanted.broker),
        ClientsAsked::Traffic(TrafficAsked::Retained(wanted)) => Some(wanted.broker),
        ClientsAsked::Hub(_) | ClientsAsked::Traffic(TrafficAsked::Counters(_)) => None,
    }
}

/// Nodes that may have the wanted clients although they are not live: they may be the majority of a home that is cut off.
fn cut_off_nodes(view: &State, asked: &ClientsAsked) -> Vec<NodeId> {
    let Some(home) = only_broker(asked).and_then(|broker| view.home_serving_cut_off(broker)) else { return Vec::new() };
    let (live, missing): (Vec<_>, Vec<_>) =
        view.nodes_of(home).map(|node| node.id).partition(|node| view.live_set().contains_key(node));
    if missing.len() >= live.len() { missing } else { Vec::new() }
}

/// This node's answer. `None` if a worker does not answer in time.
pub(super) async fn here(services: &NodeServices, asked: ClientsAsked) -> Option<ClientsFound> {
    if let ClientsAsked::Pushes(broker) = asked {
        return Some(services.features.push.answer(broker));
    }
    if let ClientsAsked::Links(broker) = asked {
        return Some(services.features.links.answer(broker));
    }
    if let ClientsAsked::Hub(order) = asked {
        return services.features.hubs.answer(order).await;
    }
    let cells = Vec::from_iter(services.cells.upgrade()?.running());
    let found = join_all(cells.iter().map(|cell| in_cell(cell, asked.clone()))).await;
    Some(ClientsFound::join(found.into_iter().collect::<Option<Vec<_>>>()?, most(&asked), PAST_CONNECTIONS))
}

async fn in_cell(services: &NodeServices, asked: ClientsAsked) -> Option<ClientsFound> {
    if only_broker(&asked).is_some_and(|broker| !services.is_in_cell(broker)) {
        return Some(ClientsFound::default());
    }
    let in_shards = services.feeds.get().map(|feeds| feeds.clients(&asked)).unwrap_or_default();
    if let ClientsAsked::Kick { client, session: true } = &asked
        && in_shards.iter().any(|found| found.kicked.session == KickedSession::Kept)
    {
        let (reply, replied) = oneshot::channel();
        let answer = Box::new(|found| drop(reply.send(found)));
        services.mailboxes().first()?.post(Mail::Evict { client: client.clone(), answer });
        return tokio::time::timeout(EVICTION, replied).await.ok()?.ok();
    }
    let needed = if matches!(asked, ClientsAsked::Traffic(TrafficAsked::Retained(_))) { 1 } else { usize::MAX };
    let (limit, most, asked) = (limit(&asked), most(&asked), Arc::new(asked));
    let workers = services.mailboxes().iter().take(needed).map(|mailbox| {
        let (reply, replied) = oneshot::channel();
        mailbox.post(Mail::Clients { asked: asked.clone(), answer: Box::new(|found| drop(reply.send(found))) });
        replied
    });
    let found = tokio::time::timeout(limit, join_all(workers)).await.ok()?;
    let found = found.into_iter().chain(in_shards.into_iter().map(Ok)).collect::<Result<Vec<_>, _>>().ok()?;
    Some(ClientsFound::join(found, most, PAST_CONNECTIONS))
}

/// The joined answer of `nodes`, and those that did not answer in time. Once the client that is to be disconnected is
/// found, the other nodes do not matter.
pub(super) async fn everywhere(
    services: &NodeServices,
    nodes: Vec<NodeId>,
    asked: &ClientsAsked,
) -> (ClientsFound, Vec<NodeId>) {
    let (mut found, mut silent) = (Vec::new(), cut_off_nodes(&services.metadata.view(), asked));
    silent.retain(|node| !nodes.contains(node));
    let ask = async |node: NodeId| {
        let answer = if node == services.node {
            here(services, asked.clone()).await.ok_or_else(|| "its workers do not answer".to_owned())
        } else {
            clients_of(&services.peers, node, asked, limit(asked)).await.map_err(|why| why.to_string())
        };
        (node, answer)
    };
    let mut answers: FuturesUnordered<_> = nodes.into_iter().map(ask).collect();
    while let Some((node, answer)) = answers.next().await {
        match answer {
            Ok(answer) => {
                let kicked = answer.kicked;
                found.push(answer);
                if kicked.disconnected || kicked.session == KickedSession::Ended {
                    silent.clear();
                    break;
                }
            }
            Err(why) => {
                tracing::warn!(%node, %why, "a node did not say which clients it has");
                silent.push(node);
            }
        }
    }
    silent.sort();
    (ClientsFound::join(found, most(asked), PAST_CONNECTIONS), silent)
}
