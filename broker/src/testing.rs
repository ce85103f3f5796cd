//! A worker's core with a real shard behind it, for unit tests and fuzz targets. No node uses it. It is not behind
//! a Cargo feature, so that tests and the program share one build of this crate.
//!
//! [`Rig::step`] and [`Rig::flush`] return the core's effects unperformed, so a test can delay them or give a faulty
//! answer. [`Rig::settle`] performs them as a healthy cluster would.

mod shard;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::{BrokerId, Epoch, GroupId, Incarnation, IncarnationNumber, NodeId, WorkerId};
use rookery_base::level::Level;
use rookery_shard::worker_api::{FeedEvent, InterestChange, Receipt, Sharding};

use self::shard::Event;
pub use self::shard::Shard;
use crate::core::{Admitted, ConnKey, Core, Effect, Input, Settings, Targets, Transport, View};
use crate::mqtt::codec::{Packet, ReasonCode, Sender, Version, decode, encode, split};
use crate::mqtt::session::Ending;

/// The only broker that a [`TestView`] has settings for.
pub const BROKER: BrokerId = BrokerId(9);
/// The only shard.
pub const SHARD: GroupId = GroupId(1);
/// The state of a session as 0.1.0 saved it. Its client has yet to release its own publish 5, to complete the delivery 7,
/// and to acknowledge `sent` (QoS 2, identifier 8). The message `waits` has waited for 2 of its 100 seconds.
pub const SAVED_SESSION: &[u8] = b"\x01\x01\x05\x01\x07\x09\
    \x01\x08\x01t\0\0\0\x04sent\x01\x02\x02\0\0\0\0\
    \x01\x01t\0\x01\x64\0\x05waits\x02\x01\x01\0\0\0\xd0\x0f";
/// Maximum number of rounds of effects and answers after one input. More means an endless loop.
const MAX_ROUNDS: usize = 100_000;

/// One worker and one shard.
pub struct Rig {
    /// The worker under test.
    pub core: Core,
    /// The time of the next step.
    pub now: Moment,
    /// What the worker sees of its node.
    pub view: TestView,
    /// Has the claims, sessions and queues of all clients.
    pub shard: Shard,
    sharding: Arc<OneShard>,
}

/// A [`View`] whose answers a test can set.
pub struct TestView {
    /// When the node's lease ends.
    pub serving_until: Moment,
    /// The cluster time, and the wall clock if that is right.
    pub wall: UnixMillis,
    /// How far the node's wall clock is ahead of that, milliseconds.
    pub clock_error: i64,
    /// Whether there are other nodes to which clients can be sent.
    pub has_other_nodes: bool,
    /// See [`View::closes_on_transient`].
    pub closes_on_transient: bool,
    /// See [`View::known_epoch`].
    pub known_epoch: Epoch,
    /// Whether a move has paused [`BROKER`].
    pub is_paused: bool,
    /// The IDs of revoked credentials.
    pub revoked: BTreeSet<String>,
    /// The settings of [`BROKER`], for messages without a connection.
    pub settings: Arc<Settings>,
    /// See [`View::targets`].
    pub targets: Targets,
}

impl View for TestView {
    fn targets(&self) -> Targets {
        self.targets
    }

    fn has_lease(&self, now: Moment) -> bool {
        now < self.serving_until
    }

    fn wall(&self) -> UnixMillis {
        UnixMillis(self.wall.0.saturating_add_signed(self.clock_error))
    }

    fn elsewhere(&self, transport: Transport) -> Option<String> {
        self.has_other_nodes.then(|| format!("two:{transport:?} three:{transport:?}"))
    }

    fn closes_on_transient(&self) -> bool {
        self.closes_on_transient
    }

    fn known_epoch(&self, _: BrokerId, _: &str) -> Epoch {
        self.known_epoch
    }

    fn serves_broker(&self, broker: BrokerId) -> bool {
        !(self.is_paused && broker == BROKER)
    }

    fn admits(&self, admitted: &Admitted) -> Result<(), Ending> {
        let revoked = Ending::with(ReasonCode::NOT_AUTHORIZED, "the credential is no longer valid");
        if self.revoked.contains(&*admitted.jti) { Err(revoked) } else { Ok(()) }
    }

    fn settings(&self, broker: BrokerId) -> Option<Arc<Settings>> {
        (broker == BROKER).then(|| self.settings.clone())
    }
}

/// Puts every client into [`SHARD`].
#[derive(Debug, Default)]
pub struct OneShard {
    unix_millis: AtomicU64,
    has_old_nodes: AtomicBool,
    round_trip_ms: AtomicU64,
}

impl OneShard {
    /// The event that brings changes of the shard's filters. Until the first one, a worker sends the shard all of QoS 1 and 2.
    pub fn filters(changes: Vec<InterestChange>) -> FeedEvent {
        FeedEvent::Filters {
            shard: SHARD,
            changes: changes.into(),
            receipt: Arc::new(Receipt::new(1, Box::new(|| ()))),
        }
    }
}

impl Sharding for OneShard {
    fn shards(&self) -> Vec<GroupId> {
        vec![SHARD]
    }

    fn shard_of(&self, _: BrokerId, _: &str) -> GroupId {
        SHARD
    }

    fn time(&self) -> Option<UnixMillis> {
        Some(UnixMillis(self.unix_millis.load(Ordering::Relaxed)))
    }

    fn level(&self) -> Level {
        if self.has_old_nodes.load(Ordering::Relaxed) { Level::QUEUES_IN_USE } else { Level::LATEST }
    }

    fn round_trip(&self, _: GroupId) -> Duration {
        Duration::from_millis(self.round_trip_ms.load(Ordering::Relaxed))
    }
}

impl Default for Rig {
    fn default() -> Self {
        Self::at(1, 0)
    }
}

impl Rig {
    /// A worker of this node that is ready to serve, with an empty shard.
    pub fn at(node: u64, worker: u16) -> Self {
        let incarnation = Incarnation { node: NodeId(node), number: IncarnationNumber(1) };
        let sharding = Arc::<OneShard>::default();
        let mut rig = Self {
            core: Core::new(WorkerId(worker), incarnation, 7, sharding.clone()),
            now: Moment(Duration::from_secs(1)),
            view: TestView {
                serving_until: Moment(Duration::from_secs(1 << 30)),
                wall: UnixMillis(1_000_000),
                clock_error: 0,
                has_other_nodes: false,
                closes_on_transient: false,
                known_epoch: Epoch(0),
                is_paused: false,
                revoked: BTreeSet::new(),
                settings: Arc::default(),
                targets: Targets::default(),
            },
            shard: Shard::new(incarnation),
            sharding,
        };
        rig.run(Input::InterestComplete);
        rig
    }

    /// The worker's node dies, and a new worker of another node takes its place. Only the shard remains.
    pub fn fail_over(&mut self) -> Vec<Effect> {
        let incarnation = self.shard.fail_over();
        self.core = Core::new(WorkerId(0), incarnation, 7, self.sharding.clone());
        self.run(Input::InterestComplete)
    }

    /// The whole cluster is lost, and a new one is restored from a backup that was made just now.
    pub fn restore(&mut self) -> Vec<Effect> {
        let incarnation = Incarnation { node: NodeId(1), number: IncarnationNumber(1) };
        self.shard = self.shard.restored(incarnation);
        self.core = Core::new(WorkerId(0), incarnation, 7, self.sharding.clone());
        self.run(Input::InterestComplete)
    }

    /// From now on, the worker sees the level of a cluster that has nodes of 0.2.0.
    pub fn add_old_nodes(&mut self) {
        self.sharding.has_old_nodes.store(true, Ordering::Relaxed);
    }

    /// From now on, the worker takes the shard's leader to be so far away.
    pub fn move_leader(&mut self, round_trip: Duration) {
        self.sharding.round_trip_ms.store(round_trip.as_millis() as u64, Ordering::Relaxed);
    }

    /// Gives the core an input, and returns its effects.
    pub fn step(&mut self, input: Input<'_>) -> Vec<Effect> {
        self.sharding.unix_millis.store(self.view.wall.0, Ordering::Relaxed);
        let mut effects = Vec::new();
        self.core.step(self.now, input, &self.view, &mut effects);
        self.shard.take_orders(&mut effects);
        effects
    }

    /// Ends the core's turn, and returns its effects.
    pub fn flush(&mut self) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.core.flush(self.now, &mut effects);
        self.shard.take_orders(&mut effects);
        effects
    }

    /// Performs the effects that concern the shard, confirms subscriptions, and goes on with all effects that follow.
    /// Returns the others. It does not end the core's turn.
    pub fn perform(&mut self, effects: Vec<Effect>) -> Vec<Effect> {
        let mut pending = VecDeque::from(effects);
        let mut others = Vec::new();
        for _ in 0..MAX_ROUNDS {
            while let Some(effect) = pending.pop_front() {
                match effect {
                    Effect::Subscribe { token, .. } => pending.extend(self.step(Input::Barrier { token, seen: true })),
                    effect => others.extend(self.shard.perform(self.view.wall, effect)),
                }
            }
            pending.extend(match self.shard.next_event(self.view.wall) {
                Some(Event::Claim(event)) => self.step(Input::Claim(event)),
                Some(Event::Feed(event)) => self.step(Input::Feed(&event)),
                Some(Event::Will { token, broker, will }) => self.step(Input::Will { token, broker, will: &will }),
                None => return others,
            });
        }
        panic!("effects and answers without end");
    }

    /// As [`Rig::perform`], and takes turns until neither the core nor the shard has work left.
    pub fn settle(&mut self, effects: Vec<Effect>) -> Vec<Effect> {
        let mut others = self.perform(effects);
        for _ in 0..MAX_ROUNDS {
            if !self.core.has_batches() {
                return others;
            }
            let effects = self.flush();
            others.extend(self.perform(effects));
        }
        panic!("turns without end");
    }

    /// [`Rig::step`], then [`Rig::settle`].
    pub fn run(&mut self, input: Input<'_>) -> Vec<Effect> {
        let effects = self.step(input);
        self.settle(effects)
    }

    /// Lets time pass for the worker and the shard, and settles what follows.
    pub fn pass(&mut self, time: Duration) -> Vec<Effect> {
        // The shard's timers start with a tick.
        self.shard.tick(self.now, self.view.wall);
        self.now = self.now + time;
        self.view.wall.0 += time.as_millis() as u64;
        self.shard.tick(self.now, self.view.wall);
        self.run(Input::Tick)
    }

    /// Opens a TCP connection.
    pub fn open(&mut self) -> ConnKey {
        self.core.open(self.now, ([127, 0, 0, 1], 9).into(), None, Transport::Tcp)
    }

    /// [`Rig::step`] with a client's packet.
    pub fn packet(&mut self, conn: ConnKey, version: Version, packet: &Packet) -> Vec<Effect> {
        let mut bytes = BytesMut::new();
        encode(packet, version, &mut bytes).expect("a test's packet encodes");
        self.step(Input::Read { conn, bytes: &bytes })
    }

    /// What the server has sent to a client since the last call, without reason strings.
    pub fn sent(&mut self, conn: ConnKey, version: Version) -> Vec<Packet> {
        self.sent_in_full(conn, version).into_iter().map(Packet::unexplained).collect()
    }

    /// What the server has sent to a client since the last call. Panics if that is not MQTT.
    pub fn sent_in_full(&mut self, conn: ConnKey, version: Version) -> Vec<Packet> {
        let bytes = self.core.outbound(conn).expect("the connection is open").take();
        let mut rest = &bytes[..];
        let mut packets = Vec::new();
        while !rest.is_empty() {
            let frame = split(rest, usize::MAX).expect("a valid header").expect("a whole packet");
            packets.push(
                decode(Some(version), Sender::Server, frame.first_byte, frame.body(rest)).expect("a valid packet"),
            );
            rest = &rest[frame.total..];
        }
        packets
    }
}
