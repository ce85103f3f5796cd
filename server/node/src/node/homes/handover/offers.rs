//! Offers sessions to other nodes. A node that stops offers all its sessions. A node that starts offers a session from
//! its disk if another node has become its home. The other node fetches the state in the same way as for a client that
//! connects there (R14).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::ids::{Epoch, NodeId, WorkerId};
use rookery_broker::Mail;
use rookery_broker::core::{Fetched, Whereabouts};
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_cluster::claims::Rehomed;
use rookery_cluster::control::{KeptSessions, SessionReply};
use rookery_shard::worker_api::{Home, KeptSession, SessionAsked, SessionOffer};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::node::handover::fetched;
use crate::node::homes::{Coming, may_move, take_in, worker_for};
use crate::node::services::NodeServices;

/// How long a stopping node waits for others to take its sessions over. It writes the rest to its disk. A container is
/// killed ten seconds after it was told to stop.
const HAND_OVER: Duration = Duration::from_secs(4);
/// Pause before the first offer. If several nodes are stopped together, each knows by then that the others stop, and
/// offers them nothing.
const TOGETHER: Duration = Duration::from_millis(250);
/// Clients whose connections were closed have reconnected to other nodes by then, and have moved their sessions there.
const BACK_WITHIN: Duration = Duration::from_secs(1);
/// How long a stopping node waits for the client events of its connections. Without the wait, they might say that the
/// node was lost, or be published twice.
const REPORTED_WITHIN: Duration = Duration::from_secs(1);
/// Sessions in one call.
const IN_ONE_CALL: usize = 32;
const CALLS: usize = 8;
/// How long a call may take: it needs one barrier and two drains.
const CALL: Duration = Duration::from_secs(3);
/// Pause between two checks whether a session has left.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Ends all connections when this node stops, and hands over as many sessions as other nodes accept.
pub(in crate::node) async fn leave(services: &Arc<NodeServices>, reason: ReasonCode) {
    let away = kept(services).await;
    services.mailboxes().iter().for_each(|mailbox| mailbox.post(Mail::CloseAll { reason }));
    let _ = tokio::time::timeout(REPORTED_WITHIN, reported(services)).await;
    let state = services.metadata.view();
    let Some(incarnation) = services.incarnation().filter(|_| may_move(state.level())) else { return };
    let others: Vec<NodeId> = state.live_set().keys().copied().filter(|node| *node != incarnation.node).collect();
    if others.is_empty() || kept(services).await.is_empty() {
        return;
    }
    let all = async {
        tokio::time::sleep(TOGETHER).await;
        hand_over(services, &others, away).await;
        tokio::time::sleep(BACK_WITHIN.saturating_sub(TOGETHER)).await;
        hand_over(services, &others, kept(services).await).await;
    };
    let _ = tokio::time::timeout(HAND_OVER, all).await;
}

/// Waits until the workers have ended their connections, and the client events about that are settled.
async fn reported(services: &NodeServices) {
    for mailbox in services.mailboxes() {
        let (done, is_done) = oneshot::channel();
        mailbox.post(Mail::Sync(Box::new(move || _ = done.send(()))));
        let _ = is_done.await;
    }
    while !services.sessions.are_events_settled() {
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// The sessions that the workers keep for clients that are away.
async fn kept(services: &NodeServices) -> Vec<(WorkerId, KeptSession)> {
    let mut all = Vec::new();
    for (mailbox, worker) in services.mailboxes().iter().zip(0..) {
        let (reply, replied) = oneshot::channel();
        mailbox.post(Mail::ListKept(Box::new(move |sessions| drop(reply.send(sessions)))));
        all.extend(replied.await.into_iter().flatten().map(|session| (WorkerId(worker), session)));
    }
    all
}

async fn hand_over(services: &Arc<NodeServices>, others: &[NodeId], all: Vec<(WorkerId, KeptSession)>) {
    let Some(incarnation) = services.incarnation() else { return };
    let (mut calls, mut refuse) = (JoinSet::new(), BTreeSet::new());
    for (at, some) in all.chunks(IN_ONE_CALL).enumerate() {
        while calls.len() >= CALLS {
            refuse.extend(calls.join_next().await.and_then(Result::ok).flatten());
        }
        let takers: Vec<NodeId> = others.iter().copied().filter(|node| !refuse.contains(node)).collect();
        let Some(to) = takers.get(at % takers.len().max(1)).copied() else { break };
        let offer = |(worker, session): &(WorkerId, KeptSession)| {
            let home = Home { incarnation, worker: *worker };
            SessionOffer { session: session.clone(), at: home, from: home, to: None }
        };
        let (services, offers) = (services.clone(), some.iter().map(offer).collect());
        calls.spawn(async move { (!offer_to(&services, to, offers).await).then_some(to) });
    }
    while calls.join_next().await.is_some() {}
}

/// Offers sessions to a node and waits until the accepted ones have moved there. Returns whether the node accepted any.
pub(in crate::node::homes) async fn offer_to(services: &NodeServices, node: NodeId, offers: Vec<SessionOffer>) -> bool {
    let taken = match services.handover.offer(node, &offers, CALL).await {
        Ok(taken) => taken,
        Err(why) => {
            tracing::info!(%node, %why, "this node refused to take over sessions");
            return false;
        }
    };
    let taken: Vec<_> = offers.iter().zip(&taken).filter(|(_, taken)| **taken).map(|(offer, _)| offer).collect();
    let _ = tokio::time::timeout(CALL, join_all(taken.iter().map(|offer| has_left(services, offer)))).await;
    !taken.is_empty()
}

async fn has_left(services: &NodeServices, offer: &SessionOffer) {
    while let Some(SessionReply::Subscriptions(_)) | None = services.asked(offer.at.worker, describes(offer)).await {
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// A question for a session's subscriptions that the worker answers whatever claim it served last.
fn describes(offer: &SessionOffer) -> SessionAsked {
    let KeptSession { broker, client, session } = offer.session.clone();
    SessionAsked { broker, client, session, take: false, epoch: Epoch(u64::MAX), by: None }
}

/// Handles an offer from another node. Returns whether this node keeps the session from now on.
pub(in crate::node) async fn offered(services: Arc<NodeServices>, offer: SessionOffer) -> bool {
    let Some(incarnation) = services.incarnation().filter(|_| !services.stops.load(Ordering::Relaxed)) else {
        return false;
    };
    if let Some(worker) = offer.to {
        let Some(mailbox) = services.mailboxes().get(usize::from(worker.0)) else { return false };
        return mailbox.ask(|answer| Mail::Offered { offer, answer }).await == Ok(true);
    }
    if !services.is_home.load(Ordering::Relaxed) || !may_move(services.metadata.view().level()) {
        return false;
    }
    let worker = worker_for(&services, &offer.session);
    let here = Home { incarnation, worker };
    let Fetched::Described(subscriptions) = fetched(&services, here, offer.at, describes(&offer)).await else {
        return false;
    };
    let SessionOffer { session, at, from, .. } = offer;
    let coming = Coming { session, subscriptions, state: Whereabouts::At(at), from: Some(from) };
    matches!(take_in(&services, worker, coming).await, Rehomed::Here(_))
}
