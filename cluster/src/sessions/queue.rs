//! The queues of sessions, as counters. The messages themselves are in the [message store](crate::queues).

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::append::QueueLimits;
use super::{ClaimKey, Claimant, Outcome, Refusal, ShardState};
use crate::handle::QueueState;
use crate::ids::{Epoch, Incarnation, QueueId, SessionId, WorkerId};
use crate::queues::{Key, Positions, Retention};

/// A message may be sent only while it is less than this many positions behind the first one in the committed queue.
/// Its packet identifier follows from its position, so sending needs no commit.
pub const SEND_WINDOW: u64 = 1 << 15;

/// What a queue may hold beyond its limits while a connection serves it. That is room for the messages that are on
/// their way to the client, and for those that the client has finished and the shard has yet to hear of.
pub const SERVED_SLACK: QueueLimits = QueueLimits { messages: 2 * SEND_WINDOW, bytes: 16 << 20 };

/// The queues of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Queues {
    /// Those of the sessions that have had a message or a connection.
    pub(super) by_id: BTreeMap<QueueId, Queue>,
    /// The number of each worker's next publish.
    pub(super) streams: BTreeMap<(Incarnation, WorkerId), u64>,
    /// Changes whenever messages are finished.
    pub(super) finishes: u64,
    /// See [`super::ShardView::queue_commands`].
    pub(super) commands: u64,
    /// See [`super::QueuedFilters::version`].
    pub(super) filters_version: u64,
}

/// The messages that wait for one session, or that it has not acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// Their positions. Only a client that acknowledges out of order makes gaps.
    waiting: Positions,
    /// The position of the next message.
    next: u64,
    messages: u64,
    bytes: u64,
    /// See [`Queue::sent`].
    sent: u64,
    /// See [`QueueState::releasing`].
    releasing: Positions,
    connection: Connection,
}

/// The connection of a queue's session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Connection {
    #[default]
    None,
    Sending,
    /// It has said how far it has sent, and sends no more.
    Stopped,
}

/// What a connection has done with its session's queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The positions of the messages that it has finished since its last report.
    pub finished: Positions,
    /// The total size of those messages. The shard subtracts it without reading the store.
    pub bytes: u64,
    /// Those among them that the client has answered with PUBREC. Their PUBREL leaves once this report is committed.
    pub received: Positions,
    /// The positions of earlier such messages whose PUBCOMP has come.
    pub completed: Positions,
    /// Set in its last report: it has sent no message from this position on.
    pub stopped_at: Option<u64>,
}

impl Queue {
    /// The positions of its messages.
    pub fn waiting(&self) -> &Positions {
        &self.waiting
    }

    /// The number of its messages.
    pub fn messages(&self) -> u64 {
        self.messages
    }

    /// Their bytes, see [`QueueLimits::bytes`].
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Earlier connections may have sent the messages before this position, so these need DUP.
    pub fn sent(&self) -> u64 {
        self.sent
    }

    /// What a connection needs to go on with it.
    pub(super) fn state(&self) -> QueueState {
        QueueState {
            waiting: self.waiting.clone(),
            next: self.next,
            sent: self.sent,
            releasing: self.releasing.clone(),
        }
    }

    /// Adds a message, and returns its position. `None` if the queue is full.
    pub(super) fn push(&mut self, bytes: u64, limits: QueueLimits) -> Option<u64> {
        let (position, all_bytes) = (self.next, self.bytes.checked_add(bytes)?);
        let slack = if self.connection == Connection::Sending { SERVED_SLACK } else { QueueLimits::default() };
        if self.messages >= limits.messages.saturating_add(slack.messages)
            || all_bytes > limits.bytes.saturating_add(slack.bytes)
        {
            return None;
        }
        (self.next, self.messages, self.bytes) = (position.checked_add(1)?, self.messages + 1, all_bytes);
        self.waiting.push(position..self.next);
        Some(position)
    }

    /// The positions that may have been sent.
    fn window(&self) -> Range<u64> {
        let first = self.waiting.ranges().first().map_or(self.next, |range| range.start);
        first..self.next.min(first.saturating_add(SEND_WINDOW))
    }

    fn advance(&mut self, progress: &Progress) {
        if !progress.finished.is_empty() {
            self.waiting = self.waiting.without(&progress.finished);
            self.messages = self.waiting.ranges().iter().map(|range| range.end - range.start).sum();
            self.bytes = if self.messages == 0 { 0 } else { self.bytes.saturating_sub(progress.bytes) };
        }
        if !progress.received.is_empty() || !progress.completed.is_empty() {
            let releasing = Positions::from([self.releasing.ranges(), progress.received.ranges()].concat());
            self.releasing = releasing.without(&progress.completed);
        }
        if let Some(position) = progress.stopped_at {
            (self.sent, self.connection) = (self.sent.max(position.min(self.next)), Connection::Stopped);
        }
    }

    /// Whether a shard can have made it.
    fn is_sound(&self) -> bool {
        self.waiting.ranges().last().is_none_or(|last| last.end <= self.next) && self.messages <= self.next
    }
}

impl Queues {
    /// Whether the shard has never taken a publish.
    pub(super) fn are_unused(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a shard can have made them.
    pub(super) fn are_sound(&self) -> bool {
        self.by_id.values().all(Queue::is_sound) && self.streams.values().all(|next| *next < u64::MAX / 2)
    }

    /// A connection has got the session.
    pub(super) fn connection_began(&mut self, session: SessionId) {
        self.by_id.entry(session.into()).or_default().connection = Connection::Sending;
    }

    /// That connection has ended. If it has served, it may have sent a whole window, unless it has said otherwise.
    pub(super) fn connection_ended(&mut self, session: SessionId, has_served: bool) {
        if let Some(queue) = self.by_id.get_mut(&session.into())
            && std::mem::take(&mut queue.connection) != Connection::Stopped
            && has_served
        {
            queue.sent = queue.sent.max(queue.window().end);
        }
    }

    /// The session has ended, and its messages with it.
    pub(super) fn end(&mut self, session: SessionId) {
        if self.by_id.remove(&session.into()).is_some() {
            self.finishes = self.finishes.wrapping_add(1);
        }
    }
}

impl ShardState {
    /// The queue of a session; `None` if it has had neither a message nor a connection.
    pub fn queue(&self, session: SessionId) -> Option<&Queue> {
        self.queues.by_id.get(&session.into())
    }

    /// Takes the report of `by`, which counts only while `by` serves the client under `epoch`. A late one could
    /// otherwise finish the messages of the client's next session.
    pub(super) fn progress(&mut self, key: &ClaimKey, by: Claimant, epoch: Epoch, progress: &Progress) -> Outcome {
        let serves = self.records.get(key).is_some_and(|it| it.held.claim.by == by && it.held.epoch == epoch);
        let Some(session) = self.sessions.get(key).filter(|_| serves) else {
            return Outcome::Refused(Refusal::Superseded);
        };
        if self.has_queues() {
            self.queues.commands = self.queues.commands.wrapping_add(1);
            self.queues.by_id.entry(session.id.into()).or_default().advance(progress);
            self.queues.finishes = self.queues.finishes.wrapping_add((!progress.finished.is_empty()).into());
        }
        Outcome::Done
    }

    /// Tells the message store which messages it must keep, and which it may delete.
    pub(super) fn retention(&self) -> Retention {
        let keys = |queue, positions: &Range<u64>| {
            Key { queue, position: positions.start }..Key { queue, position: positions.end }
        };
        let queues = self.queues.by_id.iter();
        let needed = queues.flat_map(|(id, queue)| queue.waiting.ranges().iter().map(move |range| keys(*id, range)));
        let first_of = |queue: u64| Key { queue: QueueId(queue), position: 0 };
        let to_come = self.names.iter().map(|session| {
            first_of(session.0).plus(self.queue(*session).map_or(0, |queue| queue.next))
                ..first_of(session.0.saturating_add(1))
        });
        Retention::new(needed.collect(), to_come.chain([first_of(self.last_epoch.0 + 1)..Key::END]))
    }
}
