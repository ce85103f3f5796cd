//! How long a broker's connecting clients wait before they give up, and who can therefore still be served in time.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_base::clock::Moment;

use super::waiters::{Order, Pick};

/// How long the broker's clients count as impatient after one has given up.
const REMEMBERED: Duration = Duration::from_secs(10);
/// For so long, the listeners are told about it. They look several times a second.
const ANNOUNCED: Duration = Duration::from_secs(1);
/// The resolution of waits.
const STEP: Duration = Duration::from_millis(250);
/// Hang-ups are noticed late, so the timeout is near the shortest waits. One in so many may be shorter, for other reasons.
const OUTLIERS: u32 = 20;
/// At this many waits, the counts are halved. So newer waits weigh more.
const MOST_WAITS: u32 = 1024;
/// The timeout may be so much longer than its estimate, which lacks the time in the listener's backlog.
const MOST_ERROR: Duration = Duration::from_millis(1500);
/// A client that has waited for less is always worth a try.
const FRESH: Duration = Duration::from_millis(750);
/// A client that has waited for less may have only just lost its previous connection.
const JUST_RETURNED: Duration = Duration::from_millis(700);
/// The newest client gets one out of this many turns, so that clients with unusually short timeouts do not starve.
const NEWEST_EVERY: u32 = 16;
/// So many turns go to the newest for each client that gives up after its turn. That bounds the work that is wasted if the
/// timeout is overestimated.
const NEWEST_PER_MISS: u32 = 8;
const MOST_FOR_NEWEST: u32 = 256;

/// Exists while clients give up.
#[derive(Debug, Default)]
pub(super) struct Patience {
    last_given_up: Moment,
    /// How many clients were found gone after each number of steps.
    waits: BTreeMap<u32, u32>,
    /// The estimate of the clients' timeout, as of the last tick.
    timeout: Option<Duration>,
    /// The longest time from turn to CONNACK. It decays with each CONNECT.
    slowest: Duration,
    /// The moving average of that time.
    average: Duration,
    turns: u32,
    /// So many of the next turns go to the newest clients.
    turns_for_newest: u32,
}

impl Patience {
    /// `waited` is `None` for a client that had its turn.
    pub fn note_given_up(&mut self, now: Moment, waited: Option<Duration>) {
        self.last_given_up = now;
        match waited {
            Some(waited) => *self.waits.entry(waited.div_duration_f32(STEP) as u32).or_default() += 1,
            None => self.turns_for_newest = MOST_FOR_NEWEST.min(self.turns_for_newest + NEWEST_PER_MISS),
        }
    }

    pub fn has_just_given_up(&self, now: Moment) -> bool {
        now.since(self.last_given_up) < ANNOUNCED
    }

    /// A client has got its turn.
    pub fn note_turn(&mut self) {
        self.turns = (self.turns + 1) % NEWEST_EVERY;
        self.turns_for_newest = self.turns_for_newest.saturating_sub(1) + u32::from(self.turns == 0);
    }

    /// A CONNECT was in flight for so long after its turn.
    pub fn note_delay(&mut self, delay: Duration) {
        self.slowest = delay.max(self.slowest * 31 / 32);
        self.average = (self.average * 7 + delay) / 8;
    }

    /// Returns whether clients still give up.
    pub fn tick(&mut self, now: Moment) -> bool {
        let total: u32 = self.waits.values().sum();
        let mut shorter = 0;
        let first_usual = self.waits.iter().find(|(_, count)| {
            shorter += **count;
            shorter > total / OUTLIERS
        });
        self.timeout = first_usual.map(|(steps, _)| STEP * *steps);
        if total >= MOST_WAITS {
            self.waits.values_mut().for_each(|count| *count /= 2);
        }
        now.since(self.last_given_up) < REMEMBERED
    }

    /// Who gets the next turn. The newest clients are the least likely to give up. But while the broker
    /// `loses_connections`, they cost the most, because many must wait for their previous connection or its will.
    pub fn order(&self, now: Moment, loses_connections: bool) -> Order {
        let Some(timeout) = self.timeout else { return Order::newest_first() };
        // A client's timer starts before its CONNECT arrives.
        let too_long = (timeout * 9 / 10).saturating_sub(self.slowest).max(FRESH);
        let outlasted = (timeout + MOST_ERROR.min(timeout / 2)).max(too_long);
        let at_risk = Moment(now.0.saturating_sub(outlasted))..Moment(now.0.saturating_sub(too_long));
        let pick = if too_long == FRESH || self.turns_for_newest > 0 {
            Pick::Newest
        } else if loses_connections {
            Pick::OldestUntil(Moment(now.0.saturating_sub(JUST_RETURNED.min(too_long / 2))))
        } else {
            Pick::Oldest
        };
        Order::InTime { at_risk, pick }
    }

    /// Who gets a turn if [`Patience::order`] finds nobody. The room would stay unused, so a client at risk is worth a
    /// try if an average CONNECT would be in time.
    pub fn order_for_spare_room(&self, now: Moment) -> Option<Order> {
        let too_long = self.timeout?.saturating_sub(self.average);
        let too_late = Moment::default()..Moment(now.0.saturating_sub(too_long));
        Some(Order::InTime { at_risk: too_late, pick: Pick::Newest })
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const NOW: Moment = Moment(Duration::from_secs(100));

    fn give_up(patience: &mut Patience, millis: impl IntoIterator<Item = u64>) {
        millis.into_iter().for_each(|waited| patience.note_given_up(NOW, Some(Duration::from_millis(waited))));
        assert!(patience.tick(NOW));
    }

    /// The waits at which clients are passed over, in milliseconds.
    fn passed_over(patience: &Patience) -> Range<u128> {
        let Order::InTime { at_risk: arrivals, .. } = patience.order(NOW, false) else { panic!("nobody gives up") };
        NOW.since(arrivals.end).as_millis()..NOW.since(arrivals.start).as_millis()
    }

    #[test]
    fn the_timeout_is_found_among_late_reports_and_a_few_early_hang_ups() {
        let mut patience = Patience::default();
        give_up(&mut patience, (5000..8000).step_by(10).chain([10, 20, 900]));
        assert_eq!(passed_over(&patience), 4500..6500);
    }

    #[test]
    fn slow_connects_leave_less_time_to_wait_until_quick_ones_follow() {
        let mut patience = Patience::default();
        give_up(&mut patience, [5000]);
        patience.note_delay(Duration::from_secs(3));
        assert_eq!(passed_over(&patience).start, 1500);
        patience.note_delay(Duration::from_secs(9));
        assert_eq!(passed_over(&patience).start, FRESH.as_millis());
        (0..200).for_each(|_| patience.note_delay(Duration::from_millis(500)));
        assert_eq!(passed_over(&patience).start, 4000);
    }

    #[test]
    fn a_client_that_hangs_up_at_once_makes_nobody_wait() {
        let mut patience = Patience::default();
        give_up(&mut patience, [100]);
        assert!(passed_over(&patience).is_empty());
    }

    #[test]
    fn the_estimate_follows_a_new_timeout_and_ends_when_nobody_gives_up() {
        let mut patience = Patience::default();
        give_up(&mut patience, [2000; 1000]);
        (0..10).for_each(|_| give_up(&mut patience, [10_000; 1000]));
        assert_eq!(passed_over(&patience), 9000..11_500);
        assert!(!patience.tick(NOW + REMEMBERED));
    }
}
