//! Admission control for publishes (R21). A publish passes the gate of each shard, node and store that its publisher
//! waits for. A [broadcast](super::broadcast) passes further gates.

use rookery_base::clock::Moment;
use rookery_base::limits::PUBLISH_TIMEOUT;

use super::Core;
use super::broadcast::may_broadcast;
use super::pipeline::{Obstacle, Origin, Plan, Source};
use crate::core::keys::RouteIndex;
use crate::core::retain::ReplicaRoutes;
use crate::core::routes::Blocked;
use crate::mqtt::codec::QoS;
use crate::mqtt::session::Message;

/// Whether the message passes gates at all. Shards pace their own wills and client events.
#[inline(always)]
fn is_counted(origin: &Origin, message: &Message<'_>) -> bool {
    message.will.is_none() && origin.source != Source::Node
}

/// Calls `each` once for every route on which the message counts.
#[inline(always)]
fn for_each_counted(origin: &Origin, plan: &Plan, message: &Message<'_>, mut each: impl FnMut(RouteIndex)) {
    if !is_counted(origin, message) {
        return;
    }
    for route in plan.shards() {
        each(*route);
    }
    // QoS 0 takes no commit on the other routes, and is dropped if a node does not keep up (R10).
    if message.qos == QoS::AtMostOnce {
        return;
    }
    let routes = plan.routes();
    let replicas = plan.replica_routes.as_ref().map_or(&[][..], ReplicaRoutes::routes);
    for route in routes.iter().filter(|route| !plan.is_for_bystanders(**route)) {
        each(*route);
    }
    for route in replicas.iter().filter(|route| !routes.contains(route)) {
        each(*route);
    }
}

impl Core {
    /// Checks that the message may pass its gates now.
    #[inline(always)]
    pub(super) fn check_gates(
        &mut self,
        now: Moment,
        origin: &Origin,
        plan: &Plan,
        message: &Message<'_>,
    ) -> Result<(), Obstacle> {
        let broker = self.tenants[origin.tenant].broker();
        let (mut fullest, mut longest_stall) = (None, None);
        for_each_counted(origin, plan, message, |route| {
            let Some(gate) = self.routes.gate(route) else { return };
            match self.routes.stalled_for(route, now) {
                None => fullest = fullest.max(self.gates.closed(gate, broker).map(|excess| (excess, gate))),
                // Its publisher cannot be told, so it is queued as far as the route has room.
                Some(stall) if stall >= PUBLISH_TIMEOUT && message.qos == QoS::AtMostOnce => {}
                stall => longest_stall = longest_stall.max(stall),
            }
        });
        if plan.matches.is_broadcast() && is_counted(origin, message) && may_broadcast(origin.source) {
            fullest = fullest.max(self.closed_to_broadcast(now, origin, plan));
        }
        match (longest_stall, fullest) {
            (None, None) => Ok(()),
            (None, Some((_, gate))) => Err(Obstacle::Wait(Blocked::Gate(gate))),
            (Some(stall), _) if stall < PUBLISH_TIMEOUT => Err(Obstacle::Wait(Blocked::Stalled)),
            (Some(_), _) => Err(Obstacle::Stuck),
        }
    }

    /// The message was queued on its routes, and counts at their gates until it is accepted.
    #[inline(always)]
    pub(super) fn count_at_gates(&mut self, now: Moment, origin: &Origin, plan: &Plan, message: &Message<'_>) {
        let broker = self.tenants[origin.tenant].broker();
        for_each_counted(origin, plan, message, |route| {
            if let Some(gate) = self.routes.gate(route)
                && self.routes.stalled_for(route, now).is_none()
                && let Some(ticket) = self.routes.count_at_gate(now, route, broker)
            {
                self.gates.begin(now, gate, broker, ticket);
            }
        });
    }
}
