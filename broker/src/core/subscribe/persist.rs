//! Stores subscriptions in the session's shard, if the session may outlive its connection.

use std::sync::Arc;

use rookery_cluster::handle::SubscriptionChanges;
use rookery_cluster::ids::Nonce;

use super::{ConnKey, Core, Effect};
use crate::core::clients::Persisting;
use crate::core::tenants::Options;
use crate::mqtt::codec::{PacketId, ReasonCode};

impl Core {
    /// Sends the current subscriptions to `filters` to the session's shard, if the session may outlive its connection.
    /// Returns whether the answer to `packet_id` must wait for the shard.
    pub(in crate::core) fn persist(
        &mut self,
        key: ConnKey,
        packet_id: PacketId,
        filters: Vec<Arc<str>>,
        out: &mut Vec<Effect>,
    ) -> bool {
        let Some(client) = self.clients.active(key) else { return false };
        if client.durable().is_none() || filters.is_empty() {
            return false;
        }
        let token = self.barriers.next_token();
        client.begin_persisting(Persisting { token, packet_id, filters: filters.clone() });
        let tenant = &self.tenants[client.tenant()];
        let bits = |filter: &Arc<str>| tenant.options(key, filter).map(Options::to_bits);
        let changes = filters.into_iter().map(|filter| (filter.clone(), bits(&filter))).collect();
        let (broker, client, epoch, nonce) = (client.broker(), client.id().clone(), client.epoch(), client.nonce());
        out.push(Effect::Persist(SubscriptionChanges { broker, client, epoch, nonce, token, changes }));
        true
    }

    /// The shard has answered [`Core::persist`]. If it has not stored the changes, `stored` is the reason code for
    /// SUBACK.
    pub(in crate::core) fn on_persisted(
        &mut self,
        nonce: Nonce,
        token: u64,
        stored: Result<(), ReasonCode>,
        out: &mut Vec<Effect>,
    ) {
        // The client may be gone by now.
        let Some(key) = self.clients.by_claim(nonce) else { return };
        let Some(client) = self.clients.active(key) else { return };
        let Some(Persisting { packet_id, filters, .. }) = client.persisted(token) else { return };
        let mut refused = false;
        let due = client.advance_answer(packet_id, |answer| {
            refused = stored.is_err() && !answer.unsubscribe;
            if let Err(why) = stored {
                let granted = answer.reasons.iter_mut().filter(|reason| !reason.is_error());
                granted.for_each(|reason| *reason = why);
            }
        });
        self.clients.resume(key);
        // SUBACK refuses these subscriptions, so they must end.
        for filter in filters.iter().filter(|_| refused) {
            self.unsubscribe_one(key, filter, out);
        }
        if refused {
            // The shard may have stored some of them anyway, or may have them from an earlier SUBSCRIBE.
            self.unpersist(key, filters, out);
        }
        if let Some(due) = due {
            self.answer_if_due(key, due);
        }
    }

    /// Deletes refused subscriptions from the session's shard. Nobody waits for the answer. If the deletion fails, the
    /// session gets these subscriptions back when it loses its home.
    pub(super) fn unpersist(&mut self, key: ConnKey, filters: Vec<Arc<str>>, out: &mut Vec<Effect>) {
        let Some(client) = self.clients.active(key).filter(|client| client.durable().is_some()) else { return };
        let token = self.barriers.next_token();
        let changes = filters.into_iter().map(|filter| (filter, None)).collect();
        let (broker, client, epoch, nonce) = (client.broker(), client.id().clone(), client.epoch(), client.nonce());
        out.push(Effect::Persist(SubscriptionChanges { broker, client, epoch, nonce, token, changes }));
    }
}
