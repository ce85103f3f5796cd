//! P3, exactly. A history shows two connections of one client ID only if both get answers. This check is stricter:
//! it fails if two such connections are open at the same instant, at nodes whose leases are valid by their own clocks.

use std::sync::Arc;

use rookery_base::clock::Clock;
use rookery_base::ids::CellId;
use rookery_broker::Services;
use rookery_check::history::{Conn, Node};

use crate::operator::{BROKER, NAMESPACE};
use crate::world::World;

impl World {
    /// The incarnation of a node that a new connection gets. `None` if the node may pass it on to another cell.
    pub(super) fn serving_at(&self, node: Node) -> Option<Arc<dyn Services>> {
        let machine = self.machine(node);
        let view = machine.administration()?.metadata.view();
        let broker = view.find_broker(NAMESPACE, BROKER)?.id;
        if view.is_paused(broker) {
            return None;
        }
        let services =
            machine.workers().into_iter().map(|it| it.services).rfind(|it| it.view().serves_broker(broker))?;
        (view.cell_of(broker) == CellId::CLUSTER || services.view().has_lease(machine.clock.now())).then_some(services)
    }

    /// Whether the connection is admitted and open, and its node holds its lease.
    pub fn is_served(&self, conn: Conn) -> bool {
        let it = self.conn(conn);
        let now = self.machine(it.node).clock.now();
        it.is_up() && it.services.as_ref().is_some_and(|services| services.view().has_lease(now))
    }

    /// A connection was admitted. Notes the other open ones of its client.
    pub(super) fn find_rivals(&self, new: Conn) {
        let clients = &mut *self.clients.borrow_mut();
        let of = |conn: Conn| &clients.all[conn as usize];
        let is_rival = |old: &&Conn| **old != new && of(**old).is_up() && of(**old).client == of(new).client;
        let rivals: Vec<_> = clients.open.iter().filter(is_rival).map(|old| (*old, new)).collect();
        clients.rivals.extend(rivals);
    }

    pub(super) fn check_rivals(&self) {
        let mut rivals = std::mem::take(&mut self.clients.borrow_mut().rivals);
        // A client that reads nothing does not see that the server has closed its connection.
        rivals
            .retain(|(old, new)| [old, new].iter().all(|conn| self.conn(**conn).is_up() && !self.conn(**conn).is_deaf));
        if let Some((old, new)) = rivals.iter().find(|(old, new)| self.is_served(*old) && self.is_served(*new)) {
            self.fail(format!("P3: connections {old} and {new} of {} are served at once", self.conn(*old).client));
        }
        self.clients.borrow_mut().rivals = rivals;
    }
}
