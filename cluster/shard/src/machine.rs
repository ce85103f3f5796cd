//! The shard's state as a state machine for Raft.

use bytes::Bytes;
use rookery_base::consensus::{Replicated, UnknownCommand};
use rookery_base::ids::{BrokerId, LogIndex, QueueId};
use rookery_storage::messages::Key;

use super::{Append, Command, Delivery, Effect, News, Queue, QueueSpan, Queued, ShardState, ShardView};

/// Is told what committed commands changed on this replica.
pub trait Observer: Send + 'static {
    /// The state is now `view`, as of `index`. `effects` are those of all commands since the last call, in order. Must
    /// not block.
    fn applied(&mut self, index: LogIndex, view: ShardView, effects: Vec<Effect>);

    /// An entry has added these messages to queues, and has led to `state`. Comes before [`Observer::applied`] and before
    /// any snapshot with it.
    fn queued(&mut self, queued: &Queued, state: &ShardState);

    /// An entry has done more to queues. Comes after [`Observer::queued`].
    fn changed(&mut self, _news: News) {}

    /// Messages of about so many bytes have left their queues.
    fn finished(&mut self, bytes: u64);
}

/// One replica of a shard.
#[derive(Debug)]
pub struct Machine<O> {
    state: ShardState,
    effects: Vec<Effect>,
    /// The entry that is being applied, and its messages so far.
    entry: (LogIndex, Queued),
    observer: O,
}

impl<O: Observer> Machine<O> {
    /// An empty shard that reports to `observer`. `seed` keeps clients from choosing filters whose hashes collide.
    pub fn new(observer: O, seed: u64) -> Self {
        let mut state = ShardState::default();
        state.subscribers.seed = seed;
        Self { state, effects: Vec::new(), entry: Default::default(), observer }
    }

    /// The state, to be read.
    pub fn state(&self) -> &ShardState {
        &self.state
    }

    /// The state and the observer, for a caller that acts on what the observer was told.
    pub fn parts(&mut self) -> (&ShardState, &mut O) {
        (&self.state, &mut self.observer)
    }

    /// As [`ShardState::next_span`], without the messages of an entry that the store has yet to get.
    pub fn next_stored_span(&self, from: Key) -> Option<QueueSpan> {
        self.next_stored_span_through(from, Key::END.queue)
    }

    /// The same, in the queues up to `last`.
    pub fn next_stored_span_through(&self, from: Key, last: QueueId) -> Option<QueueSpan> {
        let mut span = self.state.next_span_through(from, last)?;
        span.next = self.entry.1.first_of(span.from.queue).unwrap_or(span.next);
        Some(span)
    }

    /// The queues without a connection that have a filter for `topic`.
    pub fn away_receivers(&mut self, broker: BrokerId, topic: &str) -> Vec<(&Queue, Delivery)> {
        self.state.away_receivers(broker, topic)
    }

    #[cfg(test)]
    pub(super) fn observer(&self) -> &O {
        &self.observer
    }

    fn end_entry(&mut self) {
        if !self.entry.1.is_empty() {
            self.observer.queued(&std::mem::take(&mut self.entry.1), &self.state);
        }
        if !self.state.queues.news.is_empty() {
            self.observer.changed(std::mem::take(&mut self.state.queues.news));
        }
    }
}

impl<O: Observer> Replicated for Machine<O> {
    fn apply(&mut self, index: LogIndex, command: &[u8]) -> Result<Bytes, UnknownCommand> {
        if std::mem::replace(&mut self.entry.0, index) != index {
            self.end_entry();
        }
        let before = self.state.queues.finished_bytes;
        let outcome = match Append::decode(command) {
            Some(append) => self.state.append(&append?, &mut self.entry.1, &mut self.effects),
            None => match Command::decode(command)? {
                Command::Copy { from } => return Ok(self.state.copy(from).encode()),
                command => self.state.apply_queueing(command, &mut self.entry.1, &mut self.effects),
            },
        };
        let finished = self.state.queues.finished_bytes.wrapping_sub(before);
        if finished > 0 {
            self.observer.finished(finished);
        }
        Ok(outcome.encode())
    }

    fn applied(&mut self, index: LogIndex) {
        self.end_entry();
        self.observer.applied(index, self.state.view(), std::mem::take(&mut self.effects));
    }

    fn snapshot(&self) -> Bytes {
        self.state.snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), UnknownCommand> {
        let seed = self.state.subscribers.seed;
        self.state = ShardState::restore(snapshot)?;
        self.state.subscribers.seed = seed;
        self.effects.clear();
        Ok(())
    }
}
