//! Handles what shards send for the connections that read their queues: messages, and answers to reports.

use rookery_cluster::clock::Moment;
use rookery_cluster::handle::Stretch;
use rookery_cluster::ids::Nonce;
use rookery_cluster::sessions::QueuedMessage;

use super::{ConnKey, Core, DropReason, Effect};
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::{Ending, FedTerms};

impl Core {
    /// Messages have come for the connection `nonce`.
    pub(super) fn on_fed(&mut self, now: Moment, nonce: Nonce, stretch: &Stretch, out: &mut Vec<Effect>) {
        // The client may be gone by now.
        let Some(key) = self.clients.by_claim(nonce) else { return };
        let Some((client, output)) = self.clients.connected(key) else { return };
        let (index, acl) = (client.tenant(), client.admitted().acl.clone());
        let tenant = &mut self.tenants[index];
        let terms = |message: &QueuedMessage<'_>| {
            let mut all_ids =
                || tenant.matches(message.topic).receivers.iter().find(|it| it.conn == key).map(|it| it.ids.clone());
            let ids = if message.delivery.has_more_ids { all_ids() } else { None };
            FedTerms { is_allowed: acl.may_receive(message.topic), ids }
        };
        let damaged = client.session_mut().take_fed(now, stretch, terms);
        let pumped = client.session_mut().pump(now, output);
        let delivered = stretch.messages.len() as u64 - damaged;
        self.stats.publishes_delivered += delivered;
        self.tenants[index].count_delivered(delivered);
        if damaged > 0 {
            self.count_dropped(index, DropReason::Corrupt, damaged);
        }
        self.after_feeding(key, pumped, out);
    }

    /// The shard has answered a report of the connection `nonce`.
    pub(super) fn on_progressed(&mut self, now: Moment, nonce: Nonce, stored: bool, out: &mut Vec<Effect>) {
        let Some(key) = self.clients.by_claim(nonce) else { return };
        let Some((client, output)) = self.clients.connected(key) else { return };
        let pumped = match stored {
            true => client.session_mut().on_progress_stored(now, output),
            false => {
                Err(Ending::with(ReasonCode::SERVER_UNAVAILABLE, "the session's acknowledgements cannot be stored"))
            }
        };
        self.after_feeding(key, pumped, out);
    }

    fn after_feeding(&mut self, key: ConnKey, pumped: Result<(), Ending>, out: &mut Vec<Effect>) {
        if let Err(ending) = pumped {
            return self.end(key, ending, out);
        }
        self.drop_unsent(key);
        self.clients.mark_dirty(key);
        self.continue_reads(key);
        self.note_feed(key);
    }
}
