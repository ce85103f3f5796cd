//! The drain before a session moves (R14): waits until the session's old home has accepted all messages that workers
//! sent before they knew of the new home.

use rookery_base::ids::BrokerId;
use rookery_shard::worker_api::Holder;

use super::Core;
use crate::core::routes::Waiter;

impl Core {
    pub(in crate::core) fn on_drain(&mut self, ticket: u64, broker: BrokerId, to: Holder) {
        let route = self.routes.find(to);
        if !route.is_some_and(|route| self.routes.await_all(route, broker, Waiter::Drain(ticket))) {
            self.drained.push(ticket);
        }
    }
}
