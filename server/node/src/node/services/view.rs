//! What a step of a worker's core sees of the node.

use std::sync::Arc;

use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::{BrokerId, CellId, Epoch, NodeId};
use rookery_broker::core::{Admitted, Settings, Targets, Transport, View};
use rookery_broker::mqtt::session::Ending;
use rookery_edge::admission::{ending_for, settings_of, still_admits};
use rookery_metadata::NodeRecord;

use super::NodeServices;

/// Most nodes in a Server Reference.
const REFERENCES: usize = 8;

impl View for NodeServices {
    fn elsewhere(&self, transport: Transport) -> Option<String> {
        let state = self.metadata.view();
        let own = state.node(self.incarnation()?.node);
        let others = state.taking_clients(self.cell).filter_map(|node| state.node(node));
        let mut others: Vec<_> =
            others.filter(|it| own.is_none_or(|own| own.id != it.id) && !address(it, transport).is_empty()).collect();
        // A node that has lost its lease names all regions, because its own may be cut off.
        let region = own.filter(|own| own.drain.is_some()).map(|own| &own.card.region);
        if others.iter().any(|it| Some(&it.card.region) == region) {
            others.retain(|it| Some(&it.card.region) == region);
        }
        let known: Vec<&str> = others.into_iter().map(|it| address(it, transport)).take(REFERENCES).collect();
        (!known.is_empty()).then(|| known.join(" "))
    }

    fn has_lease(&self, now: Moment) -> bool {
        self.lease.is_held_as(self.incarnation(), now)
    }

    fn targets(&self) -> Targets {
        Targets {
            delay: self.admission_delay,
            round_trip: self.sessions.longest_round_trip(),
            queued_bytes: self.allowance.bytes_in_flight() as usize,
        }
    }

    fn known_epoch(&self, broker: BrokerId, client: &str) -> Epoch {
        self.sessions.known_epoch(broker, client)
    }

    fn wall(&self) -> UnixMillis {
        self.clock.wall()
    }

    fn admits(&self, admitted: &Admitted) -> Result<(), Ending> {
        let state = self.metadata.view();
        still_admits(&state, admitted, self.clock.wall()).map_err(|denied| ending_for(&denied, &admitted.principal))
    }

    fn settings(&self, broker: BrokerId) -> Option<Arc<Settings>> {
        let state = self.metadata.view();
        state.broker(broker).map(|broker| Arc::new(settings_of(&state, broker)))
    }

    fn closes_on_transient(&self) -> bool {
        self.metadata.view().cluster_settings().closes_on_transient()
    }

    fn serves_broker(&self, broker: BrokerId) -> bool {
        let state = self.metadata.view();
        state.cell_of(broker) == self.cell && !state.is_paused(broker)
    }

    fn is_cut_off(&self, now: Moment) -> bool {
        self.cell != CellId::CLUSTER && self.contact.is_lost(now)
    }

    fn serves_cut_off(&self, broker: BrokerId) -> bool {
        self.contact.lost_for(self.clock.now()) < self.metadata.view().cut_off_limit(broker)
    }

    fn is_in_other_region(&self, node: NodeId) -> bool {
        let state = self.metadata.view();
        let region = |node| state.node(node).map(|it| &it.card.region);
        self.incarnation().is_some_and(|own| region(own.node) != region(node))
    }

    fn node_name(&self, node: NodeId) -> String {
        self.metadata.view().node(node).map_or_else(|| node.to_string(), |record| record.name.clone())
    }
}

/// Where a node takes clients of this transport; empty if it takes none.
fn address(node: &NodeRecord, transport: Transport) -> &str {
    let at = &node.card.addresses;
    match transport {
        Transport::Tcp => &at.mqtt,
        Transport::Tls => &at.mqtts,
        Transport::Ws => &at.ws,
        Transport::Wss => &at.wss,
        // Its connection ends inside this node.
        Transport::Http => "",
    }
}
