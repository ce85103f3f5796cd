//! What administrators ask about clients: this node's answer, and the answers of other nodes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use rookery_broker::Mail;
use rookery_broker::core::PAST_CONNECTIONS;
use rookery_cluster::handle::{CLIENTS_PER_PAGE, ClientsAsked, ClientsFound, KickedSession};
use rookery_cluster::ids::NodeId;
use rookery_cluster::limits::CLAIM_TIMEOUT;
use tokio::sync::oneshot;

use super::services::NodeServices;

/// How long a node may take to answer. The others' answers do not wait for it any longer.
const ANSWER: Duration = Duration::from_secs(3);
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
        | ClientsAsked::Partitions(_) => 0,
    }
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
    let in_shards = services.feeds.get().map(|feeds| feeds.clients(&asked)).unwrap_or_default();
    if let ClientsAsked::Kick { client, session: true } = &asked
        && in_shards.iter().any(|found| found.kicked.session == KickedSession::Kept)
    {
        let (reply, replied) = oneshot::channel();
        let answer = Box::new(|found| drop(reply.send(found)));
        services.mailboxes().first()?.post(Mail::Evict { client: client.clone(), answer });
        return tokio::time::timeout(EVICTION, replied).await.ok()?.ok();
    }
    let (limit, most, asked) = (limit(&asked), most(&asked), Arc::new(asked));
    let workers = services.mailboxes().iter().map(|mailbox| {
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
    let own = services.incarnation().map(|incarnation| incarnation.node);
    let (mut found, mut silent) = (Vec::new(), Vec::new());
    let ask = async |node: NodeId| {
        let answer = if own == Some(node) {
            here(services, asked.clone()).await.ok_or_else(|| "its workers do not answer".to_owned())
        } else {
            services.handover.clients(node, asked, limit(asked)).await.map_err(|why| why.to_string())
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
