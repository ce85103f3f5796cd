//! Proposes the publishes of all workers. One task sends them together, which saves Raft entries and syncs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::FeedsConfig;
use super::appends::{Answered, AppendStream, Proposed};
use crate::claims::protocol::flush::Flushes;
use crate::consensus::BoxFuture;
use crate::handle::{FeedEvent, Run};
use crate::ids::{GroupId, WorkerId};
use crate::sessions::Outcome;

type StreamKey = (WorkerId, GroupId);
type Waiting = FuturesUnordered<BoxFuture<'static, Event>>;

pub(super) struct Appender {
    config: Arc<FeedsConfig>,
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
}

enum Event {
    Flush,
    Answer(StreamKey, Proposed, Option<Outcome>),
    Resume(StreamKey),
}

impl Appender {
    pub(super) fn new(config: Arc<FeedsConfig>) -> Self {
        Self { config, state: Mutex::default(), flush_due: Notify::new() }
    }

    pub(super) fn push(&self, key: StreamKey, seq: u64, runs: Vec<Run>) {
        self.change(key, |stream| stream.push(seq, runs));
    }

    /// Changes a stream, and has the next flush look at it if it has something to propose.
    fn change<T>(&self, key: StreamKey, change: impl FnOnce(&mut AppendStream) -> T) -> T {
        let State { streams, flushes, due } = &mut *self.state.lock();
        let stream = streams.entry(key).or_insert_with(|| AppendStream::new(self.config.own, key.0));
        let result = change(stream);
        if stream.is_due() && due.insert(key) && flushes.add(key) {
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
                let dropped = if let Some(Outcome::Appended { dropped, .. }) = outcome { dropped } else { 0 };
                if through.is_some() || dropped > 0 {
                    self.config.post(worker, FeedEvent::Appended { shard, through: through.unwrap_or(0), dropped });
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
        for key in due {
            let next = || self.state.lock().streams.get_mut(&key)?.next(&self.config.limits);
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
