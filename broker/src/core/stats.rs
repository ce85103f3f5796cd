//! A worker's counters. `node::health` turns them into metrics.

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::ids::BrokerId;

pub use crate::mqtt::session::Dropped;

/// Why a publish did not reach a receiver (P12).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DropReason {
    /// A limit of one subscriber.
    Subscriber(Dropped),
    /// The broker buffers as many bytes on this node as it may (R19).
    BrokerMemory,
    /// The node's buffer memory is short, and the broker uses more of it than is left (R19).
    NodeMemory,
    /// A destination had no credit for `limits::PUBLISH_TIMEOUT` (R10).
    DestinationStuck,
    /// It waited for a destination whose incarnation ended.
    DestinationExpired,
    /// Its shared subscription has no members any more.
    NoShareMember,
    /// Its receiver left during a QoS 2 delivery. No other member of the group may get it (MQTT-4.8.2-5).
    ShareUnfinished,
    /// It is delivered but not retained, because the broker has reached its limit of retained messages.
    RetainedFull,
    /// Always 0. Its label is part of the released metrics.
    ClockAhead,
    /// Invalid bytes from another node.
    Corrupt,
    /// Its client publishes more QoS 0 messages per second than its broker allows.
    PublishRate,
    /// The broker's on-publish hook dropped it.
    HookDropped,
    /// The broker's on-publish hook gave no valid answer.
    HookFailed,
    /// Too many messages waited for the broker's on-publish hook.
    HookBehind,
    /// It was the oldest message of a full queue.
    Displaced,
    /// The broker's queues together hold as much as they may.
    QueuesFull,
    /// It is not retained, because a disk is nearly full.
    DiskFull,
    /// An administrator has removed it from its queue.
    Removed,
}

impl DropReason {
    /// The label of the counter.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Subscriber(Dropped::TooLarge) => "packet_too_large",
            Self::Subscriber(Dropped::SlowSubscriber) => "slow_subscriber",
            Self::Subscriber(Dropped::QueueFull) => "queue_full",
            Self::Subscriber(Dropped::Expired) => "expired",
            Self::Subscriber(Dropped::Offline) => "offline",
            Self::Subscriber(Dropped::Forbidden) => "forbidden",
            Self::Subscriber(Dropped::SessionEnded) => "session_ended",
            Self::BrokerMemory => "broker_memory",
            Self::NodeMemory => "node_memory",
            Self::DestinationStuck => "destination_stuck",
            Self::DestinationExpired => "destination_expired",
            Self::NoShareMember => "no_share_member",
            Self::ShareUnfinished => "share_unfinished",
            Self::RetainedFull => "retained_full",
            Self::ClockAhead => "clock_ahead",
            Self::Corrupt => "corrupt",
            Self::PublishRate => "publish_rate",
            Self::HookDropped => "hook_dropped",
            Self::HookFailed => "hook_failed",
            Self::HookBehind => "hook_behind",
            Self::Displaced => "displaced",
            Self::QueuesFull => "queues_full",
            Self::DiskFull => "disk_full",
            Self::Removed => "removed",
        }
    }
}

/// A kind of work that admission control bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// CONNECT.
    Connects,
    /// SUBSCRIBE and UNSUBSCRIBE.
    Subscribes,
    /// PUBLISH.
    Publishes,
    /// The end of connections that were lost without a DISCONNECT.
    Disconnects,
}

impl Work {
    /// Every kind.
    pub const ALL: [Self; 4] = [Self::Connects, Self::Subscribes, Self::Publishes, Self::Disconnects];

    /// Its name in metrics and in the status.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Connects => "connects",
            Self::Subscribes => "subscribes",
            Self::Publishes => "publishes",
            Self::Disconnects => "disconnects",
        }
    }
}

/// A broker that has offered more work than the cluster does, for some seconds. The greater one loads the cluster more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Overload {
    /// Its work in flight and recently finished, in multiples of what it may always have in flight.
    pub floors: usize,
    /// How many of its clients wait.
    pub waiters: usize,
    /// The broker.
    pub broker: BrokerId,
    /// What its clients wait with.
    pub work: Work,
}

/// The clients that wait for admission.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    waiters: [usize; Work::ALL.len()],
    /// The greatest overload.
    pub overload: Option<Overload>,
}

impl Backlog {
    /// How many clients wait with this work.
    pub fn waiters(&self, work: Work) -> usize {
        self.waiters[work as usize]
    }

    /// Adds the clients that wait at one gate.
    pub fn add(&mut self, work: Work, waiters: usize, overload: Option<Overload>) {
        self.waiters[work as usize] += waiters;
        self.overload = self.overload.max(overload);
    }
}

impl FromIterator<Self> for Backlog {
    fn from_iter<T: IntoIterator<Item = Self>>(all: T) -> Self {
        let mut sum = Self::default();
        for backlog in all {
            Work::ALL.into_iter().for_each(|work| sum.add(work, backlog.waiters(work), backlog.overload));
        }
        sum
    }
}

/// What the listeners must know about the CONNECTs that wait at a worker, to schedule TLS handshakes (R21).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectQueues {
    /// The brokers with more of them than are needed to keep the cluster busy.
    pub backlogged: BTreeSet<BrokerId>,
    /// The brokers of which a waiting client has just given up.
    pub impatient: BTreeSet<BrokerId>,
}

/// Counters of one worker since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Sockets taken over.
    pub connections_opened: u64,
    /// CONNACKs with success.
    pub clients_admitted: u64,
    /// CONNACKs with a refusal, by reason code.
    pub clients_refused: BTreeMap<u8, u64>,
    /// Connections that the server ended, by the reason code of DISCONNECT.
    pub disconnects_sent: BTreeMap<u8, u64>,
    /// PUBLISH packets accepted from clients.
    pub publishes_received: u64,
    /// PUBLISH packets refused by PUBACK or PUBREC, by reason code.
    pub publishes_refused: BTreeMap<u8, u64>,
    /// Payload bytes of the accepted ones.
    pub payload_bytes_received: u64,
    /// PUBLISH packets written or queued for clients.
    pub publishes_delivered: u64,
    /// Publishes of shared subscriptions that were given to another member, because the first one had left.
    pub publishes_redelivered: u64,
    /// Publishes handed to other workers and nodes (once for each).
    pub publishes_forwarded: u64,
    /// Publishes that came from other workers and nodes.
    pub publishes_from_others: u64,
    /// How often a publisher had to wait for admission, or because its broker had used up its share of a route's queue.
    pub publishers_paused: u64,
    /// Claims that were released before all workers and nodes had accepted their connections' publishes.
    pub claims_not_awaited: u64,
    /// Publishes not delivered, by reason.
    pub dropped: BTreeMap<DropReason, u64>,
    /// Wills that this worker published. (The node that leads a client's shard publishes the client's will.)
    pub wills_published: u64,
    /// Client events that this worker published, with repetitions.
    pub events_published: u64,
    /// Dropped publishes that were not reported below `$dropped/`, although somebody wanted that.
    pub drops_unreported: u64,
    /// SUBACK barriers that timed out (P8).
    pub barrier_timeouts: u64,
    /// Malformed packets and protocol errors.
    pub protocol_errors: u64,
    /// Connections ended because the client broke WebSocket's rules, by the label of the reason.
    pub transport_errors: BTreeMap<&'static str, u64>,
    /// Subscriptions that were refused because their broker has no room for them, by the limit.
    pub subscriptions_refused: BTreeMap<&'static str, u64>,
    /// How often a publisher had to wait because its broker's topics were costly to match.
    pub matching_pauses: u64,
    /// How often queued or retained messages were left in their store for lack of memory.
    pub memory_waits: u64,
    /// The clients that waited for admission at the last tick.
    pub backlog: Backlog,
    /// States that should be impossible but occurred.
    pub impossible: BTreeMap<&'static str, u64>,
}

impl Stats {
    /// Counts `n` dropped publishes.
    pub fn drop(&mut self, reason: DropReason, n: u64) {
        if n > 0 {
            *self.dropped.entry(reason).or_default() += n;
        }
    }

    /// Reports a state that should be impossible. The caller skips the action and continues. A debug build panics.
    #[cold]
    pub fn impossible(&mut self, state: &'static str) {
        debug_assert!(false, "cannot occur: {state}");
        tracing::error!(state, "a state that cannot occur: please report this");
        *self.impossible.entry(state).or_default() += 1;
    }
}
