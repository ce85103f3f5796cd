//! How much CPU time the threads of this process want. Time in the scheduler's queue counts too, so a busy machine and a
//! CPU quota show as well as a thread that cannot keep up.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// A process that has used less CPU time than this between two calls is idle.
const BUSY: Duration = Duration::from_millis(40);

/// For each thread ID, how long the thread has run or waited for a CPU.
pub type ThreadTimes = BTreeMap<u32, Duration>;

/// Reads the times, unless the process has been idle since it had used `cpu_time`. Brings `cpu_time` up to date.
pub fn read_if_busy(cpu_time: &mut Duration) -> ThreadTimes {
    let now = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    if now.saturating_sub(std::mem::replace(cpu_time, now)) < BUSY {
        return ThreadTimes::new();
    }
    let read = |thread: fs::DirEntry| {
        let time = parse(&fs::read_to_string(thread.path().join("schedstat")).ok()?)?;
        Some((thread.file_name().to_str()?.parse().ok()?, time))
    };
    fs::read_dir("/proc/self/task").into_iter().flatten().flatten().filter_map(read).collect()
}

/// The file has the nanoseconds on a CPU, those in the queue, and the number of time slices.
fn parse(schedstat: &str) -> Option<Duration> {
    schedstat.split_whitespace().take(2).map(|nanos| nanos.parse().ok().map(Duration::from_nanos)).sum()
}

/// The most time that one thread has wanted between two readings.
pub fn busiest(before: &ThreadTimes, now: &ThreadTimes) -> Duration {
    now.iter().filter_map(|(thread, time)| time.checked_sub(*before.get(thread)?)).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_a_cpu_counts_and_a_new_thread_does_not() {
        let times = |all: &[(u32, &str)]| ThreadTimes::from_iter(all.iter().map(|(id, it)| (*id, parse(it).unwrap())));
        let before = times(&[(1, "100 50 3\n"), (2, "900 0 1\n")]);
        let now = times(&[(1, "110 450 4\n"), (2, "1200 0 2\n"), (3, "5000 0 1\n")]);
        assert_eq!(busiest(&before, &now), Duration::from_nanos(410));
    }
}
