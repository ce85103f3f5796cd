//! PURE. How many bytes of entries may be in flight to one follower.
//!
//! Pings and claims share the connection with the entries, and must not wait behind seconds of them. So the window
//! begins small, doubles with each round trip while it is used, and shrinks when answers come late.

use std::time::Duration;

/// The smallest window. A distant connection that loses packets carries some tens of KB a second.
pub(crate) const LEAST: usize = 32 << 10;
/// The largest one. At a round trip of 150 ms, that is 28 MB a second.
const MOST: usize = 4 << 20;
/// Most bytes in one request, but for a single entry.
const REQUEST_BYTES: usize = 256 << 10;
/// An answer is late if it takes this much longer than the quickest one.
const LATE: Duration = Duration::from_millis(500);
/// On a very slow link even the quickest answer takes this long. Then the window does not grow.
const SLOW: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Window {
    bytes: usize,
    quickest: Duration,
}

impl Default for Window {
    fn default() -> Self {
        Self { bytes: LEAST, quickest: Duration::MAX }
    }
}

impl Window {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Bytes of entries in the next request.
    pub(crate) fn request_bytes(&self) -> usize {
        (self.bytes / 2).clamp(LEAST, REQUEST_BYTES)
    }

    /// How much later than the quickest answer one is that takes `time`.
    pub(crate) fn delay(&self, time: Duration) -> Duration {
        time.saturating_sub(self.quickest)
    }

    /// A request of `bytes` was answered after `time`. `in_flight` bytes were unanswered until then.
    pub(crate) fn answered(&mut self, bytes: usize, time: Duration, in_flight: usize) {
        self.quickest = self.quickest.min(time);
        if self.delay(time) > LATE {
            self.bytes = self.bytes.saturating_sub(bytes / 2).max(LEAST);
        } else if in_flight >= self.bytes / 2 && time < SLOW {
            self.bytes = (self.bytes + bytes).min(MOST);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(150);

    /// Sends without a pause over a link of so many bytes a second. Returns the rate, and the longest wait for an answer.
    fn send(link: f64) -> (f64, Duration) {
        let (mut window, mut in_flight) = (Window::default(), VecDeque::new());
        let (mut now, mut link_free, mut longest, mut sent) = (Duration::ZERO, Duration::ZERO, Duration::ZERO, 0);
        let unanswered =
            |requests: &VecDeque<(Duration, Duration, usize)>| requests.iter().map(|it| it.2).sum::<usize>();
        while now < Duration::from_secs(60) {
            while unanswered(&in_flight) < window.bytes() {
                link_free = link_free.max(now) + Duration::from_secs_f64(window.request_bytes() as f64 / link);
                in_flight.push_back((now, link_free + ROUND_TRIP, window.request_bytes()));
            }
            let (all, (began, answered, bytes)) = (unanswered(&in_flight), in_flight.pop_front().unwrap());
            window.answered(bytes, answered - began, all);
            (now, longest, sent) = (answered, longest.max(answered - began), sent + bytes);
        }
        (sent as f64 / now.as_secs_f64(), longest)
    }

    #[test]
    fn a_link_is_used_fully_and_nothing_waits_as_long_as_a_ping_may() {
        for link in [30e3, 100e3, 1e6, 20e6] {
            let (rate, longest) = send(link);
            assert!(rate > 0.85 * link && longest < Duration::from_secs(3), "{link}: {rate} a second, {longest:?}");
        }
    }

    #[test]
    fn a_window_that_is_not_used_does_not_grow() {
        let mut window = Window::default();
        (0..1000).for_each(|_| window.answered(1000, ROUND_TRIP, 2000));
        assert_eq!(window.bytes(), LEAST);
    }
}
