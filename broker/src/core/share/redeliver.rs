//! Gives messages that a member left unacknowledged to other members (MQTT 5 §4.8.2).

use rookery_base::clock::Moment;
use rookery_base::topics::ShareStrategy;

use super::{Core, DropReason, Offer, Selection};
use crate::core::Dropped;
use crate::core::clients::Client;
use crate::core::dropped::Missed;
use crate::core::keys::TenantIndex;
use crate::mqtt::session::Undelivered;

impl Core {
    /// A connection has ended and left all its groups. Other members get its unacknowledged messages.
    pub(in crate::core) fn redeliver_all(&mut self, mut client: Box<Client>) {
        let (tenant, strategy) = (client.tenant(), client.settings().shared_strategy);
        let session = client.session_mut();
        self.count_dropped(tenant, DropReason::ShareUnfinished, session.shared_unfinished());
        let all = session.shares();
        let left = session.take_shared(&all);
        self.redeliver(tenant, strategy, left);
    }

    /// Gives each message to another member, or keeps it until a member can take it.
    pub(in crate::core) fn redeliver(
        &mut self,
        tenant: TenantIndex,
        strategy: ShareStrategy,
        messages: Vec<Undelivered>,
    ) {
        let now = self.clock;
        for message in messages {
            let waits = self.tenants[tenant].has_redeliveries() || !self.offer_again(now, tenant, strategy, &message);
            if waits && !self.tenants.keep_for_redelivery(tenant, strategy, message) {
                self.count_dropped(tenant, DropReason::BrokerMemory, 1);
            }
        }
    }

    /// Offers the message to the members; `false` if it has to wait.
    fn offer_again(&mut self, now: Moment, tenant: TenantIndex, strategy: ShareStrategy, left: &Undelivered) -> bool {
        let Some(mut message) = left.message(now) else {
            self.drop_message(tenant, DropReason::Subscriber(Dropped::Expired), Missed::BySome, &left.without_expiry());
            return true;
        };
        let selection = Selection::again(strategy, &message);
        match self.offer(now, tenant, &left.share, selection, &mut message) {
            Offer::Crowded => return false,
            Offer::Taken | Offer::Sent(_) => self.stats.publishes_redelivered += 1,
            Offer::Nobody => self.drop_message(tenant, DropReason::NoShareMember, Missed::BySome, &message),
        }
        true
    }

    /// Offers the kept messages again.
    pub(in crate::core) fn redeliver_waiting(&mut self, now: Moment) {
        for tenant in self.tenants.take_redelivering() {
            while let Some((strategy, message)) = self.tenants.next_for_redelivery(tenant) {
                if !self.offer_again(now, tenant, strategy, &message) {
                    self.tenants.put_back_for_redelivery(tenant, strategy, message);
                    break;
                }
            }
            self.tenants.drop_idle(tenant);
        }
    }
}
