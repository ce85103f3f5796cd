//! How much CPU time the threads of this process want. Time in the scheduler's queue counts too, so a busy machine and a
//! CPU quota show as well as a thread that cannot keep up.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// A process that has used less CPU time than this between two calls is idle.
const BUSY: Duration = Duration::from_millis(40);

/// By thread ID.
pub type ThreadTimes = BTreeMap<u32, ThreadTime>;

/// What is known of one thread.
#[derive(Debug)]
pub struct ThreadTime {
    name: String,
    /// How long it has run or waited for a CPU.
    wanted: Duration,
}

/// Reads the times, unless the process has been idle since it had used `cpu_time`. Brings `cpu_time` up to date.
pub fn read_if_busy(cpu_time: &mut Duration) -> ThreadTimes {
    let now = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    if now.saturating_sub(std::mem::replace(cpu_time, now)) < BUSY {
        return ThreadTimes::new();
    }
    let read = |thread: fs::DirEntry| {
        let file = |name| fs::read_to_string(thread.path().join(name)).ok();
        Some((thread.file_name().to_str()?.parse().ok()?, parse(&file("comm")?, &file("schedstat")?)?))
    };
    fs::read_dir("/proc/self/task").into_iter().flatten().flatten().filter_map(read).collect()
}

/// `schedstat` has the nanoseconds on a CPU, those in the queue, and the number of time slices.
fn parse(comm: &str, schedstat: &str) -> Option<ThreadTime> {
    let times = schedstat.split_whitespace().take(2).map(|nanos| nanos.parse().ok().map(Duration::from_nanos));
    Some(ThreadTime { name: comm.trim_end().to_owned(), wanted: times.sum::<Option<_>>()? })
}

/// The most time that one thread has wanted between two readings.
///
/// The times of the threads named `pool` are also added up and divided by `size`. When one of them blocks, another
/// takes over its tasks, so only the sum shows how busy the pool is.
pub fn busiest(before: &ThreadTimes, now: &ThreadTimes, (pool, size): (&str, u32)) -> Duration {
    let (mut most, mut of_pool) = (Duration::ZERO, Duration::ZERO);
    for (name, wanted) in wanted_between(before, now) {
        most = most.max(wanted);
        if name == pool {
            of_pool += wanted;
        }
    }
    most.max(of_pool / size.max(1))
}

/// The most time that one thread whose name begins with `prefix` has wanted between two readings.
pub fn busiest_named(before: &ThreadTimes, now: &ThreadTimes, prefix: &str) -> Duration {
    let named = wanted_between(before, now).filter(|(name, _)| name.starts_with(prefix));
    named.map(|(_, wanted)| wanted).max().unwrap_or_default()
}

fn wanted_between<'a>(before: &ThreadTimes, now: &'a ThreadTimes) -> impl Iterator<Item = (&'a str, Duration)> {
    now.iter().filter(|_| !before.is_empty()).map(|(id, thread)| {
        (thread.name.as_str(), thread.wanted.saturating_sub(before.get(id).map_or(Duration::ZERO, |it| it.wanted)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(all: &[(u32, &str, &str)]) -> ThreadTimes {
        all.iter().map(|(id, comm, schedstat)| (*id, parse(comm, schedstat).unwrap())).collect()
    }

    #[test]
    fn waiting_for_a_cpu_counts_and_the_first_reading_does_not() {
        let before = times(&[(1, "a\n", "100 50 3\n"), (2, "a\n", "900 0 1\n")]);
        let now = times(&[(1, "a\n", "110 450 4\n"), (2, "a\n", "1200 0 2\n")]);
        assert_eq!(busiest(&before, &now, ("pool", 1)), Duration::from_nanos(410));
        assert_eq!(busiest(&ThreadTimes::new(), &now, ("pool", 1)), Duration::ZERO);
    }

    #[test]
    fn threads_that_relieve_each_other_count_together() {
        let before = times(&[(1, "pool\n", "100 0 1\n"), (2, "pool\n", "0 0 1\n")]);
        let now = times(&[(1, "pool\n", "400 0 2\n"), (2, "pool\n", "300 0 2\n"), (3, "pool\n", "200 0 1\n")]);
        let busiest = [1, 2, 4].map(|size| busiest(&before, &now, ("pool", size)).as_nanos());
        assert_eq!(busiest, [800, 400, 300]);
    }

    #[test]
    fn threads_are_chosen_by_the_beginning_of_their_names() {
        let before = times(&[(1, "a-1\n", "0 0 1\n")]);
        let now = times(&[(1, "a-1\n", "100 0 2\n"), (2, "a-2\n", "200 0 2\n"), (3, "b\n", "900 0 1\n")]);
        assert_eq!(["a-", "c"].map(|prefix| busiest_named(&before, &now, prefix).as_nanos()), [200, 0]);
    }
}
