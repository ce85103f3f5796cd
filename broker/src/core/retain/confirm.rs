//! Confirmations that wait for the store.
//! - This worker confirms changes of interest (R11) only once the store has its earlier publishes, because new
//!   subscribers read them from the store.
//! - A retained publish is acknowledged once enough nodes have the message (P9).

use std::sync::Arc;
use std::task::Poll;

use rookery_base::clock::Moment;
use rookery_base::limits::PUBLISH_TIMEOUT;
use rookery_shard::worker_api::{Holder, InterestChange, Retained};
use rookery_storage::retained::Record;

use super::{Core, Effect, ReplicaRoutes};
use crate::core::keys::TenantIndex;
use crate::core::routes::Waiter;

/// Changes of interest that are applied but not confirmed yet.
#[derive(Debug)]
pub(super) struct Unconfirmed {
    token: u64,
    since: Moment,
    /// Whether one of them is the first interest of a starting node.
    begins: bool,
}

impl Core {
    /// Changes of interest have been applied. They are confirmed at once, except in two cases that wait for the store:
    /// - A starting node copies this node's store after the confirmation. This worker's earlier publishes were not sent
    ///   to the new node, so the store must have them by then.
    /// - A new subscriber at another worker of this node reads the store, and did not get earlier publishes either. If
    ///   the store accepts nothing at the moment, the confirmation does not wait.
    pub(in crate::core) fn confirm_interest(&mut self, token: u64, changes: &[InterestChange], out: &mut Vec<Effect>) {
        let begins = changes.iter().any(|change| matches!(change, InterestChange::Clear { .. }));
        let near = InterestChange::is_new_here;
        let waits =
            (begins || changes.iter().any(near) && !self.store_is_blocked()) && self.routes.has_unsent(Holder::Store);
        match &mut self.retention.unconfirmed {
            Some(before) if !begins => before.token = token,
            None if !waits => out.push(Effect::InterestSeen { token }),
            _ => self.retention.unconfirmed = Some(Unconfirmed { token, since: self.clock, begins }),
        }
    }

    /// Whether no change of interest would have to wait for the store.
    pub(in crate::core) fn confirms_at_once(&self) -> bool {
        self.retention.unconfirmed.is_none() && !self.routes.has_unsent(Holder::Store)
    }

    /// Confirms the waiting changes of interest, unless the store still lacks publishes that may yet be acknowledged.
    pub(in crate::core) fn confirm_kept(&mut self, now: Moment, out: &mut Vec<Effect>) {
        let Some(Unconfirmed { token, since, begins }) = self.retention.unconfirmed else { return };
        let late = now.since(since) >= PUBLISH_TIMEOUT || !begins && self.store_is_blocked();
        if late || !self.routes.has_unsent(Holder::Store) {
            self.retention.unconfirmed = None;
            out.push(Effect::InterestSeen { token });
        }
    }

    /// Whether the next flush cannot send anything to the store.
    fn store_is_blocked(&self) -> bool {
        !self.routes.has_credit(Holder::Store) || self.routes.workers_behind()
    }

    /// Repeats retained messages that lack confirmations because some nodes died. Their publishers would not repeat
    /// them: a QoS 2 message counts as received.
    ///
    /// Sends the topic's current record from the store, not the original message, which may have been replaced or
    /// deleted. A node that has just started may lack the tombstone, and would keep a deleted message.
    pub(in crate::core) fn retain_again(&mut self, now: Moment) {
        for key in self.clients.lacking_confirmations() {
            let Some(replica_routes) = self.replica_routes().filter(ReplicaRoutes::suffice) else { return };
            if replica_routes.routes.iter().any(|&route| self.routes.is_stuck(route, now)) {
                return;
            }
            let Some(client) = self.clients.active(key) else { continue };
            let (tenant, due) = (client.tenant(), client.unconfirmed());
            for (ack, retained) in due {
                // The next tick asks again.
                let Poll::Ready(current) = self.current_record(tenant, &retained.topic) else { continue };
                let (waiting, needed) = match current {
                    Some(retained) => {
                        let waiter = Some(Waiter::Publisher { conn: key, ack });
                        (
                            self.forward_retained(now, waiter, tenant, &replica_routes, &[], &retained),
                            replica_routes.needed(),
                        )
                    }
                    // The message was deleted, and its tombstone is not needed any more.
                    None => (0, 0),
                };
                if let Some(client) = self.clients.active(key) {
                    client.session_mut().acks.wait_again(ack, waiting, needed);
                }
            }
            self.clients.send_due_acks(key);
        }
    }

    fn current_record(&self, tenant: TenantIndex, topic: &Arc<str>) -> Poll<Option<Arc<Retained>>> {
        let Some(retaining) = &self.retention.by else { return Poll::Ready(None) };
        retaining.record(self.tenants[tenant].broker(), topic).map(|record| {
            let Record { stamp, expires, message } = record?;
            let by = (stamp.node != self.incarnation.node).then_some(stamp.node);
            Some(Arc::new(Retained { time: stamp.time, by, topic: topic.clone(), expires, message, durable: true }))
        })
    }
}
