//! The world: true time, what happens next, and everything that exists. One thread, one seed, one run.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_cluster::ids::{BrokerId, GroupId, NodeId};

use crate::client::{Links, SockId};
use crate::invariants::p14_events::Events;
use crate::keeper::Keepers;
use crate::log::Group;
use crate::net::Net;
use crate::node::Node;
use crate::oracle::Oracle;
use crate::rng::Rng;

pub const BROKER: BrokerId = BrokerId(0xb0b << 100);

/// How often a condition is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// A thing that will happen.
pub type Job = Box<dyn FnOnce(&mut World)>;

/// One process of a node: what it meant to do ends with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Proc {
    pub node: NodeId,
    pub boot: u64,
}

/// A bug that is put in on purpose: the simulator must find it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sabotage {
    #[default]
    None,
    /// The claim is released before DISCONNECT 0x8E was flushed.
    ReleaseBeforeFlush,
    /// Interest is acknowledged before the workers saw it.
    SeenBeforeWorkers,
    /// PUBACK does not wait for the peers.
    AcceptedWhenSent,
    /// A lease counts from its answer, and without a margin.
    LeaseWithoutMargin,
    /// Leases are renewed without a quorum round.
    RenewUnconfirmed,
    /// A new connection's batches are taken as if none had come before it.
    ForgetInbox,
    /// Workers are not told that tokens were revoked.
    NoRecheck,
    /// Proposals to shards are not numbered.
    NoNumbers,
    /// A claim takes over from any holder, however long the claim was on its way.
    TakeFromAnybody,
    /// A client's next connection reuses a claim that was already released.
    GoOnAnyhow,
    /// The shard is not told that a new connection uses a resting claim. The shard may then end the connection for the
    /// sake of an older claim.
    NoRenewal,
    /// A retained message is acknowledged before it is on disk.
    StoredWhenTaken,
    /// A starting node sends retained messages to subscribers before it has copied all of them.
    AnswerAtOnce,
    /// A page of retained messages is sent as it was read, even if some have been replaced since.
    StalePages,
    /// All workers of a receiving node choose a member for a shared message.
    AllServeShares,
    /// No worker of a receiving node chooses a member.
    NobodyServesShares,
    /// A session's state is fetched without waiting for the messages that are on their way to its home.
    NoDrain,
    /// A session moves without its queue.
    ForgetQueue,
    /// SUBACK does not wait for the shard to have the subscription.
    PersistNothing,
    /// Messages have no deduplication keys.
    NoDedupKeys,
    /// The shard is not told that a will was published.
    NoConfirmation,
    /// A DISCONNECT counts as a lost connection, so the will is published.
    WillAnyhow,
    /// A session ends with its connection.
    EndSession,
}

#[derive(Clone, Debug)]
pub struct Config {
    pub nodes: u64,
    pub workers: u16,
    pub shards: u32,
    /// Percent of entries that are in the log twice.
    pub duplicates: u64,
    /// Percent of answers to proposals that are lost.
    pub lost_answers: u64,
    /// Percent of clients' actions that are connects.
    pub connects: u64,
    /// Percent of clients' actions that are a DISCONNECT and a quick return.
    pub returns: u64,
    /// Percent of publishes that are retained.
    pub retains: u64,
    /// Percent of clients' actions that are those of members of shared subscriptions.
    pub shares: u64,
    /// How many clients keep their sessions.
    pub keepers: u64,
    /// Whether sockets and workers are sometimes slow.
    pub dawdle: bool,
    pub sabotage: Sabotage,
}

impl Config {
    /// Nothing goes wrong unless a scenario says so.
    pub fn calm(nodes: u64) -> Self {
        let (duplicates, lost_answers, returns, retains, shares, keepers) = Default::default();
        let (dawdle, sabotage) = Default::default();
        let (workers, shards, connects) = (2, 2, 0);
        Self {
            nodes,
            workers,
            shards,
            duplicates,
            lost_answers,
            connects,
            returns,
            retains,
            shares,
            keepers,
            dawdle,
            sabotage,
        }
    }
}

pub struct World {
    pub cfg: Config,
    pub now: Duration,
    pub rng: Rng,
    pub net: Net,
    pub groups: BTreeMap<GroupId, Group>,
    nodes: Vec<Node>,
    pub socks: Links,
    pub oracle: Oracle,
    pub keepers: Keepers,
    /// `None`: the broker has no client events.
    pub events: Option<Events>,
    /// When the end of a run last tried something on a connection.
    pub tried: BTreeMap<(SockId, &'static str), Duration>,
    queue: BTreeMap<(Duration, u64), Job>,
    scheduled: u64,
    /// Hash of all that happened: two runs of one seed must agree.
    pub digest: u64,
    pub happened: u64,
    trace: bool,
}

impl World {
    pub fn new(seed: u64, cfg: Config) -> Self {
        let mut rng = Rng::new(seed);
        let nodes = (1..=cfg.nodes).map(|id| Node::new(NodeId(id), &mut rng)).collect();
        let mut world = Self {
            now: Duration::ZERO,
            groups: crate::node::founding(&cfg),
            rng,
            net: Net::default(),
            nodes,
            socks: Links::default(),
            oracle: Oracle::default(),
            keepers: Keepers::default(),
            events: None,
            tried: BTreeMap::new(),
            queue: BTreeMap::new(),
            scheduled: 0,
            digest: 0,
            happened: 0,
            trace: std::env::var_os("SIM_TRACE").is_some(),
            cfg,
        };
        let groups: Vec<GroupId> = world.groups.keys().copied().collect();
        groups.into_iter().for_each(|group| world.watch_leader(group));
        for node in world.all_nodes() {
            world.start_node(node);
        }
        world
    }

    // ---- time ----

    /// `job` happens after `delay` of true time.
    pub fn after(&mut self, delay: Duration, job: impl FnOnce(&mut World) + 'static) {
        self.scheduled += 1;
        self.queue.insert((self.now + delay, self.scheduled), Box::new(job));
    }

    /// `job` happens after `delay` of the node's own time, if that process still runs then.
    pub fn later(&mut self, at: Proc, delay: Duration, job: impl FnOnce(&mut World) + 'static) {
        let truth = self.node(at.node).clock.truth_of(delay);
        self.after(truth, move |w| {
            if w.alive(at) {
                job(w);
            }
        });
    }

    /// Lets everything happen that is due within `time`.
    pub fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.step(end) && !self.oracle.failed() {}
        self.now = end.max(self.now);
    }

    /// Runs until `done`, looking every few milliseconds, at most for `limit`; whether it came to that.
    pub fn until(&mut self, limit: Duration, mut done: impl FnMut(&mut World) -> bool) -> bool {
        let end = self.now + limit;
        while !done(self) {
            if self.oracle.failed() || self.now >= end {
                return false;
            }
            self.run(LOOK_EVERY);
        }
        true
    }

    fn step(&mut self, end: Duration) -> bool {
        let Some(next) = self.queue.first_entry().filter(|e| e.key().0 <= end) else { return false };
        let ((at, number), job) = next.remove_entry();
        self.now = at;
        self.happened += 1;
        self.digest = (self.digest ^ (at.as_nanos() as u64) ^ number.rotate_left(32)).wrapping_mul(0x100_0000_01b3);
        job(self);
        true
    }

    // ---- what exists ----

    pub fn all_nodes(&self) -> Vec<NodeId> {
        (1..=self.cfg.nodes).map(NodeId).collect()
    }

    pub fn node(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id.0 as usize - 1]
    }

    pub fn proc(&mut self, id: NodeId) -> Proc {
        Proc { node: id, boot: self.node(id).boot }
    }

    pub fn alive(&mut self, it: Proc) -> bool {
        let node = self.node(it.node);
        node.up && node.boot == it.boot
    }

    // ---- what is told ----

    pub fn note(&mut self, what: impl FnOnce() -> String) {
        if self.trace {
            eprintln!("{:>10.3} {}", self.now.as_secs_f64() * 1000.0, what());
        }
    }

    /// An invariant does not hold.
    pub fn broken(&mut self, what: String) {
        self.note(|| format!("BROKEN {what}"));
        let at = self.now.as_secs_f64();
        self.oracle.broken.push(format!("at {at:.3} s: {what}"));
    }

    /// The connection, for readers.
    pub fn sock(&mut self, id: SockId) -> Option<&mut crate::client::Sock> {
        self.socks.get_mut(id)
    }
}
