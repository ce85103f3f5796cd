//! Driver of the streams of proposals from this node to the shards (R13). Each stream has a task, and one more task
//! flushes all of them. [`Stream`] decides what is sent, and when.

mod flusher;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::consensus::{BoxFuture, ProposeError, SharedConsensus};
use rookery_base::ids::{BrokerId, Epoch, GroupId, Incarnation, NodeId, Sequence};
use rookery_base::limits::PROPOSAL_QUEUE;
use rookery_shard::{ClaimKey, Proposal, Round, ShardLimits, Ticket};
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tracing::error;

use self::flusher::Flusher;
use super::protocol::stream::{Answer, Batch, Next, Stream, Urgency, Wake};
use super::{BOUNDS, LocalShards, sleep};
use crate::control::{SharedControl, SharedMeta};

/// Proposals of one stream that may be in flight. The others wait in its queue.
const WINDOW: usize = 1024;
/// Proposals that may wait in the queue of one stream. More are refused.
const MAX_QUEUED: usize = BOUNDS.pending + BOUNDS.releasing;
const _: () = assert!(WINDOW * 2 < PROPOSAL_QUEUE);
/// How often a busy stream looks up the round trip to the farthest node.
const ROUND_TRIP_EVERY: Duration = Duration::from_secs(1);

/// Called once with the answer to a proposal, unless the node stops before. Must not block.
pub(super) type Waiter = Box<dyn FnOnce(Answer) + Send>;

/// The streams of this node.
pub(super) struct Streams {
    context: Context,
    runtime: Handle,
    by_group: Mutex<BTreeMap<GroupId, Arc<ShardStream>>>,
    tasks: Mutex<JoinSet<()>>,
}

/// What the task of a stream needs.
#[derive(Clone)]
struct Context {
    node: NodeId,
    clock: SharedClock,
    consensus: SharedConsensus,
    meta: SharedMeta,
    control: SharedControl,
    shards: LocalShards,
    flusher: Arc<Flusher>,
    /// The clients that have a [permit](super::permits).
    permitted: Arc<Mutex<BTreeSet<ClaimKey>>>,
}

impl Context {
    fn longest_round_trip(&self) -> Duration {
        let others = self.meta.live().into_iter().filter(|it| it.node != self.node);
        others.map(|it| self.control.distance(it.node).least).max().unwrap_or_default()
    }

    fn limits(&self, key: &ClaimKey) -> Option<ShardLimits> {
        match self.meta.session_limits(key.broker) {
            Some(limits) if self.permitted.lock().contains(key) => Some(limits.counted()),
            Some(limits) => Some(limits.uncounted()),
            None => self.meta.shard_limits(key.broker),
        }
    }
}

/// The stream to one shard. Only its task proposes, which keeps the order.
struct ShardStream {
    group: GroupId,
    context: Context,
    state: Mutex<Stream<Waiter>>,
    /// Wakes the task.
    changed: Notify,
}

/// A proposal that somebody waits for. It is given up when this is dropped.
pub(super) struct PendingProposal {
    stream: Arc<ShardStream>,
    ticket: Ticket,
    answer: oneshot::Receiver<Answer>,
}

impl Streams {
    /// No streams yet. Their tasks will run on `runtime`.
    pub(super) fn new(
        node: NodeId,
        clock: SharedClock,
        consensus: SharedConsensus,
        meta: SharedMeta,
        control: SharedControl,
        shards: LocalShards,
        runtime: Handle,
    ) -> Self {
        let (flusher, mut tasks) = (Arc::<Flusher>::default(), JoinSet::new());
        tasks.spawn_on(flusher.clone().run(clock.clone()), &runtime);
        let context = Context { node, clock, consensus, meta, control, shards, flusher, permitted: Arc::default() };
        Self { context, runtime, by_group: Mutex::default(), tasks: Mutex::new(tasks) }
    }

    /// Queues an urgent proposal of `incarnation`.
    pub(super) fn propose(
        &self,
        incarnation: Incarnation,
        group: GroupId,
        proposal: Proposal,
    ) -> Result<PendingProposal, ProposeError> {
        let (sender, answer) = oneshot::channel();
        let waiter = Box::new(move |answer| drop(sender.send(answer)));
        let stream = self.stream(group, incarnation);
        let ticket = stream.push(incarnation, proposal, Urgency::Now, waiter)?;
        Ok(PendingProposal { stream, ticket, answer })
    }

    /// Queues a proposal of `incarnation`.
    ///
    /// # Errors
    /// The proposal was not queued, and `waiter` is not called.
    pub(super) fn push(
        &self,
        incarnation: Incarnation,
        group: GroupId,
        proposal: Proposal,
        urgency: Urgency,
        waiter: Waiter,
    ) -> Result<Ticket, ProposeError> {
        // The broker has moved away. In another cell, the number of this incarnation means a different one.
        if group.cell() != self.context.meta.cell() {
            return Err(ProposeError::Unavailable);
        }
        self.stream(group, incarnation).push(incarnation, proposal, urgency, waiter)
    }

    /// Gives a proposal up. Its waiter is not called, unless that happens at this moment. True if the proposal was sent
    /// already, and may take effect.
    pub(super) fn give_up(&self, group: GroupId, ticket: Ticket) -> bool {
        self.existing(group).is_some_and(|stream| stream.state.lock().give_up(ticket))
    }

    /// The last epoch that this node has applied, or has seen in an outcome.
    pub(super) fn known_epoch(&self, group: GroupId) -> Epoch {
        let heard = self.existing(group).map_or(Epoch(0), |stream| stream.state.lock().heard());
        heard.max(self.context.shards.epoch(group))
    }

    pub(super) fn longest_round_trip(&self) -> Duration {
        self.context.longest_round_trip()
    }

    /// A count has found room for the next proposal of this client.
    pub(super) fn permit(&self, key: ClaimKey) {
        self.context.permitted.lock().insert(key);
    }

    pub(super) fn end_permits(&self, broker: BrokerId) {
        self.context.permitted.lock().retain(|key| key.broker != broker);
    }

    /// Makes everything in the queue of a stream urgent.
    pub(super) fn expedite(&self, group: GroupId) {
        if let Some(stream) = self.existing(group) {
            let wake = stream.state.lock().expedite();
            stream.wake(wake);
        }
    }

    /// Stops all tasks, as a crash would. No waiter is called any more.
    pub(super) fn stop(&self) {
        self.tasks.lock().abort_all();
        for stream in self.by_group.lock().values() {
            let waiters = stream.state.lock().give_up_all();
            drop(waiters);
        }
    }

    fn existing(&self, group: GroupId) -> Option<Arc<ShardStream>> {
        self.by_group.lock().get(&group).cloned()
    }

    fn stream(&self, group: GroupId, incarnation: Incarnation) -> Arc<ShardStream> {
        let mut streams = self.by_group.lock();
        let stream = streams.entry(group).or_insert_with(|| {
            let state = Mutex::new(Stream::new(incarnation, WINDOW, MAX_QUEUED));
            let stream = Arc::new(ShardStream { group, context: self.context.clone(), state, changed: Notify::new() });
            self.tasks.lock().spawn_on(stream.clone().run(), &self.runtime);
            stream
        });
        stream.clone()
    }
}

impl PendingProposal {
    /// Waits for the outcome, however long that takes. `Unknown` if the incarnation that proposed has ended.
    pub(super) async fn outcome(&mut self) -> Answer {
        (&mut self.answer).await.unwrap_or(Err(ProposeError::Unknown))
    }
}

impl Drop for PendingProposal {
    fn drop(&mut self) {
        self.stream.state.lock().give_up(self.ticket);
    }
}

/// A batch after it was proposed.
struct Ended {
    round: Round,
    sent: Moment,
    numbers: Vec<Sequence>,
    outcomes: Result<Vec<Bytes>, ProposeError>,
}

type InFlight = FuturesUnordered<BoxFuture<'static, Ended>>;

impl ShardStream {
    fn push(
        self: &Arc<Self>,
        incarnation: Incarnation,
        mut proposal: Proposal,
        urgency: Urgency,
        waiter: Waiter,
    ) -> Result<Ticket, ProposeError> {
        let Context { clock, shards, .. } = &self.context;
        // Only claims need the epoch.
        let applied = if proposal.heard_mut().is_some() { shards.epoch(self.group) } else { Epoch(0) };
        let now = clock.now();
        let mut state = self.state.lock();
        let earlier = state.begin_incarnation(incarnation)?;
        let pushed = state.push(now, applied, proposal, urgency, waiter);
        drop(state);
        earlier.into_iter().for_each(|waiter| waiter(Err(ProposeError::Unknown)));
        let (ticket, wake) = pushed?;
        self.wake(wake);
        Ok(ticket)
    }

    fn wake(self: &Arc<Self>, wake: Wake) {
        match wake {
            Wake::No => {}
            Wake::AtFlush => self.context.flusher.add(self.clone()),
            Wake::Now => self.changed.notify_one(),
        }
    }

    /// Runs for ever.
    async fn run(self: Arc<Self>) {
        let (mut in_flight, mut round) = (InFlight::new(), Round::default());
        let mut round_trip_due = self.context.clock.now();
        loop {
            let now = self.context.clock.now();
            let next = self.state.lock().next(now, |key| self.context.limits(key));
            let pause = match next {
                Next::Propose(batch) => {
                    if batch.round != round {
                        // Everything is sent again, so the outcomes of earlier copies are not needed.
                        in_flight.clear();
                        round = batch.round;
                    }
                    self.propose(batch, &in_flight);
                    if now >= round_trip_due {
                        round_trip_due = now + ROUND_TRIP_EVERY;
                        let round_trip = self.context.longest_round_trip();
                        self.state.lock().set_round_trip(round_trip);
                    }
                    continue;
                }
                Next::AwaitFlush => {
                    self.context.flusher.add(self.clone());
                    None
                }
                Next::Sleep(until) => Some(until.since(now)),
                Next::Wait => None,
            };
            tokio::select! {
                () = self.changed.notified() => {}
                () = sleep(pause) => {}
                Some(ended) = in_flight.next(), if !in_flight.is_empty() => self.batch_ended(ended),
            }
        }
    }

    /// Raft keeps the order in which the futures are first polled, so this polls the batch at once.
    fn propose(&self, batch: Batch, in_flight: &InFlight) {
        let (consensus, group, sent) = (self.context.consensus.clone(), self.group, self.context.clock.now());
        let mut proposed = async move {
            let Batch { round, numbers, commands } = batch;
            Ended { round, sent, numbers, outcomes: consensus.propose_all(group, commands).await }
        }
        .boxed();
        match (&mut proposed).now_or_never() {
            Some(ended) => self.batch_ended(ended),
            None => in_flight.push(proposed),
        }
    }

    fn batch_ended(&self, Ended { round, sent, numbers, outcomes }: Ended) {
        let now = self.context.clock.now();
        self.context.flusher.batch_ended(now, self.group, sent, outcomes.is_ok());
        let answers = self.state.lock().batch_ended(now, round, numbers, outcomes);
        if let Some((_, Err(why))) = answers.first() {
            error!(group = %self.group, %why, "a session shard accepts no requests from this node");
        }
        answers.into_iter().for_each(|(waiter, answer)| waiter(answer));
    }
}
