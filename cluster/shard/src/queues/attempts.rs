//! The deliveries of a job that did not end with an acknowledgement, and what follows from them.

use rookery_base::clock::UnixMillis;
use serde::{Deserialize, Serialize};

/// The delay before the first retry, and the longest delay, in milliseconds. Each failure doubles it.
const FIRST_DELAY: u64 = 1000;
const LONGEST_DELAY: u64 = 300_000;
/// How many jobs a consumer may have unacknowledged while one of them has been interrupted twice.
const SMALL_WINDOW: usize = 16;

/// Why a consumer gives a job back. Variants are only ever appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// It was not sent to the client.
    Unsent,
    /// This client cannot get it, because of its permissions or its Maximum Packet Size.
    Declined,
    /// It was sent, and the connection has ended for a reason that cannot be the job.
    Abandoned,
    /// The connection has ended while the client had this job and others. Any of them may be the reason.
    Interrupted {
        /// Whether the client got it before the others, or has answered later ones.
        is_suspect: bool,
    },
    /// The connection has ended while the client had only this job.
    Crashed,
    /// The client has answered with an error code, or not in time.
    Rejected,
}

/// The history of one job. The default is that of a new job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempts {
    /// How often a client has got it.
    pub deliveries: u32,
    /// The deliveries that have failed because of this job.
    pub failures: u32,
    /// The deliveries after which the connection has ended, perhaps because of this job.
    pub interruptions: u32,
    /// The cluster time before which it is not delivered.
    pub retry_at: UnixMillis,
    /// The jobs before this position go first. A restarted consumer then does them before this job can crash it again.
    pub behind: u64,
}

impl Attempts {
    /// The history after one more failure. `queue_end` is the position of the queue's next message.
    #[must_use]
    pub fn after(mut self, failure: Failure, now: UnixMillis, queue_end: u64) -> Self {
        let is_suspect = match failure {
            Failure::Unsent | Failure::Declined => return self,
            Failure::Abandoned => false,
            Failure::Rejected => {
                self.failures = self.failures.saturating_add(1);
                self.retry_at = retry_at(now, self.failures);
                false
            }
            Failure::Interrupted { is_suspect } => {
                self.interruptions = self.interruptions.saturating_add(1);
                is_suspect
            }
            Failure::Crashed => {
                self.interruptions = self.interruptions.saturating_add(1);
                // It has now failed alone, so the earlier interruptions count against it too.
                self.failures = self.failures.saturating_add(1).max(self.interruptions);
                true
            }
        };
        self.deliveries = self.deliveries.saturating_add(1);
        // One lost connection is an everyday event, and delays nothing.
        if is_suspect && self.interruptions > 1 {
            self.retry_at = retry_at(now, self.interruptions - 1);
            self.behind = queue_end;
        }
        self
    }

    /// Whether its delay is still running. A time too far ahead is from before a correction of the cluster time.
    pub fn is_delayed(&self, now: UnixMillis) -> bool {
        (1..=LONGEST_DELAY).contains(&self.retry_at.0.saturating_sub(now.0))
    }

    /// Whether the job becomes a dead letter in a queue with this `max_deliveries`.
    pub fn is_exhausted(&self, max_deliveries: u32) -> bool {
        max_deliveries > 0 && self.failures >= max_deliveries
    }

    /// How many jobs its consumer may have unacknowledged while this is one of them. The window shrinks with each
    /// interruption, until the job that causes them fails alone.
    pub fn window(&self, max_deliveries: u32) -> Option<usize> {
        let is_last = max_deliveries > 0 && self.failures.max(self.interruptions) >= max_deliveries - 1;
        match self.interruptions {
            0 => None,
            _ if is_last => Some(1),
            1 => None,
            2 => Some(SMALL_WINDOW),
            _ => Some(1),
        }
    }
}

fn retry_at(now: UnixMillis, failures: u32) -> UnixMillis {
    let delay = FIRST_DELAY.saturating_mul(2_u64.saturating_pow(failures - 1));
    UnixMillis(now.0.saturating_add(delay.min(LONGEST_DELAY)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(failures: &[Failure]) -> Attempts {
        failures.iter().fold(Attempts::default(), |attempts, failure| attempts.after(*failure, UnixMillis(0), 50))
    }

    #[test]
    fn the_delay_doubles_up_to_five_minutes() {
        let delays = [1, 2, 3, 9, 10, 100].map(|count| after(&vec![Failure::Rejected; count]).retry_at.0 / 1000);
        assert_eq!(delays, [1, 2, 4, 256, 300, 300]);
    }

    #[test]
    fn only_a_suspect_steps_aside_and_only_the_second_time() {
        let [oldest, later] = [true, false].map(|is_suspect| Failure::Interrupted { is_suspect });
        let waits = |failures: &[Failure]| (after(failures).is_delayed(UnixMillis(0)), after(failures).behind);
        assert_eq!(waits(&[oldest]), (false, 0));
        assert_eq!(waits(&[later, later]), (false, 0));
        assert_eq!(waits(&[later, oldest]), (true, 50));
    }

    #[test]
    fn a_job_is_exhausted_only_by_a_failure_of_its_own() {
        let shared = Failure::Interrupted { is_suspect: true };
        assert!(!after(&[shared, shared, shared, Failure::Abandoned]).is_exhausted(1));
        assert!(!after(&[shared, shared, Failure::Rejected]).is_exhausted(3));
        assert_eq!(after(&[shared, shared]).window(3), Some(1));
        assert!(after(&[shared, shared, Failure::Crashed]).is_exhausted(3));
        assert!(!after(&[Failure::Rejected; 50]).is_exhausted(0));
    }
}
