//! Applies the interest of other workers and nodes.

use rookery_cluster::handle::InterestChange;

use super::{Core, Effect};

impl Core {
    pub(in crate::core) fn on_interest(&mut self, token: u64, changes: &[InterestChange], out: &mut Vec<Effect>) {
        for change in changes {
            match change {
                InterestChange::Add { holder, broker, filter } => {
                    let route = self.routes.to(*holder);
                    let tenant = self.tenants.of(*broker);
                    self.tenants[tenant].add_route(route, filter);
                }
                InterestChange::Remove { holder, broker, filter } => {
                    let route = self.routes.to(*holder);
                    if let Some(tenant) = self.tenants.find(*broker) {
                        self.tenants[tenant].remove_route(route, filter);
                        self.tenants.drop_idle(tenant);
                    }
                }
                InterestChange::Clear { holder } => {
                    let route = self.routes.to(*holder);
                    let had_events = self.tenants.clear_route(route);
                    self.events.pause(self.clock, had_events);
                }
                InterestChange::Replace { holder } => {
                    let route = self.routes.to(*holder);
                    self.tenants.clear_route(route);
                }
            }
        }
        self.confirm_interest(token, changes, out);
    }

    /// Clients may publish once this worker knows the interest of all live nodes, and the node is the home of all
    /// sessions that it must take over.
    pub(in crate::core) fn on_interest_complete(&mut self, complete: bool, awaits_homes: bool) {
        self.interest_known |= complete;
        self.awaits_homes = awaits_homes;
        if self.interest_known && !awaits_homes {
            self.interest_complete = true;
            self.clients.resume_all();
        }
    }
}
