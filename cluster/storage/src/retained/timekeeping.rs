//! The rules by which wall clocks affect the cluster time. No single clock decides, unless the cluster has one node.
//!
//! While nodes run, the cluster time advances with their monotonic clocks, so setting a wall clock changes no message's
//! age. Wall clocks answer two questions only: how long the whole cluster was down ([`after_downtime`]), and which date
//! a cluster time stands for ([`Lag`]).

use std::time::Duration;

use rookery_base::clock::UnixMillis;

/// Smaller differences between clocks come from measuring them, and are ignored.
pub const CLOCK_NOISE: Duration = Duration::from_millis(500);

/// By how many milliseconds the cluster time is behind a wall clock. Negative if it is ahead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lag(pub i64);

impl Lag {
    /// The lag of `cluster` behind `wall`, which were read at the same moment.
    pub fn between(cluster: UnixMillis, wall: UnixMillis) -> Self {
        let millis = |time: UnixMillis| i64::try_from(time.0).unwrap_or(i64::MAX);
        Self(millis(wall) - millis(cluster))
    }

    /// The date that a cluster time stands for.
    pub fn date_of(self, cluster: UnixMillis) -> UnixMillis {
        UnixMillis(cluster.0.saturating_add_signed(self.0))
    }

    /// The cluster time that stands for a date.
    pub fn cluster_time_of(self, date: UnixMillis) -> UnixMillis {
        UnixMillis(date.0.saturating_add_signed(self.0.saturating_neg()))
    }

    /// How far two lags are apart.
    pub fn distance(self, other: Self) -> Duration {
        Duration::from_millis(self.0.abs_diff(other.0))
    }

    /// The cluster's lag, given the lags behind the `clocks` of all live nodes. It moves only as far as a majority of
    /// them demands.
    #[must_use]
    pub fn follow(self, clocks: &[Self]) -> Self {
        let mut clocks = clocks.to_vec();
        clocks.sort_unstable();
        let Some(&most) = clocks.get(clocks.len() / 2) else { return self };
        let least = clocks[(clocks.len() - 1) / 2];
        let next = self.clamp(least, most);
        if next.distance(self) > CLOCK_NOISE { next } else { self }
    }
}

/// What a starting node thinks the cluster time is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Estimate {
    /// The time by its wall clock.
    pub now: UnixMillis,
    /// A time that the cluster has certainly reached. `None` if the node has never served.
    pub earliest: Option<UnixMillis>,
}

impl Estimate {
    /// `last` is the last cluster time on the node's disk, and `lag` the last lag behind its own wall clock.
    ///
    /// A negative lag is not applied. The clock may have been wrong then and right now, and the difference would count
    /// as downtime.
    pub fn new(wall: UnixMillis, last: Option<UnixMillis>, lag: Lag) -> Self {
        let now = lag.max(Lag(0)).cluster_time_of(wall).max(last.unwrap_or_default());
        Self { now, earliest: last }
    }
}

/// The cluster time after all of the `members` were down, from the `estimates` of those that have started: the latest
/// time that a majority has reached. If fewer have started, all of them must have reached it, and they must be two at
/// least. So one clock can make messages expire late, but not early.
pub fn after_downtime(estimates: &[Estimate], members: usize) -> UnixMillis {
    let mut times: Vec<UnixMillis> = estimates.iter().map(|estimate| estimate.now).collect();
    times.sort_unstable();
    let majority = members.max(times.len()) / 2 + 1;
    let reached = times.get(times.len().saturating_sub(majority)).copied().unwrap_or_default();
    match estimates.iter().filter_map(|estimate| estimate.earliest).max() {
        Some(earliest) if times.len() < majority.min(2) => earliest,
        Some(earliest) => reached.max(earliest),
        None => reached,
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const DAY: i64 = 86_400_000;
    const STOPPED: UnixMillis = UnixMillis(1_800_000_000_000);

    fn day(number: i64) -> UnixMillis {
        Lag(number * DAY).date_of(STOPPED)
    }

    /// The cluster time after a restart at which the wall clocks show these days.
    fn restart(days: &[i64], members: usize) -> UnixMillis {
        let estimate = |number: &i64| Estimate::new(day(*number), Some(STOPPED), Lag(0));
        after_downtime(&Vec::from_iter(days.iter().map(estimate)), members)
    }

    #[test]
    fn the_majority_says_how_long_the_cluster_was_down() {
        assert_eq!(restart(&[2], 1), day(2));
        assert_eq!(restart(&[2, 365, 2], 3), day(2));
        assert_eq!(restart(&[2, -365, 2], 3), day(2));
        assert_eq!(restart(&[365, 2], 3), day(2));
        assert_eq!(restart(&[2, 2], 4), day(2));
        assert_eq!(restart(&[365, 365, 2], 5), day(2));
    }

    #[test]
    fn downtime_in_doubt_does_not_count() {
        assert_eq!(restart(&[-2], 1), STOPPED);
        assert_eq!(restart(&[2, -365], 3), STOPPED);
        assert_eq!(restart(&[365], 2), STOPPED);
    }

    #[test]
    fn a_correction_before_the_stop_is_no_downtime() {
        assert_eq!(Estimate::new(day(3), Some(STOPPED), Lag(2 * DAY)).now, day(1));
        assert_eq!(Estimate::new(day(1), Some(STOPPED), Lag(-365 * DAY)).now, day(1));
    }

    #[test]
    fn dates_follow_a_majority_of_the_clocks_in_both_directions() {
        let follow = |from: i64, days: &[i64]| {
            Lag(from * DAY).follow(&Vec::from_iter(days.iter().map(|days| Lag(days * DAY)))).0 / DAY
        };
        assert_eq!(follow(0, &[2]), 2);
        assert_eq!(follow(0, &[2, 0, 0]), 0);
        assert_eq!(follow(0, &[2, 0, 2]), 2);
        assert_eq!(follow(0, &[-365, -365, 0]), -365);
        assert_eq!([follow(2, &[2, 365]), follow(2, &[2, -365])], [2, 2], "half of the clocks are no majority");
        assert_eq!(Lag(0).follow(&[Lag(30), Lag(40), Lag(50)]), Lag(0));
    }

    proptest! {
        #[test]
        fn a_minority_of_wrong_clocks_expires_nothing_early(
            wrong in vec(-999..999_i64, 0..4),
            more_right in 1..4_usize,
            down in 0..30_i64,
            absent in 0..7_usize,
        ) {
            let members = 2 * wrong.len() + more_right;
            let mut days = wrong;
            days.resize(members, down);
            prop_assert_eq!(restart(&days, members), day(down));
            // Only nodes with right clocks stay away, and a node waits for half of the members.
            days.truncate(members - absent.min(members / 2));
            prop_assert!((STOPPED..=day(down)).contains(&restart(&days, members)));
        }

        #[test]
        fn a_minority_of_wrong_clocks_changes_no_date(wrong in vec(any::<i64>(), 0..4), from in -9..9_i64, to in -9..9_i64) {
            let mut clocks = Vec::from_iter(wrong.iter().copied().map(Lag));
            clocks.resize(2 * wrong.len() + 1, Lag(to * DAY));
            prop_assert_eq!(Lag(from * DAY).follow(&clocks), Lag(to * DAY));
        }
    }
}
