//! Publishes messages that the node makes itself: client events, and reports of dropped messages. No hook is asked
//! about them, and no publisher can be slowed down for them.

use rookery_base::clock::Moment;

use super::{Core, Origin};
use crate::core::dropped::Notice;
use crate::core::keys::{RouteIndex, TenantIndex};
use crate::mqtt::codec::Forwardable;
use crate::mqtt::session::Message;

impl Core {
    /// Delivers and forwards a message, and returns the routes that it took. `None` if one of them has no room: then
    /// nobody got the message.
    pub(in crate::core) fn publish_own(
        &mut self,
        now: Moment,
        tenant: TenantIndex,
        message: &mut Message<'_>,
    ) -> Option<Vec<RouteIndex>> {
        let origin = Origin::node(tenant, self.tenants[tenant].strategy(), message);
        let matches = self.tenants[tenant].matches(message.topic);
        let plan = self.plan(now, &origin, matches, message).ok()?;
        self.commit(now, &origin, &plan, message).ok()?;
        Some([&plan.routes(), plan.shards()].concat())
    }

    /// Publishes the reports of the messages that were dropped in this turn.
    pub(in crate::core) fn publish_notices(&mut self, now: Moment) {
        for Notice { broker, topic, qos, properties, payload } in self.notices.take() {
            let Some(tenant) = self.tenants.find(broker) else { continue };
            let mut message = Message::own(&topic, qos, Forwardable::stored(&properties), &payload);
            if self.lapsed || self.publish_own(now, tenant, &mut message).is_none() {
                self.stats.drops_unreported += 1;
            }
        }
    }
}
