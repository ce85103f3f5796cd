//! Tells a server that is gone from one behind a slow line, on which a ping waits behind large messages.

use std::time::Duration;

/// How often a ping is sent.
pub(super) const PING_EVERY: Duration = Duration::from_secs(5);
/// A server is gone if it has sent nothing during so many of these periods, in which it could have answered.
pub(super) const SILENT_PERIODS: u32 = 3;
/// What the slowest line carries in one period, bytes: 4 kB a second.
const PERIOD_BYTES: usize = 20_000;
/// So a server has five more minutes at most.
const MOST_BYTES: usize = 60 * PERIOD_BYTES;

#[derive(Debug, Default)]
pub(super) struct Silence {
    /// Bytes that may still be on the slowest line, and those that were written since the last ping.
    under_way: usize,
    since_ping: usize,
    unanswered_pings: u32,
    periods: u32,
}

impl Silence {
    pub fn wrote(&mut self, bytes: usize) {
        self.under_way = MOST_BYTES.min(self.under_way + bytes);
        self.since_ping = self.since_ping.saturating_add(bytes);
    }

    /// Bytes have come.
    pub fn heard(&mut self) {
        self.periods = 0;
    }

    /// A PINGRESP has come.
    pub fn answered(&mut self) {
        self.unanswered_pings = self.unanswered_pings.saturating_sub(1);
        if self.unanswered_pings == 0 {
            self.under_way = self.under_way.min(self.since_ping);
        }
    }

    /// A period has passed, and a ping is sent. `is_reading`: whether an answer would have been seen. Returns whether the
    /// server is gone.
    pub fn ping(&mut self, is_reading: bool) -> bool {
        (self.under_way, self.since_ping) = (self.under_way.saturating_sub(PERIOD_BYTES), 0);
        self.unanswered_pings = self.unanswered_pings.saturating_add(1);
        self.periods += u32::from(is_reading && self.under_way == 0);
        self.periods >= SILENT_PERIODS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_gets_time_for_what_it_has_yet_to_receive() {
        let periods = |bytes, is_answered| {
            let mut silence = Silence::default();
            silence.wrote(bytes);
            if is_answered {
                silence.ping(true);
                silence.answered();
            }
            (1..100).find(|_| silence.ping(true))
        };
        let found = [periods(10, false), periods(900_000, false), periods(1 << 30, false), periods(900_000, true)];
        assert_eq!(found, [3, 47, 62, 3].map(Some));
    }
}
