//! Owns a worker's admission control (R21). Work that the cluster must do for a client first passes a *gate*. A gate
//! admits as much as the cluster finishes within the target delay. The other clients wait for their *turn*, and nothing
//! is read from them meanwhile. PURE.

mod broadcasts;
mod gate;
mod patience;
mod share;
mod waiters;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::{BrokerId, GroupId, Nonce};
use rookery_base::limits::{ADMISSION_DELAY, FORWARD_QUANTUM_BYTES, PUBLISH_TIMEOUT};
use rookery_base::mutants::Mutant;
use rookery_base::quota::Ticket;

pub use self::broadcasts::Broadcasts;
use self::gate::Gate;
use self::share::{LEAST_BACKLOG, Load};
use super::keys::{ConnKey, ParkedKey, RouteIndex};
use super::stats::{Backlog, ConnectQueues, Work};
use crate::mqtt::codec::PacketId;

/// The bytes of publishes that a broker may always have in flight at a gate.
pub const PUBLISH_FLOOR: usize = FORWARD_QUANTUM_BYTES;
/// The same for SUBSCRIBEs and UNSUBSCRIBEs.
const SUBSCRIBE_FLOOR: usize = 4;
/// The same for CONNECTs, and for lost connections. A CONNECT takes several commits, and one that waits for its client's
/// previous connection or will exceeds the target even without load. At this floor, they still share their commits.
pub const CONNECT_FLOOR: usize = 16;
/// The target for CONNECTs exceeds the delay by at least this, because their commits follow each other. Larger batches
/// clear a storm sooner, but a larger margin would delay other brokers' commits.
const LEAST_CONNECT_MARGIN: Duration = Duration::from_millis(250);

/// While connecting clients give up, all workers of the cluster turn to the same shard at this interval.
const BEAT_MILLIS: u64 = 1000;

/// Names a gate. Work with different bottlenecks has different gates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GateId {
    /// Publishes for queues. All shards share one gate, because they share the nodes' logs and threads.
    Shards,
    /// Publishes for another node, or for the store of retained messages.
    Route(RouteIndex),
    /// Broadcasts for another worker or node.
    Broadcasts(RouteIndex),
    /// Broadcasts for this worker's clients. Its windows stay at their floors, and are free again in each turn of the
    /// worker's loop.
    Deliveries,
    /// SUBSCRIBE and UNSUBSCRIBE.
    Subscribes,
    /// CONNECT, and the first subscriptions of each connection.
    Connects,
    /// Lost connections. Their ends release claims, withdraw filters and fire wills.
    Disconnects,
}

impl GateId {
    fn work(self) -> Work {
        match self {
            Self::Shards | Self::Route(_) | Self::Broadcasts(_) | Self::Deliveries => Work::Publishes,
            Self::Subscribes => Work::Subscribes,
            Self::Connects => Work::Connects,
            Self::Disconnects => Work::Disconnects,
        }
    }

    fn floor(self) -> usize {
        match self.work() {
            Work::Publishes if matches!(self, Self::Broadcasts(_)) => broadcasts::FLOOR,
            Work::Publishes => PUBLISH_FLOOR,
            Work::Subscribes => SUBSCRIBE_FLOOR,
            Work::Connects | Work::Disconnects => CONNECT_FLOOR,
        }
    }

    /// The floor of all brokers together. Several floors of CONNECTs would take a small cluster longer than clients wait.
    fn common_floor(self) -> usize {
        match self.work() {
            Work::Publishes | Work::Subscribes => 4 * self.floor(),
            Work::Connects | Work::Disconnects => self.floor() * 3 / 2,
        }
    }

    /// Once a window was full, one part in so many must be free before the next client gets a turn.
    fn refill_parts(self) -> usize {
        match self.work() {
            Work::Publishes | Work::Subscribes => 4,
            Work::Connects | Work::Disconnects => 2,
        }
    }
}

/// Who waits for a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiting {
    /// A connection.
    Connection(ConnKey),
    /// A client whose connection is opened at its turn.
    Parked(ParkedKey),
    /// The broker's messages from programs and from its hook.
    HeldMessages,
}

/// The permission to pass a gate ahead of those who wait there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Turn {
    /// The gate.
    pub gate: GateId,
    /// The broker.
    pub broker: BrokerId,
    /// Who has waited.
    pub who: Waiting,
}

/// How far the current turn has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Passing {
    #[default]
    Nobody,
    /// Its first piece of work passes every gate. Otherwise a publish that needs two gates might never find both open.
    First,
    /// Further work passes while there is room.
    More,
}

/// What gates aim at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Targets {
    /// `limits.admission_delay_ms`.
    pub delay: Duration,
    /// The longest round trip to another node, without waits in queues.
    pub round_trip: Duration,
    /// The most bytes on their way into queues. A fast disk could otherwise fill up before the worker hears of it.
    pub queued_bytes: usize,
}

impl Default for Targets {
    fn default() -> Self {
        Self { delay: ADMISSION_DELAY, round_trip: Duration::ZERO, queued_bytes: usize::MAX }
    }
}

impl Targets {
    /// The distance between nodes is no sign of load, so it comes on top. A commit takes two round trips, and a
    /// subscription one more. Every broker's publishes wait behind admitted ones, so the distance also uses up to half of
    /// their delay.
    fn of(self, gate: GateId) -> Duration {
        match gate.work() {
            Work::Publishes => self.delay.max(self.delay / 2 + 2 * self.round_trip),
            Work::Subscribes => self.delay + 3 * self.round_trip,
            Work::Connects => self.delay + LEAST_CONNECT_MARGIN.max(3 * self.round_trip),
            // These have no timeout to meet. Larger batches clear a backlog sooner, and returning clients wait for that.
            Work::Disconnects => 3 * (self.delay + self.round_trip),
        }
    }

    /// The most work that all brokers together may have in flight at the gate.
    fn ceiling_of(self, gate: GateId) -> usize {
        match gate {
            GateId::Shards => self.queued_bytes,
            GateId::Broadcasts(_) => broadcasts::CEILING,
            _ => usize::MAX,
        }
    }
}

/// A CONNECT, SUBSCRIBE or UNSUBSCRIBE in flight.
#[derive(Clone, Copy, Debug)]
struct Request {
    gate: GateId,
    broker: BrokerId,
    began: Moment,
}

impl Request {
    fn ticket(self) -> Ticket {
        Ticket::new(self.began, 1)
    }
}

/// All gates of a worker.
#[derive(Debug, Default)]
pub struct Gates {
    all: BTreeMap<GateId, Gate>,
    /// By connection and packet identifier. A CONNECT has none.
    requests: BTreeMap<(ConnKey, Option<PacketId>), Request>,
    /// The lost connections whose releases are in flight, and since when.
    disconnects: BTreeMap<Nonce, (BrokerId, Moment)>,
    /// The broadcasts delivered to local clients during the current turn.
    deliveries: Vec<Broadcasts>,
    /// The gates at which somebody waits, and that may have room.
    due: BTreeSet<GateId>,
    passing: Passing,
    targets: Targets,
}

impl Gates {
    /// Whether work of the broker has to wait at the gate. If so, returns by how much the gate is overfull.
    #[inline(always)]
    pub fn closed(&self, gate: GateId, broker: BrokerId) -> Option<usize> {
        if self.passing == Passing::First || Mutant::AdmitEverything.is_on() {
            return None;
        }
        self.all.get(&gate)?.closed(broker, self.passing == Passing::More)
    }

    /// `who` waits at the gate until [`Gates::begin_turn`] names it. `shard` is where its work is committed.
    pub fn wait(&mut self, now: Moment, gate: GateId, broker: BrokerId, who: Waiting, shard: Option<GroupId>) {
        self.gate(gate).wait(now, broker, who, shard);
        self.due.insert(gate);
    }

    fn gate(&mut self, gate: GateId) -> &mut Gate {
        self.all.entry(gate).or_insert_with(|| Gate::new(gate, self.targets))
    }

    /// Work has passed the gate.
    #[inline]
    pub fn begin(&mut self, now: Moment, gate: GateId, broker: BrokerId, ticket: Ticket) {
        if self.passing == Passing::First {
            self.passing = Passing::More;
        }
        self.gate(gate).begin(now, broker, ticket);
    }

    /// The cluster has done that work.
    pub fn finish(&mut self, now: Moment, gate: GateId, broker: BrokerId, ticket: Ticket) {
        let target = self.targets.of(gate);
        self.change(gate, |gate| gate.finish(now, target, broker, ticket));
    }

    /// Nobody waits for that work any more.
    pub fn cancel(&mut self, gate: GateId, broker: BrokerId, ticket: Ticket) {
        self.change(gate, |gate| gate.cancel(broker, ticket));
    }

    /// The same, because its client has left. `waited`: for how long, unless the work had begun.
    pub fn give_up(&mut self, now: Moment, gate: GateId, broker: BrokerId, ticket: Ticket, waited: Option<Duration>) {
        self.gate(gate).note_given_up(now, broker, waited);
        self.cancel(gate, broker, ticket);
    }

    fn change(&mut self, id: GateId, change: impl FnOnce(&mut Gate)) {
        let Some(gate) = self.all.get_mut(&id) else { return };
        change(gate);
        if gate.has_waiters() {
            self.due.insert(id);
        }
    }

    /// A connection's packet has passed the gate, and waits for the cluster.
    pub fn begin_request(&mut self, now: Moment, gate: GateId, broker: BrokerId, request: (ConnKey, Option<PacketId>)) {
        let begun = Request { gate, broker, began: now };
        self.begin(now, gate, broker, begun.ticket());
        self.requests.insert(request, begun);
    }

    /// The packet is answered. Does nothing if it has not waited for the cluster.
    pub fn finish_request(&mut self, now: Moment, request: (ConnKey, Option<PacketId>)) {
        if let Some(ended) = self.end_request(now, request) {
            self.finish(now, ended.gate, ended.broker, ended.ticket());
        }
    }

    /// The connection has ended.
    pub fn cancel_requests(&mut self, now: Moment, key: ConnKey) {
        while let Some((&request, _)) = self.requests.range((key, None)..).next().filter(|((of, _), _)| *of == key)
            && let Some(ended) = self.end_request(now, request)
        {
            self.give_up(now, ended.gate, ended.broker, ended.ticket(), None);
        }
    }

    fn end_request(&mut self, now: Moment, request @ (_, packet): (ConnKey, Option<PacketId>)) -> Option<Request> {
        let ended = self.requests.remove(&request)?;
        if let Some(gate) = self.all.get_mut(&ended.gate).filter(|_| packet.is_none()) {
            gate.note_delay(ended.broker, now.since(ended.began));
        }
        Some(ended)
    }

    /// A lost connection has passed its gate, and its claim is being released.
    pub fn begin_disconnect(&mut self, now: Moment, broker: BrokerId, nonce: Nonce) {
        self.begin(now, GateId::Disconnects, broker, Ticket::new(now, 1));
        self.disconnects.insert(nonce, (broker, now));
    }

    /// The claim is released. Does nothing for a connection that has not passed the gate.
    pub fn finish_disconnect(&mut self, now: Moment, nonce: Nonce) {
        if let Some((broker, began)) = self.disconnects.remove(&nonce) {
            self.finish(now, GateId::Disconnects, broker, Ticket::new(began, 1));
        }
    }

    /// Removes all who wait at the gate.
    pub fn take_waiters(&mut self, gate: GateId) -> Vec<(BrokerId, Waiting)> {
        self.all.get_mut(&gate).map(Gate::take_waiters).unwrap_or_default()
    }

    /// Whether [`Gates::begin_turn`] may find somebody.
    #[inline]
    pub fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Ends the current turn, and begins the next one if a gate has room. `still_waits` is false for connections that
    /// have ended.
    pub fn begin_turn(&mut self, now: Moment, still_waits: impl Fn(GateId, Waiting) -> bool) -> Option<Turn> {
        self.passing = Passing::Nobody;
        while let Some(&gate) = self.due.first() {
            if let Some((broker, who)) = self.next_at(now, gate, |who| still_waits(gate, who)) {
                self.passing = Passing::First;
                return Some(Turn { gate, broker, who });
            }
            self.due.remove(&gate);
        }
        None
    }

    fn next_at(&mut self, now: Moment, id: GateId, waits: impl Fn(Waiting) -> bool) -> Option<(BrokerId, Waiting)> {
        let (mut gate, mut lost) = (None, None);
        for (&other, it) in &mut self.all {
            if other == id {
                gate = Some(it);
            } else if id == GateId::Connects && other == GateId::Disconnects {
                lost = Some(&*it);
            }
        }
        gate?.next(now, |broker| lost.map_or(Load::Idle, |lost| lost.load(broker)), waits)
    }

    /// Lets connecting clients share their commits with those at other workers and nodes. Call it at each tick.
    pub fn align_connects(&mut self, wall: UnixMillis) {
        if let Some(gate) = self.all.get_mut(&GateId::Connects) {
            gate.align(wall.0 / BEAT_MILLIS);
        }
    }

    /// How many connections wait to publish.
    pub fn waiting_publishers(&self) -> usize {
        self.all.range(..GateId::Subscribes).map(|(_, gate)| gate.waiters()).sum()
    }

    /// Whether the queues of all brokers together are long, and would take longer than `time` at the recent rate.
    pub fn has_backlog_of(&self, id: GateId, time: Duration) -> bool {
        let Some(gate) = self.all.get(&id).filter(|gate| gate.waiters() > LEAST_BACKLOG) else { return false };
        gate.waiters() as f64 > gate.finished_per_target() as f64 * time.div_duration_f64(self.targets.of(id))
    }

    pub fn connect_queues(&self, now: Moment) -> ConnectQueues {
        let Some(gate) = self.all.get(&GateId::Connects) else { return ConnectQueues::default() };
        ConnectQueues {
            backlogged: gate.brokers(|share| share.load() == Load::Backlogged),
            impatient: gate.brokers(|share| share.is_impatient(now)),
        }
    }

    /// Whether no gate has been used for some seconds.
    pub fn is_unused(&self) -> bool {
        self.all.is_empty() && self.disconnects.is_empty()
    }

    /// How long the messages for a feed's credit may take from a leader at this distance. It is half the delay, because a feed
    /// reads several credits per commit.
    pub fn feed_target(&self, round_trip: Duration) -> Duration {
        (self.targets.delay / 2).max(round_trip + round_trip / 4)
    }

    /// How long the commit of a retained message's copy for a queue may take. The copies come on top of the admitted
    /// publishes, so they get half the delay.
    pub fn copy_target(&self) -> Duration {
        self.targets.delay / 2 + 2 * self.targets.round_trip
    }

    /// How long the commit of a feed's report may take.
    pub fn report_target(&self) -> Duration {
        self.targets.of(GateId::Subscribes)
    }

    /// Sets the targets for the gates that open from now on.
    pub fn set_targets(&mut self, targets: Targets) {
        self.targets = targets;
    }

    /// Time has passed. Returns who waits.
    pub fn tick(&mut self, now: Moment, targets: Targets, still_waits: impl Fn(GateId, Waiting) -> bool) -> Backlog {
        self.set_targets(targets);
        // Not every release is confirmed. The windows have long forgotten these.
        self.disconnects.retain(|_, (_, began)| now.since(*began) < PUBLISH_TIMEOUT);
        let mut backlog = Backlog::default();
        self.all.retain(|id, gate| {
            gate.tick(now, targets, |who| still_waits(*id, who));
            backlog.add(id.work(), gate.waiters(), gate.overload(now));
            if gate.has_waiters() {
                self.due.insert(*id);
            }
            !gate.is_unused()
        });
        backlog
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quick_commits_open_the_gate_for_shards_only_up_to_its_ceiling() {
        let (mut gates, now, broker) = (Gates::default(), Moment(Duration::from_secs(9)), BrokerId(1));
        let [large, half] = [100 << 20, 1 << 19].map(|bytes| Ticket::new(now, bytes));
        gates.begin(now, GateId::Shards, broker, large);
        gates.finish(now, GateId::Shards, broker, large);
        gates.tick(now, Targets { queued_bytes: 1 << 20, ..Targets::default() }, |_, _| true);
        for is_closed in [false, true] {
            gates.begin(now, GateId::Shards, broker, half);
            assert_eq!(gates.closed(GateId::Shards, broker).is_some(), is_closed);
        }
    }

    #[test]
    fn at_any_distance_publishes_may_queue_for_at_least_half_the_delay() {
        for (round_trip, target) in [(0, 250), (50, 250), (150, 425), (400, 925)] {
            let targets = Targets { round_trip: Duration::from_millis(round_trip), ..Targets::default() };
            assert_eq!(targets.of(GateId::Shards), Duration::from_millis(target));
        }
    }

    #[test]
    fn connects_have_a_margin_that_only_a_large_distance_raises() {
        for (round_trip, target) in [(0, 500), (50, 500), (150, 700)] {
            let targets = Targets { round_trip: Duration::from_millis(round_trip), ..Targets::default() };
            assert_eq!(targets.of(GateId::Connects), Duration::from_millis(target));
        }
    }
}
