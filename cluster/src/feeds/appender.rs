//! Proposes the publishes of all workers. One task sends them together, which saves Raft entries and syncs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use rookery_base::consensus::BoxFuture;
use rookery_base::ids::{GroupId, Incarnation, WorkerId};
use rookery_shard::worker_api::{FeedEvent, Run};
use rookery_shard::{Outcome, ShardCeiling};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::FeedsConfig;
use super::appends::{Answered, AppendStream, Ended, Proposed};
use super::pressure::Pressure;
use crate::claims::protocol::flush::Flushes;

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
    streams: BTreeMap<StreamKey, AppendStream>,
    flushes: Flushes<StreamKey>,
    /// The streams in `flushes`.
    due: BTreeSet<StreamKey>,
    ended: Ended,
}

enum Event {
    Flush,
    Answer(StreamKey, Proposed, Option<Outcome>),
    Resume(StreamKey),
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
    fn change<T>(&self, key: StreamKey, change: impl FnOnce(&mut AppendStream) -> T) -> T {
        let mut state = self.state.lock();
        let State { streams, flushes, due, .. } = &mut *state;
        let stream = streams.entry(key).or_insert_with(|| AppendStream::new(self.config.own, key.0));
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
        }
    }

    fn handle(&self, event: Event, waiting: &Waiting) {
        match event {
            Event::Flush => self.flush(waiting),
            Event::Resume(key) => self.change(key, AppendStream::resume),
            Event::Answer(key @ (worker, shard), command, outcome) => {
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
        let due = {
            let mut state = self.state.lock();
            state.due.clear();
            state.flushes.due(self.config.clock.now())
        };
        let host = &self.config.host;
        let at = host.stamp();
        let terms = |broker| (host.limits(broker).each, self.pressure.lock().fill(broker));
        for key in due {
            let ceiling = |broker| {
                let ceiling = host.ceiling(broker)?;
                let elsewhere = self.pressure.lock().held_outside(broker, key.1);
                Some(ShardCeiling::new(ceiling, elsewhere, self.config.shards.len()))
            };
            let next = || {
                let State { streams, ended, .. } = &mut *self.state.lock();
                streams.get_mut(&key)?.next((at, ended), terms, ceiling)
            };
            while let Some((command, bytes)) = next() {
                let consensus = self.config.consensus.clone();
                let mut proposed = async move {
                    let applied = consensus.propose(key.1, bytes).await;
                    Event::Answer(key, command, applied.ok().and_then(|it| Outcome::decode(&it.outcome).ok()))
                }
                .boxed();
                // Raft keeps the order in which the futures are first polled.
                match (&mut proposed).now_or_never() {
                    Some(answer) => self.handle(answer, waiting),
                    None => waiting.push(proposed),
                }
            }
        }
    }
}
