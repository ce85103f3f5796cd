//! PURE. Decides whether a client with a full queue still reads it. Links wait only for such a client.

use rookery_base::clock::Moment;
use rookery_base::limits::STALLED_AFTER;

/// The messages that a client must take within [`STALLED_AFTER`]. A slower one would hold up a link for all its other
/// subscribers, and never catch up.
pub const LEAST_READ: u64 = 30;

/// Follows the number of messages that a client has taken.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    /// That number at the time `since`.
    taken: u64,
    since: Moment,
}

impl Reading {
    /// Begins when the client has `taken` so many messages.
    pub fn new(now: Moment, taken: u64) -> Self {
        Self { taken, since: now }
    }

    /// The client has `taken` so many messages by now. Returns whether it has stalled.
    pub fn update(&mut self, now: Moment, taken: u64) -> bool {
        if taken >= self.taken + LEAST_READ {
            *self = Self::new(now, taken);
        }
        now.since(self.since) >= STALLED_AFTER
    }
}
