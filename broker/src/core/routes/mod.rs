//! Owns the routes from this worker to the node's other workers, to other nodes, to shards, and to this node's store of
//! retained messages. Each route has queues, credit, and a list of waiters that are told when their messages are accepted. PURE.

pub mod directions;
pub mod encoding;
pub mod handshake_name;
mod queue;
mod route;
pub mod will_name;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::limits::{FANOUT_BYTES, FORWARD_WINDOW_BYTES, PUBLISH_TIMEOUT};
use rookery_base::quota::Ticket;
use rookery_shard::Handshake;
use rookery_shard::worker_api::{Holder, Retained};

use self::encoding::Encoder;
pub use self::queue::Appended;
use self::route::Route;
pub use self::route::{Batch, Unaccepted, Waiter};
use super::gates::{Broadcasts, GateId};
use super::keys::{ConnKey, RouteIndex, RouteSet, TO_FANOUT, TO_FULL_QUEUES, TO_SHARD};

/// Why a message has to wait before it is published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocked {
    /// This route's queue is full.
    Route(RouteIndex),
    /// This gate has no room (R21).
    Gate(GateId),
    /// One of its routes is [stalled](Routes::stalled_for).
    Stalled,
    /// Its time could be older than that of an acknowledged retained message (R15).
    Store,
    /// The filters of a shard are not known yet.
    Shards,
}

/// All routes of a worker: one to each other worker and node, and one to the store.
#[derive(Debug, Default)]
pub struct Routes {
    all: Vec<Route>,
    by_holder: BTreeMap<Holder, RouteIndex>,
    /// Routes that the next flush must look at. Without duplicates.
    due: Vec<RouteIndex>,
}

impl Routes {
    /// The route to `holder`, if there is one.
    pub fn find(&self, holder: Holder) -> Option<RouteIndex> {
        self.by_holder.get(&holder).copied()
    }

    /// The route to `holder`, created if there is none.
    pub fn to(&mut self, holder: Holder) -> RouteIndex {
        if let Some(known) = self.find(holder) {
            return known;
        }
        let kind = match holder {
            Holder::Shard(_) => TO_SHARD,
            Holder::FullQueues(_) | Holder::SlowQueues(_) => TO_FULL_QUEUES,
            Holder::Fanout(..) => TO_FANOUT,
            Holder::Peer(_) | Holder::Worker(_) | Holder::Store => 0,
        };
        let index = self.all.len() as RouteIndex | kind;
        self.all.push(Route::new(holder));
        self.by_holder.insert(holder, index);
        index
    }

    /// Where the route leads.
    pub fn holder(&self, route: RouteIndex) -> Holder {
        self.at(route).holder()
    }

    fn at(&self, route: RouteIndex) -> &Route {
        &self.all[usize::from(route & !(TO_SHARD | TO_FULL_QUEUES))]
    }

    fn at_mut(&mut self, route: RouteIndex) -> &mut Route {
        &mut self.all[usize::from(route & !(TO_SHARD | TO_FULL_QUEUES))]
    }

    /// Whether publishers of `broker` must wait before they add to the route's queue (R10, R19). Publishers of other
    /// brokers may go on.
    pub fn is_crowded(&self, route: RouteIndex, broker: BrokerId, now: Moment) -> bool {
        self.at(route).is_crowded(broker, now)
    }

    /// Whether the route has no credit.
    pub fn is_congested(&self, route: RouteIndex) -> bool {
        self.at(route).is_congested()
    }

    /// Whether the route has had no credit for longer than publishers wait (R10).
    pub fn is_stuck(&self, route: RouteIndex, now: Moment) -> bool {
        self.at(route).is_stuck(now)
    }

    /// The gate that publishes pass on their way to the route. Other workers have none: they wait for no disk or network.
    #[inline]
    pub fn gate(&self, route: RouteIndex) -> Option<GateId> {
        match self.holder(route) {
            Holder::Shard(_) => Some(GateId::Shards),
            Holder::Peer(_) | Holder::Store => Some(GateId::Route(route)),
            Holder::Worker(_) | Holder::FullQueues(_) | Holder::SlowQueues(_) | Holder::Fanout(..) => None,
        }
    }

    /// The last publish of `broker` on the route counts at its gate. Returns the ticket for what did not count before.
    #[inline]
    pub fn count_at_gate(&mut self, now: Moment, route: RouteIndex, broker: BrokerId) -> Option<Ticket> {
        self.at_mut(route).count_at_gate(now, broker)
    }

    /// Takes the ticket of the next batch up to `through`.
    pub fn take_ticket(&mut self, route: RouteIndex, through: u64) -> Option<(BrokerId, Ticket)> {
        self.at_mut(route).take_ticket(through)
    }

    /// Takes all tickets of a route whose destination has ended.
    pub fn take_all_tickets(&mut self, route: RouteIndex) -> Vec<(BrokerId, Ticket)> {
        self.at_mut(route).take_all_tickets()
    }

    /// The last publish of `broker` on the route is a broadcast of this weight. Returns what it adds at its gate.
    pub fn add_broadcast(
        &mut self,
        now: Moment,
        route: RouteIndex,
        broker: BrokerId,
        weight: usize,
    ) -> Option<Broadcasts> {
        self.at_mut(route).add_broadcast(now, broker, weight)
    }

    /// Takes the next broadcasts of the batches up to `through`.
    pub fn take_broadcasts(&mut self, route: RouteIndex, through: u64) -> Option<Broadcasts> {
        self.at_mut(route).take_broadcasts(through)
    }

    /// Takes all broadcasts of a route whose destination has ended.
    pub fn take_all_broadcasts(&mut self, route: RouteIndex) -> Vec<Broadcasts> {
        self.at_mut(route).take_all_broadcasts()
    }

    /// Whether the route leads to a node that has accepted nothing for a second.
    pub fn is_silent(&self, route: RouteIndex) -> bool {
        self.at(route).is_silent()
    }

    /// A route is *stalled* if its destination has accepted nothing for seconds, though it has enough work. New
    /// publishes for a stalled route do not enter the gate, where they would hold up those for other shards. Returns how
    /// long the destination has been silent.
    #[inline]
    pub fn stalled_for(&self, route: RouteIndex, now: Moment) -> Option<Duration> {
        self.at(route).stalled_for(now)
    }

    /// The publishers that wait only for destinations that are slow, but still accept messages (R9).
    pub fn publishers_with_progress(&self, now: Moment) -> BTreeSet<ConnKey> {
        let (moving, silent): (Vec<_>, Vec<_>) =
            self.all.iter().partition(|it| it.has_progressed(now, PUBLISH_TIMEOUT));
        let mut publishers: BTreeSet<_> = moving.into_iter().flat_map(Route::publishers).collect();
        for publisher in silent.into_iter().flat_map(Route::publishers) {
            publishers.remove(&publisher);
        }
        publishers
    }

    /// This process has not run, so the time until now says nothing about the destinations.
    pub fn restart_timers(&mut self, now: Moment) {
        self.all.iter_mut().for_each(|route| route.restart_timers(now));
    }

    /// Whether the destination has accepted nothing for a second, and `broker` has used up its share of the queue.
    /// Messages for bystanders are then dropped.
    #[inline(always)]
    pub fn overflows(&self, route: RouteIndex, broker: BrokerId) -> bool {
        self.at(route).overflows(broker)
    }

    /// Notes whether a peer is in another region.
    pub fn set_distant(&mut self, peer: Holder, is_distant: bool) {
        let route = self.to(peer);
        self.at_mut(route).is_distant = is_distant;
    }

    /// A tick has passed. Returns the waiters of [`Routes::await_briefly`] whose peers are late, and the routes that may
    /// overflow from now on.
    pub fn tick(&mut self) -> (Vec<Waiter>, Vec<RouteIndex>) {
        let mut told = Vec::new();
        let peers = (0..).zip(&mut self.all).filter(|(_, route)| matches!(route.holder(), Holder::Peer(_)));
        let silent = peers.filter_map(|(index, route)| route.tick(&mut told).then_some(index)).collect();
        (told, silent)
    }

    /// The routes that are stuck.
    pub fn stuck(&self, now: Moment) -> Vec<RouteIndex> {
        self.by_holder.values().copied().filter(|route| self.is_stuck(*route, now)).collect()
    }

    /// Whether a batch may be sent to `holder`. After a refused batch it may not: a smaller one might be accepted and
    /// overtake it.
    pub fn has_credit(&self, holder: Holder) -> bool {
        self.find(holder).is_none_or(|route| self.at(route).has_credit())
    }

    /// Whether messages for `holder` wait to be sent.
    pub fn has_unsent(&self, holder: Holder) -> bool {
        self.find(holder).is_some_and(|route| self.at(route).has_unsent())
    }

    /// Whether a route to another worker of this node has no credit.
    pub fn workers_behind(&self) -> bool {
        self.all.iter().any(|route| matches!(route.holder(), Holder::Worker(_)) && route.is_congested())
    }

    /// The queued bytes of each broker on each route, without those already in batches.
    pub fn waiting(&self) -> impl Iterator<Item = (BrokerId, usize)> {
        self.all.iter().flat_map(Route::waiting)
    }

    /// Queues a publish of `broker`, which `write` encodes.
    pub fn append(&mut self, route: RouteIndex, broker: BrokerId, write: impl FnOnce(&mut Encoder)) -> Appended {
        let appended = self.at_mut(route).append(broker, write);
        self.schedule(route);
        appended
    }

    /// The publish that `broker` has just queued for a shard goes into the many queues that `fanout` stands for. It takes
    /// credit for each of them. Otherwise a burst of small broadcasts would keep the shard busy for minutes.
    pub fn add_fanout(&mut self, fanout: RouteIndex, broker: BrokerId) {
        if let Holder::Fanout(shard, queues) = self.holder(fanout)
            && let Some(route) = self.find(Holder::Shard(shard))
        {
            self.weigh_queues(route, broker, queues as usize);
        }
    }

    /// The broker's last message on the route to a shard goes into so many queues.
    pub fn weigh_queues(&mut self, route: RouteIndex, broker: BrokerId, queues: usize) {
        self.at_mut(route).add_weight(broker, queues.saturating_mul(FANOUT_BYTES).min(FORWARD_WINDOW_BYTES));
    }

    /// Queues the end of a publisher's QoS 2 handshake.
    pub fn release(&mut self, route: RouteIndex, broker: BrokerId, handshake: Handshake) -> Appended {
        let appended = self.at_mut(route).release(broker, handshake);
        self.schedule(route);
        appended
    }

    /// The other workers and nodes that have a route.
    pub fn workers_and_peers(&self) -> impl Iterator<Item = Holder> {
        self.by_holder.keys().copied().filter(|holder| matches!(holder, Holder::Worker(_) | Holder::Peer(_)))
    }

    /// Queues the stored form of a retained message. If the publish itself takes the same route, it must come first.
    pub fn retain(&mut self, route: RouteIndex, broker: BrokerId, message: Arc<Retained>) -> Appended {
        let appended = self.at_mut(route).retain(broker, message);
        self.schedule(route);
        appended
    }

    /// Notes that the `appended` message is for members of shared subscriptions. If the destination ends before it has
    /// accepted the message, members elsewhere get it.
    pub fn mark_shared(&mut self, route: RouteIndex, appended: Appended) {
        self.at_mut(route).mark_shared(appended);
    }

    /// Tells `waiter` once the `appended` message is accepted. `shared`: it is for members of shared subscriptions.
    #[inline(always)]
    pub fn await_appended(&mut self, route: RouteIndex, appended: Appended, waiter: Waiter, shared: bool) {
        self.at_mut(route).await_appended(appended, waiter, shared);
    }

    /// Tells `waiter` once the `appended` message for bystanders is accepted, or their node is late. `false` if it is late
    /// already, or in another region.
    pub fn await_briefly(&mut self, route: RouteIndex, appended: Appended, waiter: Waiter) -> bool {
        self.at_mut(route).await_briefly(appended, waiter)
    }

    /// Tells `waiter` once all queued messages of `broker` are accepted, except those already in batches. `false` if
    /// there are none.
    pub fn await_unsent(&mut self, route: RouteIndex, broker: BrokerId, waiter: Waiter) -> bool {
        self.at_mut(route).await_unsent(broker, waiter)
    }

    /// Tells `waiter` once all earlier messages of `broker` are accepted. `false` if they are already.
    pub fn await_all(&mut self, route: RouteIndex, broker: BrokerId, waiter: Waiter) -> bool {
        self.at_mut(route).await_all(broker, waiter)
    }

    /// As [`Routes::await_all`], on every route to another worker, a node or a shard. Returns on how many routes
    /// `waiter` has to wait.
    pub fn await_all_everywhere(&mut self, broker: BrokerId, waiter: Waiter) -> usize {
        let others = self.all.iter_mut().filter(|route| route.holder() != Holder::Store);
        others.map(|route| route.await_all(broker, waiter)).filter(|waits| *waits).count()
    }

    /// The same on those of `routes` that lead to workers and nodes, and if `with_shards`, to shards.
    pub fn await_all_on(&mut self, routes: RouteSet, with_shards: bool, broker: BrokerId, waiter: Waiter) -> usize {
        let listed = (0..).zip(&mut self.all).filter(|(index, _)| routes.contains(*index)).map(|(_, route)| route);
        let awaited = listed.filter(|route| match route.holder() {
            Holder::Worker(_) | Holder::Peer(_) => true,
            Holder::Shard(_) => with_shards,
            Holder::Store | Holder::FullQueues(_) | Holder::SlowQueues(_) | Holder::Fanout(..) => false,
        });
        awaited.map(|route| route.await_all(broker, waiter)).filter(|waits| *waits).count()
    }

    /// Makes the next flush look at the route.
    pub fn schedule(&mut self, route: RouteIndex) {
        if self.at_mut(route).schedule() {
            self.due.push(route);
        }
    }

    /// Whether a flush has a route to look at.
    pub fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// The routes that a flush has to look at.
    pub fn take_due(&mut self) -> Vec<RouteIndex> {
        let due = mem::take(&mut self.due);
        due.iter().for_each(|&route| self.at_mut(route).unschedule());
        due
    }

    /// Sends the batches that were refused before, and then one new batch. A second one might have to wait for credit, and
    /// publishes that arrive in the meantime must get a fair share of it (R19).
    ///
    /// Another worker gets as many new batches as it has credit for. Otherwise a page of retained messages could reach
    /// it before their publishes.
    pub fn send(&mut self, route: RouteIndex, now: Moment, mut send: impl FnMut(Holder, Batch)) {
        let it = self.at_mut(route);
        let (made, takes_all) = (it.made(), matches!(it.holder(), Holder::Worker(_)));
        while (takes_all || it.made() == made)
            && let Some(batch) = it.next(now)
        {
            send(it.holder(), batch);
        }
        if it.has_more() && !it.is_congested() {
            self.schedule(route);
        }
    }

    /// There was no credit for `batch`. It is sent first when there is credit again.
    pub fn refused(&mut self, holder: Holder, batch: Batch, now: Moment) {
        let route = self.to(holder);
        self.at_mut(route).refused(batch, now);
    }

    /// There is credit again.
    pub fn credited(&mut self, route: RouteIndex) {
        self.at_mut(route).credited();
    }

    /// Batches after `through` never left this node.
    pub fn only_sent(&mut self, holder: Holder, through: u64) {
        if let Some(route) = self.find(holder) {
            self.at_mut(route).only_sent(through);
        }
    }

    /// All batches up to `through` are accepted. Returns their waiters.
    pub fn accepted(&mut self, now: Moment, route: RouteIndex, through: u64) -> Vec<Waiter> {
        let mut told = Vec::new();
        self.at_mut(route).accepted(now, through, |waiter| told.push(waiter));
        told
    }

    /// The incarnation at the end of the route is over; the next one gets a new stream. Returns all waiters, the number
    /// of publishes that were dropped because they still waited for credit, and the unaccepted publishes for members of
    /// shared subscriptions.
    pub fn expired(&mut self, route: RouteIndex) -> (Vec<Waiter>, u64, Vec<Unaccepted>) {
        let mut told = Vec::new();
        let (dropped, unaccepted) = self.at_mut(route).expired(|waiter| told.push(waiter));
        (told, dropped, unaccepted)
    }

    /// Notes that publishers wait for the route.
    pub fn pause(&mut self, route: RouteIndex) {
        self.at_mut(route).set_paused(true);
    }

    /// Notes that no publisher waits any more.
    pub fn unpause(&mut self, route: RouteIndex) {
        self.at_mut(route).set_paused(false);
    }

    /// Whether publishers wait for the route although it has credit.
    pub fn may_unpause(&self, route: RouteIndex) -> bool {
        self.at(route).is_paused() && !self.is_congested(route)
    }
}
