//! Brokers with a home region: passes on the clients that another cell serves, and ends those that a node must not serve
//! while it is cut off from the cluster.

use std::collections::BTreeMap;

use super::{Admitted, ConnKey, Core, Effect, Passed, View};
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::Ending;

pub(super) const CUT_OFF: Ending =
    Ending::with(ReasonCode::SERVER_UNAVAILABLE, "the broker's home region is partitioned from the cluster");

impl Core {
    /// The client of a closing connection, if its socket must go to another cell.
    pub fn take_passed(&mut self, key: ConnKey) -> Option<Box<Passed>> {
        self.passed.remove(&key)
    }

    /// Gives up a connection whose CONNECT is not answered. Its client notices nothing.
    pub(super) fn pass_on(&mut self, key: ConnKey, admitted: Admitted, out: &mut Vec<Effect>) {
        if self.redirects(&admitted) {
            return self.redirect(key, out);
        }
        self.passed.extend(self.clients.passed(key, admitted).map(|passed| (key, Box::new(passed))));
        self.withdraw_connect(key, out);
        out.push(Effect::Close { conn: key });
    }

    /// Runs before each step. A revocation does not wait for a node without the cluster's lease, so the first step
    /// without it must end the connections (P2). Later limits are checked at ticks.
    #[inline]
    pub(super) fn check_cut_off(&mut self, is_tick: bool, view: &dyn View, out: &mut Vec<Effect>) {
        let was_cut_off = std::mem::replace(&mut self.is_cut_off, view.is_cut_off(self.clock));
        if self.is_cut_off && (is_tick || !was_cut_off) {
            self.end_cut_off(view, out);
        }
    }

    #[cold]
    fn end_cut_off(&mut self, view: &dyn View, out: &mut Vec<Effect>) {
        let mut known = BTreeMap::new();
        let mut is_served = |broker| *known.entry(broker).or_insert_with(|| view.serves_cut_off(broker));
        let ending = Ending { reason: ReasonCode::USE_ANOTHER_SERVER, ..CUT_OFF };
        let ended = self.clients.admitted().filter(|(_, it)| !is_served(it.broker)).map(|(key, _)| (key, ending));
        self.end_all_naming_others(ended.collect(), view, out);
    }
}
