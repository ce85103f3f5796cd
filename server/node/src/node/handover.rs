//! Moves sessions between workers of this node or of several nodes (R14).

mod drains;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use rookery_base::consensus::BoxFuture;
use rookery_base::ids::{BrokerId, ClientId, Incarnation, Nonce, WorkerId};
use rookery_base::limits::SESSION_DRAIN_TIMEOUT;
use rookery_broker::core::Fetched;
use rookery_broker::{Answer, Mail};
use rookery_cluster::control::{KeptSessions, SessionCopies, SessionReply, drain, drain_at_last};
use rookery_metadata::Level;
use rookery_shard::worker_api::{
    ClaimEvent, ClientsAsked, ClientsFound, ClusterEvent, Holder, Home, SessionAsked, SessionOffer,
};
use tokio::sync::oneshot;
use tokio::time::timeout;

pub(super) use self::drains::Drains;
use super::services::NodeServices;
use super::{clients, homes};
use crate::lifecycle::backup;

/// See [`rookery_broker::Services::fetch`].
pub(super) fn fetch(services: Arc<NodeServices>, worker: WorkerId, home: Home, asked: SessionAsked, answer: Answer) {
    if services.metadata.view().is_expired(home.incarnation) {
        return answer(Fetched::Gone);
    }
    let Some(own) = services.incarnation() else { return answer(Fetched::Unreachable) };
    // One task for each waiting CONNECT; it has a deadline of its own.
    let here = Home { incarnation: own, worker };
    services.control.clone().spawn(async move { answer(fetched(&services, here, home, asked).await) });
}

/// See [`rookery_broker::Services::recall`].
pub(super) fn recall(services: Arc<NodeServices>, worker: WorkerId, broker: BrokerId, client: ClientId, nonce: Nonce) {
    let here = services.incarnation().map(|incarnation| Home { incarnation, worker });
    // One task for each waiting CONNECT; it has a deadline of its own.
    services.control.clone().spawn(async move {
        match here {
            Some(here) if clear(&services, here, broker, here).await => services.sessions.recall(broker, client, nonce),
            _ => {
                tracing::warn!(%client, "session not resumed: not every node confirmed that its messages were delivered here");
                let event = ClaimEvent::Recalled { nonce, subscriptions: None };
                if let Some(mailbox) = services.mailboxes().get(usize::from(worker.0)) {
                    mailbox.post(Mail::Cluster(ClusterEvent::Claim(event)));
                }
            }
        }
    });
}

/// Whether every live node has delivered to `to` the messages that it had for it.
async fn clear(services: &NodeServices, here: Home, broker: BrokerId, to: Home) -> bool {
    let Some(me) = services.me.upgrade() else { return false };
    let (waiter, result) = oneshot::channel();
    if services.drains.join((broker, to), waiter) {
        // The task ends when nobody waits, and each drain has a deadline.
        services.control.spawn(async move {
            while let Some(waiters) = me.drains.next((broker, to)) {
                let cleared = drain(here.incarnation.node, &me.meta, &me.calls, &*me, broker, to).await;
                waiters.into_iter().for_each(|waiter| _ = waiter.send(cleared));
            }
        });
    }
    matches!(timeout(SESSION_DRAIN_TIMEOUT, result).await, Ok(Ok(true)))
}

pub(super) async fn fetched(services: &NodeServices, here: Home, home: Home, asked: SessionAsked) -> Fetched {
    // If only the subscriptions are asked for, messages on their way here must arrive before this worker has them. The client may
    // have got these messages from the old home already, and this worker would deliver them again. If the state is asked for,
    // messages on their way to the old home must arrive before the state leaves.
    let own = here.incarnation;
    if !clear(services, here, asked.broker, if asked.take { home } else { here }).await {
        tracing::warn!(client = %asked.client, "session not moved here: not every node confirmed that its messages were delivered");
        return Fetched::Unreachable;
    }
    let told = if home.incarnation == own {
        services.asked(home.worker, asked.clone()).await.map_or(Fetched::Unreachable, reply)
    } else {
        match services.handover.fetch(home, &asked).await {
            Ok(told) => reply(told),
            Err(why) => {
                tracing::warn!(node = %home.incarnation.node, client = %asked.client, %why, "session not moved here: its node did not hand it over");
                Fetched::Unreachable
            }
        }
    };
    // Messages that the old home had before it gave the state away may be on their way here too. This worker recognises
    // them as duplicates by their marks, once all have arrived. So the state waits here until then. This may be the
    // only copy of the state, so this drain does not give up.
    let waits = matches!(told, Fetched::State(_)) && !clear(services, here, asked.broker, here).await;
    if waits && !drain_at_last(&services.meta, &services.calls, services, asked.broker, here).await {
        tracing::warn!(client = %asked.client, "session dropped here: the cluster ended this node's lease while the session was on its way");
        return Fetched::Unreachable;
    }
    told
}

fn reply(told: SessionReply) -> Fetched {
    match told {
        SessionReply::Subscriptions(subscriptions) => Fetched::Described(subscriptions),
        SessionReply::State(state) => Fetched::State(state),
        SessionReply::Gone => Fetched::Gone,
        SessionReply::Awaits(home) => Fetched::Awaits(home),
        SessionReply::Superseded => Fetched::Superseded,
    }
}

impl KeptSessions for NodeServices {
    fn asked(&self, worker: WorkerId, asked: SessionAsked) -> BoxFuture<'_, Option<SessionReply>> {
        Box::pin(async move {
            // If the asking node has ended in this view, do not answer: the session would go to a node that is gone.
            if asked.by.is_some_and(|by| self.metadata.view().is_expired(by)) {
                return None;
            }
            let Some(mailbox) = self.mailboxes().get(usize::from(worker.0)) else { return Some(SessionReply::Gone) };
            let (reply, replied) = oneshot::channel();
            let answer: Answer = Box::new(move |fetched| drop(reply.send(fetched)));
            mailbox.post(Mail::Asked { asked, answer });
            match replied.await.ok()? {
                Fetched::Described(subscriptions) => Some(SessionReply::Subscriptions(subscriptions)),
                Fetched::State(state) => Some(SessionReply::State(state)),
                Fetched::Gone => Some(SessionReply::Gone),
                Fetched::Awaits(home) => Some(SessionReply::Awaits(home)),
                Fetched::Superseded => Some(SessionReply::Superseded),
                Fetched::Unreachable => None,
            }
        })
    }

    fn offered(&self, offers: Vec<SessionOffer>) -> BoxFuture<'_, Vec<bool>> {
        Box::pin(async move {
            let Some(me) = self.me.upgrade() else { return vec![false; offers.len()] };
            // Finish the move even if the caller gives up. Otherwise nobody could continue the session.
            let all = offers.into_iter().map(|offer| self.control.spawn(homes::offered(me.clone(), offer)));
            join_all(all).await.into_iter().map(|taken| taken.unwrap_or(false)).collect()
        })
    }

    fn copied(&self, after: Bytes) -> BoxFuture<'_, Option<SessionCopies>> {
        Box::pin(async move { backup::copied(self.mailboxes(), &after).await })
    }

    fn clients(&self, asked: ClientsAsked) -> BoxFuture<'_, Option<ClientsFound>> {
        Box::pin(clients::here(self, asked))
    }

    fn ready_for(&self, incarnation: Incarnation) -> Option<Level> {
        (self.incarnation() == Some(incarnation)).then(|| self.ready_level())
    }

    fn drained(&self, broker: BrokerId, home: Home) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            // A node without an incarnation has published nothing, and nobody delivers to an earlier incarnation of
            // this node.
            let Some(own) =
                self.incarnation().filter(|own| home.incarnation == *own || home.incarnation.node != own.node)
            else {
                return true;
            };
            let here = home.incarnation == own;
            let to = if here { Holder::Worker(home.worker) } else { Holder::Peer(home.incarnation.node) };
            let others = self.mailboxes().iter().zip(0..).filter(|(_, id)| !here || WorkerId(*id) != home.worker);
            let answers: Vec<_> =
                others.map(|(mailbox, _)| mailbox.ask(|answer| Mail::Drain { broker, to, answer })).collect();
            for answer in answers {
                if answer.await != Ok(true) {
                    return false;
                }
            }
            true
        })
    }
}
