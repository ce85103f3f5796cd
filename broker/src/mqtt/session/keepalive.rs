//! Keep Alive (MQTT 5 §3.1.2.10).

use std::time::Duration;

use rookery_base::clock::Moment;

/// When a client last sent a packet, and how long it may be silent.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeepAlive {
    /// Seconds; 0 if it is off.
    interval: u16,
    last: Moment,
}

impl KeepAlive {
    /// `interval` in seconds; 0 turns the mechanism off.
    pub fn new(interval: u16, now: Moment) -> Self {
        Self { interval, last: now }
    }

    /// The interval in seconds; 0 if the mechanism is off.
    pub fn interval(&self) -> u16 {
        self.interval
    }

    /// Whether the client has a keep-alive.
    pub fn is_on(&self) -> bool {
        self.interval != 0
    }

    pub fn heard(&mut self, now: Moment) {
        self.last = now;
    }

    pub fn expired(&self, now: Moment) -> bool {
        self.ends().is_some_and(|end| now >= end)
    }

    pub fn ends(&self) -> Option<Moment> {
        self.is_on().then(|| self.last + Duration::from_millis(u64::from(self.interval) * 1500))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expires_after_one_and_a_half_intervals_of_silence() {
        let t = |ms| Moment(Duration::from_millis(ms));
        let mut k = KeepAlive::new(10, t(0));
        assert_eq!([0, 1, u16::MAX].map(|interval| KeepAlive::new(interval, t(0)).interval()), [0, 1, u16::MAX]);
        assert!(!k.expired(t(14_999)));
        assert!(k.expired(t(15_000)));
        k.heard(t(15_000));
        assert!(!k.expired(t(29_999)));
        assert!(!KeepAlive::new(0, t(0)).expired(t(1 << 40)));
    }
}
