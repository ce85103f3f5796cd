//! Messages of shared subscriptions whose receivers have left, while no other member can take them (MQTT 5 §4.8.2).

use std::collections::VecDeque;

use rookery_base::shrink::Shrink;
use rookery_base::topics::ShareStrategy;

use crate::mqtt::session::Undelivered;

/// Most bytes for one tenant on one worker: about as much as two clients may leave. Further messages are dropped and
/// counted.
const MAX_BYTES: usize = 32 << 20;
/// Most messages for one tenant on one worker, because each also needs some uncounted memory.
const MAX_MESSAGES: usize = 65_536;

/// The messages of one tenant, oldest first, each with the strategy for choosing its next receiver.
#[derive(Debug, Default)]
pub(super) struct Redelivery {
    waiting: VecDeque<(ShareStrategy, Undelivered)>,
    bytes: usize,
}

impl Redelivery {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a message; `false` if there are too many.
    pub fn push(&mut self, strategy: ShareStrategy, message: Undelivered) -> bool {
        if self.waiting.len() >= MAX_MESSAGES || self.bytes + message.size() > MAX_BYTES {
            return false;
        }
        self.bytes += message.size();
        self.waiting.push_back((strategy, message));
        true
    }

    pub fn pop(&mut self) -> Option<(ShareStrategy, Undelivered)> {
        let (strategy, message) = self.waiting.pop_front()?;
        self.waiting.shrink();
        self.bytes -= message.size();
        Some((strategy, message))
    }

    /// Puts back a message that was taken.
    pub fn push_front(&mut self, strategy: ShareStrategy, message: Undelivered) {
        self.bytes += message.size();
        self.waiting.push_front((strategy, message));
    }
}
