//! Credit on the routes to other workers, nodes and the store: batches are sent as long as there is credit. Without
//! credit, publishers wait.

use rookery_base::clock::Moment;
use rookery_shard::worker_api::Holder;

use super::keys::RouteIndex;
use super::{Batch, Core, Effect};

impl Core {
    pub(super) fn send_batches(&mut self, now: Moment, route: RouteIndex, out: &mut Vec<Effect>) {
        self.routes.send(route, now, |to, batch| out.push(Effect::Send { to, batch }));
    }

    pub(super) fn on_no_credit(&mut self, now: Moment, to: Holder, batch: Batch) {
        self.routes.refused(to, batch, now);
    }

    /// There is credit again towards `to`.
    pub(super) fn on_credit(&mut self, now: Moment, to: Holder, out: &mut Vec<Effect>) {
        let Some(route) = self.routes.find(to) else { return };
        self.routes.credited(route);
        self.send_batches(now, route, out);
        if !self.routes.is_congested(route) {
            self.unblock(route);
        }
    }

    /// Reads again from publishers that waited for the route, and has the next flush look at it.
    pub(super) fn unblock(&mut self, route: RouteIndex) {
        self.routes.unpause(route);
        self.clients.unblock(route);
        self.routes.schedule(route);
    }
}
