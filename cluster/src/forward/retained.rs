//! Retained messages between nodes: stores the messages that peers publish, and copies missing ones from peers.
//!
//! No message is missed while a node `N` starts, for these reasons. `N` copies from a live peer `A` only after all
//! workers of `A` have confirmed the interest of this incarnation of `N`. (They all get `N`'s first snapshot of
//! interest, even an empty one.) `A` adds `N` to the [`Replicas`] before it tells its workers about `N`. A worker
//! forwards the publishes that it has collected before it confirms. So a publish at `A` was either forwarded to `N`, or
//! is in `A`'s table before `N` reads it. The first digests also contain `A`'s hybrid time, and `N` writes nothing
//! before it has that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rookery_base::blocking::{blocking_io, run_blocking};
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::{BrokerId, Incarnation, IncarnationNumber, LogIndex, NodeId};
use rookery_base::limits;
use rookery_net::Purpose;
use rookery_proto::forward as proto;
use rookery_shard::worker_api::{ClusterEvent, ForwardedBatch, Replicas, Run};
use rookery_storage::retained::store::{Durable, Meeting, PeerTime, Store, Write};
use rookery_storage::retained::{
    Ask, BUCKETS, CLOCK_NOISE, Comparison, Copied, Digests, Estimate, Lag, Members, Next, Pages, Part, Range,
    Replication, Source, Time,
};
use tokio::sync::{Notify, watch};
use tonic::{Request, Status};

use super::clocks::PeerClocks;
use super::driver::{ANSWER_TIMEOUT, Inner};
use super::wire;

/// Brokers in one answer with digests. Each takes half a KiB.
const BROKERS_AT_ONCE: usize = 256;
/// Time limit for an answer with records: 1 MiB over a distant link that loses packets.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(60);

/// Sent as the version of a copy that has none.
const STAGED: u64 = u64::MAX;

/// Pause between comparisons with a peer that does not have all messages on disk yet.
const COMPARE_SOON: Duration = Duration::from_secs(2);
/// How often this node looks whether its wall clock was set.
const CLOCK_EVERY: Duration = Duration::from_secs(1);

/// This node's store and the state of its replication.
pub(super) struct Retained {
    store: Store,
    replication: Mutex<Replication>,
    replicas: RwLock<Arc<Replicas>>,
    /// Notified when this node has all retained messages.
    news: Notify,
    /// Notified when this node must compare its table with all peers again.
    again: Notify,
    clocks: Mutex<PeerClocks>,
    /// The estimates of peers that had not agreed on the cluster time when they answered.
    estimates: Mutex<BTreeMap<NodeId, Estimate>>,
    /// Whether the cluster time is agreed, or is at least the estimate of every live node.
    has_time: watch::Sender<bool>,
    /// The live peers that have all messages on disk.
    stored_at: Mutex<BTreeSet<Incarnation>>,
}

impl Retained {
    pub(super) fn new(store: Store, own: NodeId) -> Self {
        let replication = Mutex::new(Replication::new(own));
        Self {
            store,
            replication,
            replicas: RwLock::default(),
            news: Notify::new(),
            again: Notify::new(),
            clocks: Mutex::default(),
            estimates: Mutex::default(),
            has_time: watch::Sender::new(false),
            stored_at: Mutex::default(),
        }
    }

    /// Handles a peer's clocks and state.
    fn meet(&self, peer: Incarnation, reply: &proto::RetainedDigestsReply, now: Moment) -> Meeting {
        // Locked for all steps: this node must not count as complete after it has deleted its messages.
        let mut replication = self.replication.lock();
        let theirs = peer_time(reply);
        let meeting = self.store.meet(&theirs);
        if meeting == Meeting::Afresh {
            replication.begin_afresh(now);
        }
        if !theirs.agreed {
            // A node of 0.2.0 sends no earliest time.
            let earliest = (reply.earliest != 0).then_some(UnixMillis(reply.earliest)).or(theirs.complete_at);
            self.estimates.lock().insert(peer.node, Estimate { now: theirs.now, earliest });
        }
        if reply.stored {
            self.stored_at.lock().insert(peer);
        } else {
            self.stored_at.lock().remove(&peer);
        }
        replication.on_followed(peer.node);
        meeting
    }

    /// Agrees on the cluster time when enough peers have answered. True once, at that moment.
    fn falls_in_step(&self) -> bool {
        let mut replication = self.replication.lock();
        let falls_in_step = replication.falls_in_step();
        if falls_in_step {
            let estimates: Vec<Estimate> = self.estimates.lock().values().copied().collect();
            self.store.agree_on_time(&estimates, replication.counted());
        }
        if replication.has_heard_all() || self.store.shared_time().is_some() {
            self.has_time.send_replace(true);
        }
        falls_in_step
    }

    /// Waits until messages can be stamped with a time that does not make them expire early.
    pub(super) async fn until_time_is_known(&self) {
        // The sender lives as long as `self`.
        let _ = self.has_time.subscribe().wait_for(|has_time| *has_time).await;
    }

    pub(super) fn replicas(&self) -> Arc<Replicas> {
        Arc::clone(&self.replicas.read())
    }

    fn others_changed(&self, change: impl FnOnce(&mut Replication)) {
        let mut replication = self.replication.lock();
        change(&mut replication);
        let replicas = Replicas { peers: replication.peers().to_vec(), needed: replication.needed() };
        *self.replicas.write() = Arc::new(replicas);
    }

    /// Stores the retained messages of a peer's batch. `post` passes the batch to the workers.
    pub(super) fn take(&self, batch: &Arc<ForwardedBatch>, post: impl FnOnce()) {
        let writes: Vec<Write> = batch.runs.iter().flat_map(|run| writes(run, batch.origin.node)).collect();
        let durable = batch.runs.iter().flat_map(|run| &run.retained).any(|retained| retained.durable);
        let done = Arc::clone(batch);
        let done = move || done.receipt.done();
        if durable || self.store.is_backlogged() {
            let tell: Durable = Box::new(done);
            self.store.take(&writes, Source::Published, Some(tell), post);
        } else {
            self.store.take(&writes, Source::Published, None, post);
            done();
        }
    }
}

pub(super) fn writes(run: &Run, node: NodeId) -> impl Iterator<Item = Write> {
    let broker = run.broker;
    run.records(node).map(move |(topic, record)| Write { broker, topic, record })
}

impl Inner {
    pub(super) fn set_members(&self, members: Members) {
        let Some(retained) = &self.retained else { return };
        retained.others_changed(|replication| replication.on_members(members));
        self.check_retained();
    }

    pub(super) fn retained_live(&self, live: &BTreeMap<NodeId, IncarnationNumber>) {
        let Some(retained) = &self.retained else { return };
        retained.others_changed(|replication| replication.on_live(&live.keys().copied().collect()));
        retained.clocks.lock().retain(|peer| live.contains_key(&peer));
        retained.stored_at.lock().retain(|peer| live.get(&peer.node) == Some(&peer.number));
        self.check_retained();
    }

    pub(super) fn with_all_retained(&self) -> BTreeSet<Incarnation> {
        let Some(retained) = &self.retained else { return BTreeSet::new() };
        let own = retained.store.has_all_on_disk().then_some(self.own);
        retained.stored_at.lock().iter().copied().chain(own).collect()
    }

    /// Handles a peer's wall clock, as a call or an answer has it.
    fn hear_clock(&self, peer: NodeId, wall: u64) {
        let Some(retained) = &self.retained else { return };
        if wall != 0 {
            retained.clocks.lock().hear(peer, UnixMillis(wall), self.clock.wall(), self.clock.now());
        }
    }

    fn follow_clocks(&self) {
        let Some(retained) = &self.retained else { return };
        let members = retained.replication.lock().counted();
        let clocks = retained.clocks.lock();
        let walls: Vec<UnixMillis> = clocks.walls(self.clock.now()).map(|(_, wall)| wall).collect();
        if 2 * (walls.len() + 1) > members {
            retained.store.follow_clocks(&walls);
        }
        retained.store.record_lag();
    }

    pub(super) fn wrong_clocks(&self) -> Vec<(NodeId, i64)> {
        let Some(Retained { store, clocks, .. }) = &self.retained else { return Vec::new() };
        let Some(date) = store.shared_time().map(|now| store.lag().date_of(now)) else { return Vec::new() };
        let clocks = clocks.lock();
        let walls = clocks.walls(self.clock.now()).chain([(self.own.node, self.clock.wall())]);
        let ahead = walls.map(|(node, wall)| (node, Lag::between(date, wall)));
        ahead.filter(|(_, by)| by.distance(Lag(0)) > limits::CLOCKS_APART).map(|(node, by)| (node, by.0)).collect()
    }

    /// Tells the workers when this node may accept retained publishes, and when it has all retained messages. Each is
    /// told once.
    fn check_retained(&self) {
        let Some(retained) = &self.retained else { return };
        let falls_in_step = retained.falls_in_step();
        self.follow_clocks();
        if falls_in_step {
            self.ports.iter().for_each(|port| port.post(ClusterEvent::RetainedInStep));
        }
        if retained.replication.lock().again(self.clock.now(), retained.store.latest()) {
            retained.again.notify_waiters();
        }
        if !retained.replication.lock().completes(retained.store.sound()) {
            return;
        }
        retained.store.caught_up();
        self.ports.iter().for_each(|port| port.post(ClusterEvent::RetainedComplete));
        retained.news.notify_one();
    }

    async fn until_heard_by(&self, peer: Incarnation) {
        loop {
            let news = self.acknowledged.notified();
            tokio::pin!(news);
            news.as_mut().enable();
            if self.interest.lock().heard_by(peer) {
                return;
            }
            news.await;
        }
    }
}

/// Copies from a peer what this node lacks, at once and then regularly, until the task is aborted.
pub(super) async fn run(inner: Arc<Inner>, peer: Incarnation) {
    let Some(retained) = &inner.retained else { return };
    inner.until_heard_by(peer).await;
    let mut failures = 0;
    loop {
        let again = retained.again.notified();
        tokio::pin!(again);
        again.as_mut().enable();
        let began = inner.clock.now();
        match copy(&inner, retained, peer).await {
            Ok((copied, pause)) => {
                retained.replication.lock().on_copied(peer.node, began, copied);
                inner.check_retained();
                failures = 0;
                let _ = tokio::time::timeout(pause, again).await;
            }
            Err(why) => {
                tracing::debug!(%peer, error = %why, "could not compare retained messages");
                tokio::time::sleep(inner.backoff().fail(&mut failures)).await;
            }
        }
    }
}

/// Compares once. Also returns the pause until the next comparison.
async fn copy(inner: &Inner, retained: &Retained, peer: Incarnation) -> Result<(Copied, Duration), Status> {
    let mut pause = limits::RETAINED_COMPARE_EVERY;
    let store = &retained.store;
    let mut client = inner.client(peer.node, Purpose::Control)?;
    let hello = Some(wire::hello(inner.own, peer));
    let (mut comparison, mut ask) = Comparison::begin();
    loop {
        let next = match ask {
            Ask::Digests(after) => {
                let after = after.map(wire::broker_name);
                let request = proto::RetainedDigestsRequest { hello, after, wall: inner.clock.wall().0 };
                let reply = within(ANSWER_TIMEOUT, client.retained_digests(request)).await?;
                inner.hear_clock(peer.node, reply.wall);
                let meeting = retained.meet(peer, &reply, inner.clock.now());
                // A node of 0.2.0 sets neither `agreed` nor `stored`.
                if reply.behind || reply.agreed && reply.sound && !reply.stored {
                    pause = COMPARE_SOON;
                }
                inner.check_retained();
                match meeting {
                    Meeting::Copy => {}
                    Meeting::Later => return Err(Status::unavailable("the peer has not caught up yet")),
                    Meeting::Afresh => {
                        tracing::warn!("this node was offline for a long time; it copies all retained messages again");
                        retained.again.notify_waiters();
                        return Err(Status::unavailable("all retained messages are copied again"));
                    }
                }
                let next = on_digests(store, &mut comparison, &reply);
                next.ok_or_else(|| Status::invalid_argument("the digests are malformed"))?
            }
            Ask::Ranges(broker, ranges) => {
                let ranges = ranges.into_iter().map(|(Range { from, to }, sum)| proto::RetainedRange { from, to, sum });
                let name = Some(wire::broker_name(broker));
                let request = proto::RetainedRangesRequest { hello, broker: name, ranges: ranges.collect() };
                let reply = within(RECORDS_TIMEOUT, client.retained_ranges(request)).await?;
                let next = run_blocking(|| on_ranges(store, &mut comparison, broker, reply));
                next.ok_or_else(|| Status::invalid_argument("the ranges are malformed or outdated"))?
            }
        };
        if store.is_backlogged() {
            store.flush().await?;
        }
        match next {
            Next::Ask(next) => ask = next,
            Next::Done(copied) => return Ok((copied, pause)),
        }
    }
}

pub(super) fn on_digests(
    store: &Store,
    comparison: &mut Comparison,
    reply: &proto::RetainedDigestsReply,
) -> Option<Next> {
    let theirs: Vec<_> = reply.brokers.iter().map(digests_of).collect::<Option<_>>()?;
    // A copy of another version counts as equal, so nothing is taken from it.
    let mut skipped = BTreeMap::new();
    for ((broker, digests), sent) in theirs.iter().zip(&reply.brokers) {
        if sent.version == STAGED || !store.meet_version(*broker, LogIndex(sent.version)) {
            skipped.insert(*broker, *digests);
        }
    }
    let ours = |broker| skipped.get(&broker).copied().unwrap_or_else(|| store.digests_of(broker));
    Some(comparison.on_digests(&theirs, reply.more, reply.sound, ours))
}

pub(super) fn on_ranges(
    store: &Store,
    comparison: &mut Comparison,
    broker: BrokerId,
    reply: proto::RetainedRangesReply,
) -> Option<Next> {
    let records = reply.records.into_iter().map(|it| wire::parse_record(broker, it)).map(|it| (it.topic, it.record));
    let effect = store.copy_version(broker, LogIndex(reply.version), records).ok()?;
    let part = |proto::RetainedPart { from, sum }| Part { from, sum };
    let answers = Vec::from_iter(reply.answers.into_iter().map(|it| it.parts.into_iter().map(part).collect()));
    comparison.on_ranges(effect, reply.sound, &answers, |range| store.sum(broker, range))
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(limit, call).await {
        Ok(reply) => reply.map(tonic::Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("no response")),
    }
}

pub(super) fn peer_time(reply: &proto::RetainedDigestsReply) -> PeerTime {
    let complete_at = (reply.complete_at != 0).then_some(UnixMillis(reply.complete_at));
    let complete = !reply.behind;
    PeerTime {
        latest: Time(reply.latest),
        now: UnixMillis(reply.now),
        agreed: reply.agreed || complete,
        complete_at,
        complete,
    }
}

fn digests_of(broker: &proto::BrokerDigests) -> Option<(BrokerId, Digests)> {
    let digests: [u64; BUCKETS] = broker.sums.as_slice().try_into().ok()?;
    Some((wire::parse_broker(broker.broker.as_ref()?), digests))
}

/// Lets messages expire and removes tombstones. Also records regularly that this node has all messages.
pub(super) async fn tick(inner: Arc<Inner>) {
    let Some(retained) = &inner.retained else { return };
    retained.news.notified().await;
    loop {
        let confirmed = retained.replication.lock().confirmed(inner.clock.now());
        run_blocking(|| retained.store.tick(confirmed));
        tokio::time::sleep(limits::RETAINED_COMPARE_EVERY).await;
        retained.store.caught_up();
    }
}

/// Follows the wall clocks. When this node's clock is set, its peers learn that at once.
pub(super) async fn watch_clock(inner: Arc<Inner>) {
    let Some(retained) = &inner.retained else { return };
    let setting = || Lag::between(UnixMillis(inner.clock.now().0.as_millis() as u64), inner.clock.wall());
    let mut last = setting();
    loop {
        let now = inner.clock.now();
        tokio::time::sleep(now.next(CLOCK_EVERY).lazily().since(now)).await;
        let current = setting();
        if current.distance(last) > CLOCK_NOISE {
            retained.again.notify_waiters();
        }
        last = current;
        inner.follow_clocks();
    }
}

/// Answers a peer's request for digests.
pub(super) fn digests(
    inner: &Inner,
    request: &Request<proto::RetainedDigestsRequest>,
) -> Result<proto::RetainedDigestsReply, Status> {
    let asked = request.get_ref();
    let (peer, retained) = admitted(inner, request, asked.hello.as_ref())?;
    inner.hear_clock(peer, asked.wall);
    let store = &retained.store;
    // In this order, a complete node never sends its estimate.
    let behind = !store.complete();
    let agreed = store.shared_time();
    let estimate = store.estimate();
    let found = store.digests(asked.after.as_ref().map(wire::parse_broker), BROKERS_AT_ONCE);
    let more = found.len() == BROKERS_AT_ONCE;
    let brokers = found.into_iter().map(|(broker, digests)| proto::BrokerDigests {
        broker: Some(wire::broker_name(broker)),
        sums: digests.to_vec(),
        version: store.version(broker).map_or(STAGED, |version| version.0),
    });
    Ok(proto::RetainedDigestsReply {
        brokers: brokers.collect(),
        more,
        sound: store.sound(),
        latest: store.latest().0,
        wall: inner.clock.wall().0,
        behind,
        now: agreed.unwrap_or(estimate.now).0,
        agreed: agreed.is_some(),
        earliest: estimate.earliest.unwrap_or_default().0,
        stored: store.has_all_on_disk(),
        complete_at: store.complete_at().unwrap_or_default().0,
        ranges: true,
    })
}

/// Answers a peer's request for ranges.
pub(super) async fn ranges(
    inner: &Inner,
    request: Request<proto::RetainedRangesRequest>,
) -> Result<proto::RetainedRangesReply, Status> {
    let (_, Retained { store, .. }) = admitted(inner, &request, request.get_ref().hello.as_ref())?;
    let proto::RetainedRangesRequest { broker, ranges, .. } = request.into_inner();
    let (broker, reader) = (named(broker)?, store.clone());
    let ranges = Vec::from_iter(ranges.into_iter().map(|it| (Range { from: it.from, to: it.to }, it.sum)));
    let before = store.version(broker);
    let (found, answers) = blocking_io(move || reader.answer(broker, &ranges, Pages::ANSWER)).await?;
    let unchanged = store.version(broker).filter(|version| Some(*version) == before);
    let LogIndex(version) = unchanged.ok_or_else(|| Status::unavailable("the broker is moving"))?;
    let part = |Part { from, sum }| proto::RetainedPart { from, sum };
    let answers = answers.into_iter().map(|it| proto::RetainedParts { parts: it.into_iter().map(part).collect() });
    let records = found.into_iter().map(|(topic, record)| wire::record(topic, record)).collect();
    Ok(proto::RetainedRangesReply { answers: answers.collect(), records, sound: store.sound(), version })
}

fn named(broker: Option<proto::BrokerName>) -> Result<BrokerId, Status> {
    broker.as_ref().map(wire::parse_broker).ok_or_else(|| Status::invalid_argument("the broker is missing"))
}

/// Checks a call, and returns the caller.
fn admitted<'a, T>(
    inner: &'a Inner,
    request: &Request<T>,
    hello: Option<&proto::Hello>,
) -> Result<(NodeId, &'a Retained), Status> {
    let hello = hello.ok_or_else(|| Status::invalid_argument("the hello is missing"))?;
    let peer = inner.admit(request.extensions(), hello, |origin| origin.node)?;
    let retained = inner.retained.as_ref();
    Ok((peer, retained.ok_or_else(|| Status::unimplemented("this node stores no retained messages"))?))
}
