//! Watches what clients cannot see: where sessions are kept, and when the server considers a connection over.

use std::collections::BTreeSet;
use std::time::Duration;

use rookery_broker::core::ConnKey;
use rookery_cluster::ids::{Incarnation, NodeId};

use crate::client::SockId;
use crate::world::World;

impl World {
    /// The core of `incarnation` wrote a successful CONNACK.
    pub fn kept_is_served(&mut self, incarnation: Incarnation, id: SockId) {
        if let Some(conn) = self.keepers.conns.get_mut(&id) {
            conn.incarnation = Some(incarnation);
        }
        if let Some(keeper) = self.keepers.of(id) {
            keeper.homes = BTreeSet::from([incarnation]);
        }
    }

    /// A connection releases its claim, and names `incarnation` as the session's home.
    pub fn kept_is_named(&mut self, client: &str, incarnation: Incarnation) {
        if let Some(keeper) = self.keepers.all.get_mut(client) {
            keeper.homes.insert(incarnation);
        }
    }

    /// The worker has read from `id`. Notes whether it closes the connection because of a DISCONNECT.
    pub fn kept_may_have_left(&mut self, incarnation: Incarnation, worker: u16, key: ConnKey, id: SockId) {
        let now = self.now;
        let closing = self.worker(incarnation, worker).is_none_or(|it| it.core.closing(key));
        if let Some(conn) = self.keepers.conns.get_mut(&id)
            && (closing && conn.goodbye && !conn.told && conn.incarnation.is_some())
        {
            conn.taken_leave.get_or_insert(now);
        }
    }

    /// The state of a client's session has left the worker that kept it, for one of `incarnation`. Until the state
    /// arrives, only the old home has it, and the answer may be lost.
    pub fn kept_moves(&mut self, client: &str, incarnation: Incarnation) {
        let now = self.now;
        self.note(|| format!("the session of {client} goes to {incarnation}"));
        if let Some(keeper) = self.keepers.all.get_mut(client) {
            keeper.homes.insert(incarnation);
            keeper.moves.push(now);
        }
    }

    /// The state has arrived, so the end of the old home loses nothing any more.
    pub fn kept_has_come(&mut self, client: &str, from: Incarnation, to: Incarnation) {
        if let Some(keeper) = self.keepers.all.get_mut(client).filter(|keeper| keeper.homes.contains(&to)) {
            keeper.homes.retain(|incarnation| *incarnation != from || from == to);
        }
    }

    /// Notes the incarnations that group 0 has ended, as far as `node` knows. Their own nodes may not know it yet.
    pub fn kept_by_the_ended(&mut self, node: NodeId) {
        let homes = self.keepers.all.values().flat_map(|it| it.homes.iter().copied());
        let served = self.keepers.conns.values().filter(|conn| conn.lost.is_none()).filter_map(|conn| conn.incarnation);
        let homes: BTreeSet<Incarnation> = homes.chain(served).collect();
        let meta = &self.node(node).meta;
        let ended: Vec<Incarnation> = homes.into_iter().filter(|incarnation| meta.is_expired(*incarnation)).collect();
        ended.into_iter().for_each(|incarnation| self.kept_is_lost(incarnation));
    }

    /// When a connection was over for the server: when the socket was closed, the DISCONNECT was read, or the cluster
    /// ended the incarnation, whichever came first.
    pub fn lost_at(&self, id: SockId) -> Option<Duration> {
        let conn = self.keepers.conns.get(&id);
        let over = conn.and_then(|conn| conn.lost).into_iter().chain(conn.and_then(|conn| conn.taken_leave));
        over.chain(self.socks.get(id).gone).min()
    }

    /// An incarnation is over, and the sessions that its workers kept are lost.
    pub fn kept_is_lost(&mut self, incarnation: Incarnation) {
        for keeper in self.keepers.all.values_mut().filter(|keeper| keeper.homes.contains(&incarnation)) {
            keeper.homes.clear();
            keeper.gap = true;
            if !keeper.outlives_its_home() {
                keeper.sure = None;
            }
            keeper.subs.iter_mut().for_each(|sub| sub.since = None);
            self.keepers.repeatable.extend(keeper.out.iter().filter(|sent| !sent.released).map(|sent| sent.msg));
        }
        for conn in self.keepers.conns.values_mut().filter(|conn| conn.incarnation == Some(incarnation)) {
            conn.lost.get_or_insert(self.now);
            conn.unsure |= conn.taken_leave.is_some_and(|at| self.now - at < Duration::from_secs(15));
        }
    }
}
