//! When the streams of a node send their proposals.

use std::time::Duration;

use rookery_base::clock::Moment;

/// Shortest time between two flushes.
pub const FLUSH_EVERY: Duration = Duration::from_millis(4);
/// The same after a flush of a single stream: clients that come one by one have nobody to share a sync with.
const AFTER_ONE: Duration = Duration::from_micros(500);

/// The streams that wait for the next flush.
///
/// All streams of a node send at the same moments. So the claims of one moment share a sync and the wake-ups of
/// threads, which cost more than the rest of a claim.
#[derive(Debug)]
pub struct Flushes<S> {
    /// A stream that resends while it waits may be added again. Flushing it twice is harmless.
    waiting: Vec<S>,
    /// The earliest moment of the next flush.
    next: Moment,
}

impl<S> Default for Flushes<S> {
    fn default() -> Self {
        Self { waiting: Vec::new(), next: Moment::default() }
    }
}

impl<S> Flushes<S> {
    /// Adds a stream. If this returns true, call [`Flushes::due`] after [`Flushes::pause`].
    pub fn add(&mut self, stream: S) -> bool {
        self.waiting.push(stream);
        self.waiting.len() == 1
    }

    /// The time until the next flush is allowed.
    pub fn pause(&self, now: Moment) -> Duration {
        self.next.since(now)
    }

    /// The streams that send now.
    pub fn due(&mut self, now: Moment) -> Vec<S> {
        self.next = now + if self.waiting.len() > 1 { FLUSH_EVERY } else { AFTER_ONE };
        std::mem::take(&mut self.waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_waits_only_if_the_last_one_was_just_now_and_shared() {
        let (mut flushes, at) = (Flushes::default(), |millis| Moment(Duration::from_millis(millis)));
        assert!(flushes.add(1));
        assert!(!flushes.add(2), "the flush is planned already");
        assert_eq!((flushes.pause(at(10)), flushes.due(at(10))), (Duration::ZERO, vec![1, 2]));
        assert!(flushes.add(3));
        assert_eq!((flushes.pause(at(11)), flushes.due(at(14))), (Duration::from_millis(3), vec![3]));
        assert!(flushes.add(4));
        assert_eq!(flushes.pause(at(15)), Duration::ZERO, "the last flush had one stream");
    }
}
