//! The undelivered messages in one lane of a push subscription. Decides when they are sent, retried or given up. PURE.
//!
//! There is one request at a time, and it has the oldest messages. So they arrive in the order of the session.

use std::collections::VecDeque;
use std::time::Duration;

use rookery_base::backoff::Backoff;
use rookery_base::clock::Moment;

use crate::hooks::queue::{BATCH_BYTES, BATCH_MESSAGES};

/// Delays before a request is repeated.
pub const RETRY_DELAYS: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(60));

/// The batches and the retries of one kind of destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// Maximum number of messages in a batch.
    pub batch_messages: usize,
    delays: Backoff,
}

impl Pace {
    pub const HTTP: Self = Self { batch_messages: BATCH_MESSAGES, delays: RETRY_DELAYS };
    /// For ingests, PostgreSQL and Kafka.
    pub const BULK: Self =
        Self { batch_messages: 2048, delays: Backoff::new(Duration::from_millis(500), Duration::from_secs(8)) };
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The server is not there, or is busy. That says nothing about the messages.
    Unavailable,
    /// The server has refused the request, perhaps because of one message.
    Refused,
    /// The request is too large for the server.
    TooLarge,
    /// The destination has rejected each message of the batch, and would do so again.
    Rejected,
}

impl Failure {
    /// What an HTTP status means. `None`: the server has taken the messages.
    pub fn of(status: u16) -> Option<Self> {
        match status {
            200..=299 => None,
            408 | 429 | 502..=504 => Some(Self::Unavailable),
            413 => Some(Self::TooLarge),
            _ => Some(Self::Refused),
        }
    }
}

/// What to do now. Numbers count the oldest messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Send them to the destination.
    Send(usize),
    /// Publish them to the dead-letter topic.
    DeadLetter(usize),
    /// Nothing until then.
    Wait(Moment),
    /// Nothing until a message comes.
    Nothing,
}

/// The oldest messages, which are tried until each is delivered or is a dead letter.
#[derive(Clone, Copy, Debug, Default)]
struct Batch {
    /// How many; 0: there is no batch.
    size: usize,
    failures: u32,
    /// The failures that count towards dead letters.
    attempts: u32,
    /// When the retry delay after the last failure ends.
    due: Moment,
    /// Its attempts are used up. Each message is now sent once more, alone. It becomes a dead letter only if that
    /// request fails too.
    apart: bool,
    /// How many of its first messages are dead letters.
    dead: usize,
}

/// The messages, oldest first.
#[derive(Debug)]
pub struct Backlog<T> {
    /// Each with its size.
    held: VecDeque<(T, usize)>,
    bytes: usize,
    batch: Batch,
    /// Most messages in a request. Lowered while the server finds requests too large.
    most: usize,
    pace: Pace,
}

impl<T> Backlog<T> {
    pub fn new(pace: Pace) -> Self {
        Self { held: VecDeque::new(), bytes: 0, batch: Batch::default(), most: pace.batch_messages, pace }
    }

    /// The size of its messages.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether its oldest messages have failed, and are still to be sent.
    pub fn is_failing(&self) -> bool {
        self.batch.failures > 0
    }

    /// The message with so many older ones.
    pub fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        self.held.get_mut(at).map(|(message, _)| message)
    }

    /// Adds a message of `bytes` bytes.
    pub fn add(&mut self, message: T, bytes: usize) {
        self.held.push_back((message, bytes));
        self.bytes += bytes;
    }

    /// The messages, oldest first.
    pub fn messages(&self) -> impl ExactSizeIterator<Item = &T> {
        self.held.iter().map(|(message, _)| message)
    }

    /// What to do when nothing is under way. The caller reports how it ended before it asks again.
    pub fn next(&mut self, now: Moment) -> Next {
        if self.batch.size == 0 {
            let sums = self.held.iter().take(self.most).scan(0, |sum, (_, bytes)| {
                *sum += bytes;
                Some(*sum)
            });
            self.batch.size = sums.take_while(|sum| *sum <= BATCH_BYTES).count().max(1).min(self.held.len());
        }
        match self.batch {
            Batch { size: 0, .. } => Next::Nothing,
            Batch { due, .. } if now < due => Next::Wait(due),
            Batch { dead: dead @ 1.., .. } => Next::DeadLetter(dead),
            Batch { apart: true, .. } => Next::Send(1),
            Batch { size, .. } => Next::Send(size),
        }
    }

    /// The oldest `count` messages have reached the destination or the dead-letter topic. Returns them.
    pub fn done(&mut self, count: usize) -> Vec<T> {
        let (messages, sizes): (Vec<T>, Vec<usize>) = self.held.drain(..count).unzip();
        self.bytes -= sizes.iter().sum::<usize>();
        self.batch = match self.batch.size.saturating_sub(count) {
            0 => Batch::default(),
            size => Batch { size, dead: self.batch.dead.saturating_sub(count), ..self.batch },
        };
        if self.held.is_empty() {
            self.most = self.pace.batch_messages;
        }
        messages
    }

    /// The request has failed. `attempts`: how often it may; `None` if this failure makes no dead letters.
    pub fn failed(&mut self, now: Moment, why: Failure, attempts: Option<u32>) {
        let batch = &mut self.batch;
        let several = batch.size > 1 && !batch.apart;
        if why == Failure::TooLarge && several {
            batch.size /= 2;
            self.most = batch.size;
            return;
        }
        batch.failures = batch.failures.saturating_add(1);
        batch.attempts = batch.attempts.saturating_add(attempts.is_some().into());
        match why {
            Failure::Rejected => batch.dead = batch.size,
            _ if attempts.is_none_or(|attempts| batch.attempts < attempts) => {
                batch.due = now + self.pace.delays.after(batch.failures)
            }
            Failure::Unavailable => batch.dead = batch.size,
            _ if several => batch.apart = true,
            _ => batch.dead = 1,
        }
    }

    /// Like [`Backlog::done`], for those of the oldest messages that `settled` marks. The others keep their order.
    pub fn done_with(&mut self, settled: &[bool]) -> Vec<T> {
        let (gone, kept): (Vec<_>, Vec<_>) = self.held.drain(..settled.len()).zip(settled).partition(|(_, is)| **is);
        let count = gone.len();
        gone.into_iter().chain(kept).rev().for_each(|(message, _)| self.held.push_front(message));
        self.done(count)
    }

    /// The broker cannot take the dead letters now. They stay, and the destination gets another chance after the retry delay.
    pub fn keep_dead_letters(&mut self, now: Moment) {
        (self.batch.dead, self.batch.due) = (0, now + self.pace.delays.after(self.batch.failures));
    }

    /// The subscription was changed: the messages have all their attempts again, and the first one is now.
    pub fn begin_again(&mut self) {
        (self.batch, self.most) = (Batch::default(), self.pace.batch_messages);
    }
}

#[cfg(test)]
mod tests;
