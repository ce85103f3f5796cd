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
use rookery_base::ids::{BrokerId, Incarnation, IncarnationNumber, NodeId};
use rookery_base::limits;
use rookery_net::Purpose;
use rookery_proto::forward as proto;
use rookery_shard::worker_api::{ClusterEvent, ForwardedBatch, Replicas, Run};
use rookery_storage::retained::store::{Durable, Meeting, PeerTime, Store, Write};
use rookery_storage::retained::{
    Ask, BUCKETS, Comparison, Copied, Digests, Next, Pages, Part, Range, Replication, Source, Time,
};
use tokio::sync::{Notify, oneshot};
use tonic::{Request, Status};

use super::driver::{ANSWER_TIMEOUT, Inner};
use super::wire;

/// Brokers in one answer with digests. Each takes half a KiB.
const BROKERS_AT_ONCE: usize = 256;
/// Time limit for an answer with records: 1 MiB over a distant link that loses packets.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(60);
/// Limits of one answer with records. A step is a topic that is checked, or a part of a range.
const ANSWER: Pages = Pages { messages: 4096, bytes: limits::RETAINED_CHUNK_BYTES, steps: 16_384 };

/// This node's store and the state of its replication.
pub(super) struct Retained {
    store: Store,
    replication: Mutex<Replication>,
    replicas: RwLock<Arc<Replicas>>,
    /// Notified when this node has all retained messages.
    news: Notify,
    /// Notified when this node must compare its table with all peers again.
    again: Notify,
    /// Live peers whose wall clock differs from this node's by more than `limits::CLOCKS_APART`.
    clocks_apart: Mutex<BTreeSet<NodeId>>,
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
            clocks_apart: Mutex::default(),
        }
    }

    /// Handles a peer's wall clock.
    fn hear_clock(&self, peer: NodeId, theirs: UnixMillis, ours: UnixMillis) {
        let mut apart = self.clocks_apart.lock();
        let difference = Duration::from_millis(ours.0.abs_diff(theirs.0));
        if difference <= limits::CLOCKS_APART {
            apart.remove(&peer);
        } else if apart.insert(peer) {
            let ahead = ours > theirs;
            tracing::warn!(%peer, ?difference, ahead, "the clocks of this node and a peer differ, so the two nodes disagree about which tokens have expired; set the clocks");
        }
    }

    /// Handles a peer's clocks and state.
    fn meet(&self, peer: NodeId, theirs: &PeerTime, now: Moment) -> Meeting {
        // Locked for both steps: this node must not count as complete after it has deleted its messages.
        let mut replication = self.replication.lock();
        let meeting = self.store.meet(theirs);
        if meeting == Meeting::Afresh {
            replication.begin_afresh(now);
        }
        replication.on_followed(peer);
        meeting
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
    pub(super) fn set_members(&self, members: BTreeSet<NodeId>) {
        let Some(retained) = &self.retained else { return };
        retained.others_changed(|replication| replication.on_members(members));
        self.check_retained();
    }

    pub(super) fn retained_live(&self, live: &BTreeMap<NodeId, IncarnationNumber>) {
        let Some(retained) = &self.retained else { return };
        retained.others_changed(|replication| replication.on_live(&live.keys().copied().collect()));
        retained.clocks_apart.lock().retain(|peer| live.contains_key(peer));
        self.check_retained();
    }

    /// Tells the workers when this node may accept retained publishes, and when it has all retained messages. Each is
    /// told once.
    fn check_retained(&self) {
        let Some(retained) = &self.retained else { return };
        if retained.replication.lock().falls_in_step() {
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
            Ok(copied) => {
                retained.replication.lock().on_copied(peer.node, began, copied);
                inner.check_retained();
                failures = 0;
                let _ = tokio::time::timeout(limits::RETAINED_COMPARE_EVERY, again).await;
            }
            Err(why) => {
                tracing::debug!(%peer, error = %why, "could not compare retained messages");
                tokio::time::sleep(inner.backoff().fail(&mut failures)).await;
            }
        }
    }
}

async fn copy(inner: &Inner, retained: &Retained, peer: Incarnation) -> Result<Copied, Status> {
    let store = &retained.store;
    let mut client = inner.client(peer.node, Purpose::Control)?;
    let hello = Some(wire::hello(inner.own, peer));
    let (mut comparison, mut ask) = Comparison::begin();
    loop {
        let next = match ask {
            Ask::Digests(after) => {
                let request = proto::RetainedDigestsRequest { hello, after: after.map(wire::broker_name) };
                let reply = within(ANSWER_TIMEOUT, client.retained_digests(request)).await?;
                let theirs = peer_time(&reply);
                retained.hear_clock(peer.node, UnixMillis(reply.wall), inner.clock.wall());
                let meeting = retained.meet(peer.node, &theirs, inner.clock.now());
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
                let theirs: Option<Vec<_>> = reply.brokers.iter().map(digests_of).collect();
                let theirs = theirs.ok_or_else(|| Status::invalid_argument("the digests are malformed"))?;
                comparison.on_digests(&theirs, reply.more, reply.sound, |broker| store.digests_of(broker))
            }
            Ask::Ranges(broker, ranges) => {
                let ranges = ranges.into_iter().map(|(Range { from, to }, sum)| proto::RetainedRange { from, to, sum });
                let name = Some(wire::broker_name(broker));
                let request = proto::RetainedRangesRequest { hello, broker: name, ranges: ranges.collect() };
                let reply = within(RECORDS_TIMEOUT, client.retained_ranges(request)).await?;
                let next = run_blocking(|| on_ranges(store, &mut comparison, broker, reply));
                next.ok_or_else(|| Status::invalid_argument("the ranges are malformed"))?
            }
        };
        if store.is_backlogged() {
            let (done, written) = oneshot::channel();
            store.when_written(move || _ = done.send(()));
            written.await.map_err(|_| Status::unavailable("the store is closed"))?;
        }
        match next {
            Next::Ask(next) => ask = next,
            Next::Done(copied) => return Ok(copied),
        }
    }
}

pub(super) fn on_ranges(
    store: &Store,
    comparison: &mut Comparison,
    broker: BrokerId,
    reply: proto::RetainedRangesReply,
) -> Option<Next> {
    let writes = Vec::from_iter(reply.records.into_iter().map(|it| wire::parse_record(broker, it)));
    let part = |proto::RetainedPart { from, sum }| Part { from, sum };
    let answers = Vec::from_iter(reply.answers.into_iter().map(|it| it.parts.into_iter().map(part).collect()));
    comparison.on_ranges(store.copy(&writes), reply.sound, &answers, |range| store.sum(broker, range))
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
    PeerTime { latest: Time(reply.latest), now: UnixMillis(reply.now), complete_at, complete: !reply.behind }
}

pub(super) fn digests_of(broker: &proto::BrokerDigests) -> Option<(BrokerId, Digests)> {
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

/// Answers a peer's request for digests.
pub(super) fn digests(
    inner: &Inner,
    request: &Request<proto::RetainedDigestsRequest>,
) -> Result<proto::RetainedDigestsReply, Status> {
    let asked = request.get_ref();
    let store = admitted(inner, request, asked.hello.as_ref())?;
    let found = store.digests(asked.after.as_ref().map(wire::parse_broker), BROKERS_AT_ONCE);
    let more = found.len() == BROKERS_AT_ONCE;
    let brokers = found.into_iter().map(|(broker, digests)| proto::BrokerDigests {
        broker: Some(wire::broker_name(broker)),
        sums: digests.to_vec(),
    });
    Ok(proto::RetainedDigestsReply {
        brokers: brokers.collect(),
        more,
        sound: store.sound(),
        latest: store.latest().0,
        wall: inner.clock.wall().0,
        behind: !store.complete(),
        now: store.cluster_time().0,
        complete_at: store.complete_at().unwrap_or_default().0,
        ranges: true,
    })
}

/// Answers a peer's request for ranges.
pub(super) async fn ranges(
    inner: &Inner,
    request: Request<proto::RetainedRangesRequest>,
) -> Result<proto::RetainedRangesReply, Status> {
    let store = admitted(inner, &request, request.get_ref().hello.as_ref())?;
    let proto::RetainedRangesRequest { broker, ranges, .. } = request.into_inner();
    let (broker, reader) = (named(broker)?, store.clone());
    let ranges = Vec::from_iter(ranges.into_iter().map(|it| (Range { from: it.from, to: it.to }, it.sum)));
    let (found, answers) = blocking_io(move || reader.answer(broker, &ranges, ANSWER)).await?;
    let part = |Part { from, sum }| proto::RetainedPart { from, sum };
    let answers = answers.into_iter().map(|it| proto::RetainedParts { parts: it.into_iter().map(part).collect() });
    let records = found.into_iter().map(|(topic, record)| wire::record(topic, record)).collect();
    Ok(proto::RetainedRangesReply { answers: answers.collect(), records, sound: store.sound() })
}

fn named(broker: Option<proto::BrokerName>) -> Result<BrokerId, Status> {
    broker.as_ref().map(wire::parse_broker).ok_or_else(|| Status::invalid_argument("the broker is missing"))
}

fn admitted<'a, T>(inner: &'a Inner, request: &Request<T>, hello: Option<&proto::Hello>) -> Result<&'a Store, Status> {
    let hello = hello.ok_or_else(|| Status::invalid_argument("the hello is missing"))?;
    inner.admit(request.extensions(), hello, |_| ())?;
    inner
        .retained
        .as_ref()
        .map(|r| &r.store)
        .ok_or_else(|| Status::unimplemented("this node stores no retained messages"))
}
