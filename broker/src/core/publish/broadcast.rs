//! Admission control for broadcasts: messages with many subscribers on one worker (R21).
//!
//! A broadcast has a *weight*, which stands for the work of its deliveries. Each worker or node with many subscribers
//! has a gate that limits this weight, at every QoS.

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;

use super::Core;
use super::pipeline::{Origin, Plan, Source};
use crate::core::gates::GateId;
use crate::core::keys::RouteIndex;
use crate::core::tenants::Matches;
use crate::mqtt::session::Message;

/// A delivery weighs as much as one byte, and one more for each this many bytes of the message.
const BYTES_PER_WEIGHT: usize = 64;
/// The most weight of one message. It must leave most of a route's credit to other brokers.
const MOST_WEIGHT: usize = 512 << 10;

fn weight(message: &Message<'_>, subscribers: usize) -> usize {
    let bytes = message.topic.len() + message.properties.len() + message.payload.len();
    (subscribers.saturating_mul(BYTES_PER_WEIGHT + bytes) / BYTES_PER_WEIGHT).min(MOST_WEIGHT)
}

/// Whether messages of this source count as broadcasts. Those of programs do not: the mailbox paces them, and it would
/// take more for each one that waits at a gate.
pub(super) fn may_broadcast(source: Source) -> bool {
    !matches!(source, Source::Program(_))
}

impl Core {
    /// The fullest of the gates at which a broadcast has to wait, and by how much it is overfull.
    #[inline(never)]
    pub(super) fn closed_to_broadcast(&mut self, now: Moment, origin: &Origin, plan: &Plan) -> Option<(usize, GateId)> {
        let broker = self.tenants[origin.tenant].broker();
        let routes = plan.matches.broadcasts.iter().map(|(route, _)| *route);
        // A silent node has probably failed. Only the credit of its route bounds its broadcasts (R10).
        let routes = routes.filter(|route| plan.ordinary_routes().contains(route) && !self.routes.is_silent(*route));
        let routes = routes.filter(|route| !self.gates.takes_burst(now, *route));
        let here = plan.matches.is_broadcast_here().then_some(GateId::Deliveries);
        let gates = routes.map(GateId::Broadcasts).chain(here);
        let fullest = gates.filter_map(|gate| Some((self.gates.closed(gate, broker)?, gate))).max()?;
        // Some clients connect for one message, and again for the next. That would end a connection that still waits.
        let client = if let Source::Client(key) = origin.source { self.clients.active(key) } else { None };
        (!client.is_some_and(|client| client.first_requests().take(now))).then_some(fullest)
    }

    /// The broadcast was delivered to this worker's clients.
    #[inline(never)]
    pub(super) fn count_deliveries(&mut self, now: Moment, broker: BrokerId, matches: &Matches, message: &Message<'_>) {
        self.gates.begin_deliveries(now, broker, weight(message, matches.local_fanout()));
    }

    /// Adds the weight of a queued message to the route's gate, if the route leads to many subscribers.
    #[inline(never)]
    pub(super) fn count_broadcast(
        &mut self,
        now: Moment,
        (route, broker): (RouteIndex, BrokerId),
        matches: &Matches,
        message: &Message<'_>,
    ) {
        if let Some((_, subscribers)) = matches.broadcasts.iter().find(|(to, _)| *to == route)
            && let Some(added) = self.routes.add_broadcast(now, route, broker, weight(message, *subscribers))
        {
            self.gates.begin(now, GateId::Broadcasts(route), broker, added.ticket());
        }
    }
}
