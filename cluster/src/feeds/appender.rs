//! Proposes the publishes of all workers. One task sends them together, which saves Raft entries and syncs.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::consensus::BoxFuture;
use rookery_base::ids::{GroupId, Incarnation, WorkerId};
use rookery_shard::Outcome;
use rookery_shard::worker_api::{FeedEvent, Run};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::FeedsConfig;
use super::appends::{Answered, AppendStream, Ended, Proposed};
use super::pressure::Pressure;
use crate::claims::protocol::flush::Flushes;
use crate::commit_limits::{CommitLimits, Destination, RECHECK};

type StreamKey = (WorkerId, GroupId);
type Waiting = FuturesUnordered<BoxFuture<'static, Event>>;

pub(super) struct Appender {
    config: Arc<FeedsConfig>,
    pressure: Arc<Mutex<Pressure>>,
    state: Mutex<State>,
    /// A flush has become necessary.
    flush_due: Notify,
}

#[derive(Default)]
struct State {
    streams: BTreeMap<GroupId, BTreeMap<WorkerId, AppendStream>>,
    flushes: Flushes<StreamKey>,
    /// The streams in `flushes`.
    due: BTreeSet<StreamKey>,
    limits: CommitLimits,
    /// Whether an [`Event::Recheck`] will come.
    rechecks: bool,
    ended: Ended,
}

impl State {
    /// Returns whether the shard's streams may propose now. Otherwise the shard waits for its turn.
    fn begin(&mut self, now: Moment, shard: GroupId, look_up: impl FnOnce() -> Destination) -> bool {
        let streams = self.streams.get(&shard).into_iter().flat_map(BTreeMap::values);
        self.limits.begin(now, shard, streams.flat_map(AppendStream::waiting_brokers), look_up)
    }
}

enum Event {
    Flush,
    /// With the time at which the command was sent.
    Answer(StreamKey, Proposed, Moment, Option<Outcome>),
    Resume(StreamKey),
    /// Time has passed while shards wait for their turns.
    Recheck,
}

impl Appender {
    pub(super) fn new(config: Arc<FeedsConfig>, pressure: Arc<Mutex<Pressure>>) -> Self {
        Self { config, pressure, state: Mutex::default(), flush_due: Notify::new() }
    }

    pub(super) fn push(&self, key: StreamKey, seq: u64, runs: Vec<Run>) {
        self.change(key, |stream| stream.push(seq, runs));
    }

    pub(super) fn note_ended(&self, ended: &[Incarnation]) {
        let mut state = self.state.lock();
        ended.iter().for_each(|incarnation| state.ended.add(*incarnation));
    }

    /// Changes a stream, and has the next flush look at it if it has something to propose.
    fn change<T>(&self, key @ (worker, shard): StreamKey, change: impl FnOnce(&mut AppendStream) -> T) -> T {
        let mut state = self.state.lock();
        let State { streams, flushes, due, .. } = &mut *state;
        let new = || AppendStream::new(self.config.own, worker);
        let stream = streams.entry(shard).or_default().entry(worker).or_insert_with(new);
        let result = change(stream);
        if stream.is_due() && due.insert(key) && flushes.add(key) {
            // The task that wakes up takes this lock first.
            drop(state);
            self.flush_due.notify_one();
        }
        result
    }

    /// Runs for ever.
    pub(super) async fn run(self: Arc<Self>) {
        let mut waiting = Waiting::new();
        loop {
            let event = tokio::select! {
                Some(event) = waiting.next() => event,
                () = self.flush_due.notified() => {
                    let pause = self.state.lock().flushes.pause(self.config.clock.now());
                    if !pause.is_zero() {
                        waiting.push(sleep(pause).map(|()| Event::Flush).boxed());
                        continue;
                    }
                    Event::Flush
                }
            };
            self.handle(event, &waiting);
            self.give_turns(&waiting);
        }
    }

    fn handle(&self, event: Event, waiting: &Waiting) {
        match event {
            Event::Flush => self.flush(waiting),
            Event::Recheck => self.state.lock().rechecks = false,
            Event::Resume(key) => self.change(key, AppendStream::resume),
            Event::Answer(key @ (worker, shard), command, sent, outcome) => {
                match outcome {
                    Some(_) => self.state.lock().limits.finish(self.config.clock.now(), shard, sent),
                    None => self.state.lock().limits.cancel(shard),
                }
                let Answered { through, pause } = self.change(key, |it| it.answered(command, outcome.as_ref()));
                if let Some(through) = through {
                    self.config.post(worker, FeedEvent::Appended { shard, through });
                }
                if let Some(pause) = pause {
                    waiting.push(sleep(pause).map(move |()| Event::Resume(key)).boxed());
                }
            }
        }
    }

    fn flush(&self, waiting: &Waiting) {
        let now = self.config.clock.now();
        let due = {
            let mut state = self.state.lock();
            state.due.clear();
            state.flushes.due(now)
        };
        let at = self.config.host.stamp();
        for shard in BTreeSet::from_iter(due.into_iter().map(|(_, shard)| shard)) {
            let may_begin = self.state.lock().begin(now, shard, || self.destination(shard));
            if may_begin {
                self.propose((now, at), shard, waiting);
            }
        }
    }

    fn destination(&self, shard: GroupId) -> Destination {
        let FeedsConfig { consensus, meta, peers, .. } = &*self.config;
        let round_trips = meta.live().into_iter().filter_map(|it| Some(peers.distance(it.node)?.least));
        Destination { leader: consensus.status(shard).leader, round_trip: round_trips.max().unwrap_or_default() }
    }

    /// Proposes to the waiting shards whose leaders have room.
    fn give_turns(&self, waiting: &Waiting) {
        loop {
            let mut state = self.state.lock();
            if !state.limits.has_waiters() {
                return;
            }
            let now = self.config.clock.now();
            let Some(shard) = state.limits.next(now) else {
                if !mem::replace(&mut state.rechecks, true) {
                    waiting.push(sleep(RECHECK).map(|()| Event::Recheck).boxed());
                }
                return;
            };
            drop(state);
            self.propose((now, self.config.host.stamp()), shard, waiting);
        }
    }

    /// Proposes what all workers have for the shard.
    fn propose(&self, (now, at): (Moment, UnixMillis), shard: GroupId, waiting: &Waiting) {
        let host = &self.config.host;
        let next = || {
            let State { streams, ended, .. } = &mut *self.state.lock();
            let (worker, stream) = streams.get_mut(&shard)?.iter_mut().find(|(_, stream)| stream.is_due())?;
            let room_of = |broker| {
                let limits = host.limits(broker);
                self.pressure.lock().room(broker, limits, shard, self.config.shards.len())
            };
            Some((*worker, stream.next((at, ended), room_of)?))
        };
        let mut has_proposed = false;
        while let Some((worker, (command, bytes))) = next() {
            has_proposed = true;
            let consensus = self.config.consensus.clone();
            let mut proposed = async move {
                let applied = consensus.propose(shard, bytes).await;
                let outcome = applied.ok().and_then(|it| Outcome::decode(&it.outcome).ok());
                Event::Answer((worker, shard), command, now, outcome)
            }
            .boxed();
            // Raft keeps the order in which the futures are first polled.
            match (&mut proposed).now_or_never() {
                Some(answer) => self.handle(answer, waiting),
                None => waiting.push(proposed),
            }
        }
        if !has_proposed {
            self.state.lock().limits.cancel(shard);
        }
    }
}
