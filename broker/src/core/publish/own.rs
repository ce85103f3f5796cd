//! Publishes messages that the node makes itself: client events, and reports of dropped messages. No hook is asked
//! about them, and no publisher can be slowed down for them.

use rookery_cluster::clock::Moment;

use super::{Core, Source};
use crate::core::dropped::Notice;
use crate::core::keys::{RouteIndex, TenantIndex};
use crate::core::share::Selection;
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
        let broker = self.tenants[tenant].broker();
        let matches = self.tenants[tenant].matches(message.topic);
        let selection = Selection::again(self.tenants[tenant].strategy(), message);
        let members = self.choose_members(now, tenant, &matches.groups, selection);
        let routes = members.with_routes(&matches.routes).into_owned();
        // The shard has few events under way, so they need not wait behind the broker's publishers.
        let is_full =
            |to| self.routes.is_stuck(to, now) || message.will.is_none() && self.routes.is_crowded(to, broker, now);
        if routes.iter().copied().any(is_full) {
            return None;
        }
        message.mark = self.next_mark(message.qos);
        let receivers = self.wills.receivers(now, &self.clients, broker, message.will, &matches.receivers);
        self.deliver(now, tenant, &receivers, None, message);
        self.deliver_to_members(now, tenant, &members, message);
        self.forward(now, Source::Node, tenant, &matches.routes, &members, message, None);
        Some(routes)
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
