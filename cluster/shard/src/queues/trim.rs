//! Removes expired messages from the queues that no connection serves. Only the store knows when a message expires, so
//! the leader reads the oldest messages of each queue that is due, and proposes a [`Trim`].

use std::ops::Range;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::QueueId;
use rookery_storage::messages::{Message, Positions};
use serde::{Deserialize, Serialize};

use super::queued::{Delivery, QueuedMessage};
use crate::news::{Fate, Messages};
use crate::{Outcome, ShardState};

/// What the leader has found at the head of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trim {
    queue: QueueId,
    /// The oldest messages, if they have expired. Otherwise empty, at the position of the oldest one.
    expired: Range<u64>,
    bytes: u64,
    /// Those among them that have QoS 2.
    exactly_once: Positions,
    next: Next,
}

/// When the message after the expired ones expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Next {
    /// It was not read.
    Unknown,
    Never,
    At(UnixMillis),
}

/// How long the messages of one queue may stay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lifetime {
    /// See [`Queue::keep_s`](crate::Queue::keep_s).
    keep_s: Option<u32>,
    /// The broker's `queue_age_s`, which may be lower than when a message came. 0: no limit.
    age: u32,
}

impl Lifetime {
    fn end_of(self, message: &QueuedMessage<'_>) -> Option<UnixMillis> {
        message.at_most(self.age).leaves(self.keep_s)
    }
}

impl Trim {
    /// A queue whose oldest message is at `first`, before any message was looked at.
    pub fn new(queue: QueueId, first: u64) -> Self {
        Self { queue, expired: first..first, bytes: 0, exactly_once: Positions::default(), next: Next::Unknown }
    }

    /// The position of the next message to look at. `None` if one was found that has not expired.
    pub fn wants(&self) -> Option<u64> {
        (self.next == Next::Unknown).then_some(self.expired.end)
    }

    /// Looks at the messages from [`Trim::wants`] on.
    pub fn look_at(&mut self, messages: &[Message], lifetime: Lifetime, now: UnixMillis) {
        for Message { tag, body } in messages {
            let (position, message) = (self.expired.end, QueuedMessage::decode(body));
            match message.as_ref().and_then(|message| lifetime.end_of(message)) {
                Some(at) if at <= now => {}
                later => return self.next = later.map_or(Next::Never, Next::At),
            }
            (self.expired.end, self.bytes) = (position + 1, self.bytes + message.map_or(0, |it| it.bytes()));
            if Delivery::of_tag(*tag).qos == 2 {
                self.exactly_once.push(position..position + 1);
            }
        }
    }

    /// The next message cannot be read now. The queue is due again at `at`.
    pub fn put_off(&mut self, at: UnixMillis) {
        self.next = Next::At(at);
    }
}

impl ShardState {
    /// The queues that may have expired messages, each with the positions of its oldest messages.
    pub fn due_queues(&self, now: UnixMillis) -> impl Iterator<Item = (QueueId, Range<u64>)> {
        let due = self.queues.due.iter().take_while(move |(at, _)| *at <= now);
        due.filter_map(|(_, id)| Some((*id, self.queue(*id)?.expirable().unwrap_or_default())))
    }

    /// How long the messages of a queue may stay.
    pub fn lifetime(&self, id: QueueId) -> Lifetime {
        let Some(queue) = self.queue(id) else { return Lifetime::default() };
        Lifetime { keep_s: queue.keep_s(), age: self.terms(queue.owner.broker).age.map_or(0, u32::from) }
    }

    pub(crate) fn trim(&mut self, trims: Vec<Trim>) -> Outcome {
        for Trim { queue: id, expired, bytes, exactly_once, next } in trims {
            let Some(queue) = self.queue(id).filter(|queue| queue.due().is_some()) else { continue };
            let oldest = queue.expirable();
            // Otherwise the queue has changed since the leader looked, and stays due.
            if oldest.as_ref().is_some_and(|oldest| oldest.start != expired.start || oldest.end < expired.end) {
                continue;
            }
            let expired = oldest.as_ref().map_or(0..0, |_| expired);
            self.change_queue(id, |queue| {
                queue.finish(&Positions::from_iter([expired.clone()]), bytes);
                queue.release_if_sent(&exactly_once.within(expired.clone()).collect());
                match next {
                    Next::At(at) => queue.expires_next(Some(at)),
                    Next::Unknown if oldest.is_some() => {}
                    Next::Unknown | Next::Never => queue.expires_next(None),
                }
            });
            if !expired.is_empty() {
                self.queues.report(id, Fate::Expired, expired.end - expired.start, || Messages::Stored(id, expired));
                self.note_if_shared(id);
            }
        }
        self.queues.note_command();
        Outcome::Done
    }
}
