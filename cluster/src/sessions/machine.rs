//! The shard's state as a state machine for Raft.

use bytes::Bytes;

use super::{Append, Command, Effect, Queued, ShardState, ShardView};
use crate::consensus::{Replicated, UnknownCommand};
use crate::ids::LogIndex;

/// Is told what committed commands changed on this replica.
pub trait Observer: Send + 'static {
    /// The state is now `view`, as of `index`. `effects` are those of all commands since the last call, in order. Must
    /// not block.
    fn applied(&mut self, index: LogIndex, view: ShardView, effects: Vec<Effect>);

    /// An entry has added these messages to queues. Comes before [`Observer::applied`] and before any snapshot with it.
    fn queued(&mut self, queued: &Queued);

    /// Messages have left their queues.
    fn finished(&mut self);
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

    #[cfg(test)]
    pub(super) fn observer(&self) -> &O {
        &self.observer
    }

    fn end_entry(&mut self) {
        if !self.entry.1.is_empty() {
            self.observer.queued(&std::mem::take(&mut self.entry.1));
        }
    }
}

impl<O: Observer> Replicated for Machine<O> {
    fn apply(&mut self, index: LogIndex, command: &[u8]) -> Result<Bytes, UnknownCommand> {
        if std::mem::replace(&mut self.entry.0, index) != index {
            self.end_entry();
        }
        let finishes = self.state.queues.finishes;
        let outcome = match Append::decode(command) {
            Some(append) => self.state.append(&append?, &mut self.entry.1, &mut self.effects),
            None => match Command::decode(command)? {
                Command::Copy { from } => return Ok(self.state.copy(from).encode()),
                command => self.state.apply(command, &mut self.effects),
            },
        };
        if self.state.queues.finishes != finishes {
            self.observer.finished();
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
