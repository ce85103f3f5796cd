//! Connects a node's workers with the queues in shards ([why](../../../docs/internals/feeds.md)).
//!
//! **Publishes** go to shards as Raft commands, see `appends`. For everything that comes back, a node has one *link* to
//! the leader of each shard. The link brings the shard's **filters**, and the **messages** of the sessions that are
//! connected here. `following` is the node's end of a link, and `source` the leader's. The leader's `dispatch` hands out
//! the jobs of shared queues, and its `chores` remove what has expired.

mod appender;
mod appends;
mod backlogs;
mod chores;
mod consumers;
mod disks;
mod dispatch;
mod expected;
mod following;
mod inspect;
mod journal;
mod link;
mod named;
mod owner_rights;
mod pins;
mod pressure;
mod readers;
mod replica;
mod search;
mod service;
mod source;
#[cfg(test)]
mod tests;
mod transfer;
mod usage;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{OptionFuture, join_all};
use parking_lot::Mutex;
use rookery_base::clock::{SharedClock, UnixMillis};
use rookery_base::consensus::{BoxFuture, SharedConsensus};
use rookery_base::ids::{BrokerId, GroupId, Incarnation, LogIndex, Nonce, SessionId, WorkerId};
use rookery_base::level::Level;
use rookery_base::limits::SUBACK_BARRIER;
use rookery_base::topics::{Acl, NamedQueue, ReplayFrom};
use rookery_metadata::Usage;
use rookery_net::SharedPeers;
use rookery_shard::worker_api::{
    ClusterEvent, Consumer, ConsumerOrder, FeedEvent, FeedOrder, FeedPort, Owner, QueueReport, Reader, Run, Sharding,
    SharedWorkerPort,
};
use rookery_shard::{ClaimKey, Command, QueueSize, SessionCount, SessionTerms};
use rookery_storage::retained::{AnonymousLimit, Lag};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use self::appender::Appender;
pub use self::backlogs::{BacklogEntry, BacklogHead, LastDrop, Retried, SharedBacklog};
use self::disks::{AnonymousLimits, Disks};
pub use self::disks::{DiskFill, OwnDisk};
pub use self::inspect::{MessagesCursor, MessagesPart, copy_messages, with_dates};
pub use self::link::Expected;
use self::link::Link;
pub use self::pins::{PinError, PinId, PinStep};
pub use self::pressure::BrokerQueueLimits;
use self::pressure::Pressure;
pub use self::replica::{OnApplied, Replica, Sources};
pub use self::service::add_service_to;
use crate::control::SharedMeta;
use crate::filter_table::FilterTable;

/// Reads of dropped messages at one time. The messages of further ones are not reported.
const READERS_OF_DROPPED: usize = 64;

/// Gives the rights of a user or of anonymous clients for the client ID of a session, if they are known.
pub type RightsOfOwners = Box<dyn Fn(&ClaimKey, Owner) -> Option<Acl> + Send>;

/// What [`Feeds`] ask the rest of the node.
pub trait FeedsHost: Send + Sync + 'static {
    /// What a broker's queues may hold.
    fn limits(&self, broker: BrokerId) -> BrokerQueueLimits;
    /// The named queues of all brokers, and the index of the metadata that has them.
    fn named_queues(&self) -> (LogIndex, Vec<Arc<Vec<NamedQueue>>>);
    /// The sessions of all push subscriptions, with the limits of their queues.
    fn session_terms(&self) -> Vec<(ClaimKey, SessionTerms)>;
    /// Looks up the current rights of these sessions' owners. Blocks, because it may search all users of their brokers.
    fn rights_of_owners(&self, sessions: &BTreeSet<(ClaimKey, Owner)>) -> RightsOfOwners;
    /// See [`Sharding::time`].
    fn time(&self) -> Option<UnixMillis>;
    /// The time for a message that is queued now. Until the cluster time is agreed, it is rather too late than too early.
    fn stamp(&self) -> UnixMillis;
    /// See [`Store::lag`](rookery_storage::retained::store::Store::lag).
    fn lag(&self) -> Lag;
    /// How full the disk is. The node admits sessions by the same measurement. Blocks.
    fn measure_disk(&self) -> OwnDisk;
    /// The size of the log of this node's shards.
    fn log_bytes(&self) -> u64;
    /// Changes whenever that log has begun another segment.
    fn new_segments(&self) -> watch::Receiver<()>;
    /// The bytes that each broker's retained messages, sessions and ingests take on disk.
    fn unqueued_bytes(&self) -> BTreeMap<BrokerId, u64>;
    /// See [`Store::written`](rookery_storage::retained::store::Store::written).
    fn retained_written(&self) -> watch::Receiver<u64>;
    /// See [`Store::is_disk_short`](rookery_storage::retained::store::Store::is_disk_short).
    fn is_disk_short_for_retained(&self) -> bool;
    /// See [`Store::anonymous_limits`](rookery_storage::retained::store::Store::anonymous_limits).
    fn retained_limits(&self) -> BTreeMap<BrokerId, AnonymousLimit>;
    /// Applies the limits that anonymous clients have reached on other nodes.
    fn set_retained_limits_of_peers(&self, limits: BTreeMap<BrokerId, AnonymousLimit>);
    /// Those of these sessions of a shard that have ended. `None` if no replica answers.
    fn ended(&self, shard: GroupId, sessions: Vec<SessionId>) -> BoxFuture<'_, Option<Vec<SessionId>>>;
}

/// What [`Feeds`] need.
pub struct FeedsConfig {
    /// This node and its incarnation.
    pub own: Incarnation,
    /// All shards.
    pub shards: Vec<GroupId>,
    /// The mailboxes of workers 0, 1, 2, ...
    pub workers: Vec<SharedWorkerPort>,
    /// Raft.
    pub consensus: SharedConsensus,
    /// The metadata.
    pub meta: SharedMeta,
    /// Connections to the leaders.
    pub peers: SharedPeers,
    /// The clock.
    pub clock: SharedClock,
    /// This node's replicas, for the shards that it leads itself.
    pub sources: Sources,
    /// The table through which the workers get filters.
    pub filters: FilterTable,
    /// The rest of the node.
    pub host: Box<dyn FeedsHost>,
}

impl FeedsConfig {
    fn post(&self, worker: WorkerId, event: FeedEvent) {
        if let Some(port) = self.workers.get(usize::from(worker.0)) {
            port.post(ClusterEvent::Feed(event));
        }
    }

    fn post_to_all(&self, event: &FeedEvent) {
        self.workers.iter().for_each(|port| port.post(ClusterEvent::Feed(event.clone())));
    }

    /// Changes what is known of the pressure on queues. Holds the lock while it tells the workers, so they get the last word.
    fn press(&self, pressure: &Mutex<Pressure>, change: impl FnOnce(&mut Pressure)) {
        let mut pressure = pressure.lock();
        change(&mut pressure);
        pressure.take_refusals().into_iter().for_each(|it| self.post_to_all(&FeedEvent::Refusals(it.into())));
    }

    /// While a disk is short, retained messages count in the choice of the brokers that are refused. `reported` is
    /// the state of disks that `pressure` may not know yet.
    fn weigh_unqueued(&self, pressure: &Mutex<Pressure>, reported: &[DiskFill]) {
        if reported.contains(&DiskFill::Low) || pressure.lock().is_any_disk_short() {
            let unqueued = self.host.unqueued_bytes();
            self.press(pressure, |it| it.on_unqueued(unqueued));
        }
    }

    /// Returns whether the command was committed.
    async fn propose(&self, shard: GroupId, command: &Command) -> bool {
        self.consensus.propose(shard, command.encode()).await.is_ok()
    }
}

/// The shards' queues, as the workers of one incarnation use them. Cheap to clone. No call blocks.
#[derive(Clone)]
pub struct Feeds(Arc<Inner>);

struct Inner {
    config: Arc<FeedsConfig>,
    appender: Arc<Appender>,
    links: BTreeMap<GroupId, Arc<Link>>,
    pressure: Arc<Mutex<Pressure>>,
    readers_of_dropped: Arc<Semaphore>,
    runtime: Handle,
}

impl Feeds {
    /// Nothing is sent before [`Feeds::run`], which must run on `runtime`.
    pub fn new(config: FeedsConfig, runtime: Handle) -> Self {
        let (config, pressure) = (Arc::new(config), Arc::<Mutex<Pressure>>::default());
        let link = |shard: &GroupId| (*shard, Arc::new(Link::new(*shard, config.clone(), pressure.clone())));
        let (links, appender) =
            (config.shards.iter().map(link).collect(), Appender::new(config.clone(), pressure.clone()).into());
        let readers_of_dropped = Arc::new(Semaphore::new(READERS_OF_DROPPED));
        Self(Arc::new(Inner { config, appender, links, pressure, readers_of_dropped, runtime }))
    }

    /// Runs for ever, on the threads of the shards.
    ///
    /// `known_to_all` resolves when every live node knows that this incarnation is live. Only then are filters fetched.
    /// So a SUBACK either waits for this node, or its filter was committed before this node's first read.
    pub async fn run(self, known_to_all: impl Future<Output = ()>) {
        let (Inner { config, appender, links, pressure, .. }, mut tasks) = (&*self.0, JoinSet::new());
        tasks.spawn(appender.clone().run());
        tasks.spawn(chores::run(self.clone()));
        config.shards.iter().for_each(|shard| _ = tasks.spawn(dispatch::run(config.clone(), *shard)));
        known_to_all.await;
        links.values().for_each(|link| _ = tasks.spawn(link.clone().run()));
        loop {
            let seen = config.meta.applied();
            links.values().for_each(|link| link.update_barrier());
            links.values().for_each(|link| link.follow_level());
            config.press(pressure, |it| it.on_limits(|broker| config.host.limits(broker)));
            config.meta.changed(seen).await;
        }
    }

    /// A session resumes at this node, and its earlier connections may have been at these incarnations, which have ended.
    /// Each shard learns that with this node's next publish, so it takes no late publish of theirs afterwards.
    pub fn note_ended(&self, ended: &[Incarnation]) {
        self.0.appender.note_ended(ended);
    }

    /// This node's replicas of the shards that it leads.
    fn led(&self) -> impl Iterator<Item = (GroupId, Replica)> {
        let FeedsConfig { shards, consensus, sources, .. } = &*self.0.config;
        shards
            .iter()
            .filter(|shard| consensus.status(**shard).leads)
            .filter_map(|shard| Some((*shard, sources.replica(*shard)?)))
    }

    /// This node's replica of a shard after a linearizable read, if it leads the shard.
    async fn read_as_leader(&self, shard: GroupId) -> Option<Replica> {
        let FeedsConfig { consensus, sources, .. } = &*self.0.config;
        let replica = sources.replica(shard).filter(|_| consensus.status(shard).leads)?;
        consensus.linearize(shard).await.ok()?;
        Some(replica)
    }

    /// What all queues hold in the shards that this node leads.
    pub fn queued(&self) -> QueueSize {
        let usage = self.led().map(|(_, replica)| replica.read(|state| state.queue_usage().clone()));
        usage.flatten().fold(QueueSize::default(), |all, (_, size)| all + size)
    }

    /// The sessions and queues of the wanted brokers, in each shard that this node leads.
    pub fn usage(&self, is_wanted: impl Fn(BrokerId) -> bool) -> BTreeMap<GroupId, BTreeMap<BrokerId, Usage>> {
        let of_replica = |replica: Replica| {
            let (tallies, queues) = replica.read(|state| (state.view().tallies, state.queue_usage().clone()));
            let mut all = BTreeMap::<BrokerId, Usage>::new();
            for (broker, tally) in tallies.iter().filter(|(broker, _)| is_wanted(**broker)) {
                all.entry(*broker).or_default().sessions = tally.sessions.into();
            }
            for (broker, size) in queues.iter().filter(|(broker, _)| is_wanted(**broker)) {
                let usage = all.entry(*broker).or_default();
                usage.queued_messages = size.messages;
                usage.queued_bytes = size.bytes;
            }
            all
        };
        self.led().map(|(shard, replica)| (shard, of_replica(replica))).collect()
    }

    /// What a broker's queues hold in all shards, as their leaders have last reported it.
    pub fn queued_of(&self, broker: BrokerId) -> QueueSize {
        self.0.pressure.lock().held(broker).unwrap_or_default()
    }

    /// Asks the leaders of all shards for a broker's sessions. Waits for as long as a shard has no leader.
    pub(crate) async fn count_sessions(&self, broker: BrokerId) -> SessionCount {
        let count = self.sum_sessions(broker, None).await;
        match count.largest {
            // In some shards, another identity may be the largest.
            Some((owner, held)) if held != count.total => self.sum_sessions(broker, Some(owner)).await,
            _ => count,
        }
    }

    async fn sum_sessions(&self, broker: BrokerId, largest: Option<Owner>) -> SessionCount {
        let counts = Vec::from_iter(self.0.links.values().map(|link| link.count_sessions(broker, largest)));
        SessionCount::sum(&join_all(counts).await)
    }

    /// The number of shards for which this node refuses publishes, because a disk is nearly full.
    pub fn shards_without_room(&self) -> usize {
        self.0.pressure.lock().shards_without_room()
    }

    /// Whether the disk of any node is at its reserve.
    pub fn is_any_disk_full(&self) -> bool {
        self.0.pressure.lock().is_any_disk_full()
    }

    /// How full this node's disk is.
    pub fn disk_fill(&self) -> DiskFill {
        self.0.pressure.lock().own_disk()
    }

    /// The bytes of each broker's queues, retained messages, sessions and ingests.
    pub fn stored_bytes(&self) -> BTreeMap<BrokerId, u64> {
        let unqueued = self.0.config.host.unqueued_bytes();
        self.0.pressure.lock().stored_bytes(unqueued)
    }

    /// The brokers whose anonymous queues have used up their part of this node's disk.
    pub fn anonymous_without_disk(&self) -> Vec<BrokerId> {
        self.0.pressure.lock().own_anonymous_fills().keys().copied().collect()
    }

    /// Reports the disk to all shards. Returns whether anonymous clients have reached a limit on it.
    fn set_own_disk(&self, disk: OwnDisk) -> bool {
        let Inner { config, links, pressure, .. } = &*self.0;
        let fill = disk.fill;
        // The disk of a node without replicas says nothing about the room for queues.
        let has_queues = config.shards.iter().any(|shard| config.sources.replica(*shard).is_some());
        let disk = if has_queues { disk } else { OwnDisk { spare: u64::MAX, ..disk } };
        config.weigh_unqueued(pressure, &[fill]);
        config.press(pressure, |it| it.on_own_disk(disk));
        let queued = pressure.lock().own_anonymous_fills().clone();
        let anonymous = AnonymousLimits { queued, retained: config.host.retained_limits() };
        for (shard, link) in links {
            let has_replica = config.sources.replica(*shard).is_some();
            link.set_disk_fill(Disks::of_node(fill, anonymous.clone(), has_replica, config.meta.level()));
        }
        !anonymous.is_empty()
    }

    /// A subscription to these filters is about to be proposed. Has the shard's leader announce them meanwhile, if it can.
    pub fn expect(&self, shard: GroupId, filters: Vec<(BrokerId, Arc<str>)>) -> Option<Expected> {
        let is_possible = self.0.config.meta.level() >= Level::EARLY_FILTERS && expected::fits(&filters);
        self.0.links.get(&shard).filter(|_| is_possible).map(|link| link.expect(filters))
    }

    /// Whether [`Feeds::await_filters`] would not have to wait.
    pub fn are_filters_everywhere(&self, shard: GroupId, version: u64) -> bool {
        self.0.links.get(&shard).is_some_and(|link| link.are_filters_everywhere(version))
    }

    /// Waits until all workers of all live nodes have this version of a shard's filters, or those of them that were
    /// `expected`. False at the timeout.
    pub async fn await_filters(&self, shard: GroupId, version: u64, expected: Option<Expected>) -> bool {
        let Some(link) = self.0.links.get(&shard) else { return false };
        let barrier = async {
            tokio::select! {
                biased;
                Some(true) = OptionFuture::from(expected.map(|it| it.confirm(version))) => {}
                () = link.await_filters(version) => {}
            }
        };
        tokio::time::timeout(SUBACK_BARRIER, barrier).await.is_ok()
    }
}

impl FeedPort for Feeds {
    fn append(&self, worker: WorkerId, shard: GroupId, seq: u64, runs: Vec<Run>) {
        self.0.appender.push((worker, shard), seq, runs);
    }

    fn order(&self, shard: GroupId, to: (WorkerId, Nonce), reader: Reader, order: FeedOrder) {
        if let Some(link) = self.0.links.get(&shard) {
            link.order(to, reader, order);
        }
    }

    fn consume(&self, shard: GroupId, worker: WorkerId, consumer: Consumer, mut order: ConsumerOrder) {
        // Clients name dates, and queued messages have cluster times.
        if let ConsumerOrder::Open { terms, .. } = &mut order
            && let Some(ReplayFrom::Time(since)) = &mut terms.replay
        {
            *since = self.0.config.host.lag().cluster_time_of(*since);
        }
        if let Some(link) = self.0.links.get(&shard) {
            link.consume(worker, consumer, order);
        }
    }

    fn read_dropped(&self, worker: WorkerId, of: (GroupId, BrokerId), wanted: Vec<QueueReport>) {
        self.report_dropped(worker, of, wanted);
    }
}

impl Sharding for Feeds {
    fn shards(&self) -> Vec<GroupId> {
        self.0.config.shards.clone()
    }

    fn shard_of(&self, broker: BrokerId, client: &str) -> GroupId {
        self.0.config.meta.group_of(broker, client)
    }

    fn time(&self) -> Option<UnixMillis> {
        self.0.config.host.time()
    }

    fn level(&self) -> Level {
        self.0.config.meta.level()
    }

    fn round_trip(&self, shard: GroupId) -> Duration {
        let FeedsConfig { consensus, peers, .. } = &*self.0.config;
        let distance = consensus.status(shard).leader.and_then(|leader| peers.distance(leader));
        distance.map_or(Duration::ZERO, |it| it.least)
    }
}

impl std::fmt::Debug for Feeds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Feeds").field("own", &self.0.config.own).finish_non_exhaustive()
    }
}
