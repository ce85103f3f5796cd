//! `Tick`: lets shard time pass.

use rookery_base::ids::Incarnation;
use serde::{Deserialize, Serialize};

use super::{ClaimKey, Outcome, ShardState, TAKEOVER_BURST};

/// A timer starts with the next tick. The leader proposes that tick within this fraction (1/8) of the timer's delay.
const STARTS_WITHIN: u64 = 8;

/// What a timer is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Timer {
    /// The expiry of a client's session.
    Session(ClaimKey),
    /// The delay of a client's will.
    Will(ClaimKey),
}

impl ShardState {
    /// Takes a reading of `by`'s clock. When the clock was read, `timers_set` timers had been set.
    ///
    /// The first reading of another incarnation adds nothing, because clocks of different nodes cannot be compared:
    /// shard time stands still for one tick when the leader changes. It also stands still while no timer is set; the
    /// next reading then counts as a first one.
    pub(super) fn tick(&mut self, by: Incarnation, millis: u64, timers_set: u64) -> Outcome {
        let before = self.time;
        match &mut self.ticker {
            Some((last_by, last)) if *last_by == by => {
                self.time = self.time.saturating_add(millis.saturating_sub(*last));
                *last = millis.max(*last);
            }
            other => *other = Some((by, millis)),
        }
        let now = self.time;
        self.start_timers(now - before, timers_set);
        self.buckets.retain(|_, bucket| {
            bucket.refill(now);
            bucket.tokens < TAKEOVER_BURST
        });
        self.fire_overdue();
        self.end_overdue();
        if self.buckets.is_empty() && self.next_due().is_none() {
            self.ticker = None;
        }
        Outcome::Done
    }

    /// Sets a timer, which would be due `at` if it had started with the last tick.
    pub(super) fn set_timer(&mut self, at: u64, timer: Timer) {
        self.timers_set = self.timers_set.saturating_add(1);
        self.unstarted.insert((at, timer), self.timers_set);
    }

    /// Starts the timers that were set before this tick's clock was read.
    ///
    /// The `added` time began at the previous tick, perhaps before the timer was set, so it does not count for the
    /// timer. A delay is therefore never too short, and too long by one tick at most.
    fn start_timers(&mut self, added: u64, timers_set: u64) {
        for ((at, timer), number) in std::mem::take(&mut self.unstarted) {
            let later = at.saturating_add(added);
            match &timer {
                Timer::Will(key) => {
                    if let Some(will) = self.due_wills.get_mut(key) {
                        will.at = later;
                        self.due.remove(&(at, key.clone()));
                        self.due.insert((later, key.clone()));
                    }
                }
                Timer::Session(key) => {
                    if let Some(session) = self.sessions.get_mut(key) {
                        session.ends = Some(later);
                        self.ending.remove(&(at, key.clone()));
                        self.ending.insert((later, key.clone()));
                    }
                }
            }
            if number > timers_set {
                self.unstarted.insert((later, timer), number);
            }
        }
    }

    /// Milliseconds of shard time until the leader must propose a tick: for the next timer that is due, or for one that
    /// has to start.
    pub(super) fn wanted_within(&self) -> Option<u64> {
        let left = |at: u64| at.saturating_sub(self.time);
        let begins = self.unstarted.first_key_value().map(|((at, _), _)| left(*at) / STARTS_WITHIN);
        self.next_due().map(left).into_iter().chain(begins).min()
    }
}
