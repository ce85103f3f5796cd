//! Reads the CPU time and the memory of processes from /proc.

use std::io;

use super::BenchError;

/// USER_HZ: the unit of /proc/PID/stat on Linux, whatever the kernel's own tick is.
const TICKS_PER_SECOND: f64 = 100.0;

/// CPU seconds that the processes have used so far: user and system time of all threads, ended ones included.
pub(super) fn cpu_seconds(pids: &[u32]) -> Result<f64, BenchError> {
    let mut sum = 0.0;
    for &pid in pids {
        sum += cpu_of(pid).map_err(|error| BenchError::Process { pid, error })?;
    }
    Ok(sum)
}

/// CPU seconds of this process.
pub(super) fn own_cpu_seconds() -> f64 {
    cpu_of(std::process::id()).unwrap_or(0.0)
}

/// Resident memory of each of these processes, bytes.
pub(super) fn memory(pids: &[u32]) -> Result<Vec<u64>, BenchError> {
    let of = |&pid: &u32| match std::fs::read_to_string(format!("/proc/{pid}/status")) {
        Ok(status) => Ok(field(&status, "VmRSS:")),
        Err(error) => Err(BenchError::Process { pid, error }),
    };
    pids.iter().map(of).collect()
}

/// Highest resident memory of each process since its start, summed, bytes.
pub(super) fn peak_memory(pids: &[u32]) -> u64 {
    pids.iter()
        .filter_map(|pid| std::fs::read_to_string(format!("/proc/{pid}/status")).ok())
        .map(|s| field(&s, "VmHWM:"))
        .sum()
}

fn cpu_of(pid: u32) -> io::Result<f64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    ticks(&stat)
        .map(|t| t as f64 / TICKS_PER_SECOND)
        .ok_or_else(|| io::Error::other("unexpected format of /proc/PID/stat"))
}

/// Fields 14 and 15 (utime, stime). The second field is a name in parentheses, which may contain spaces and
/// parentheses.
fn ticks(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(11);
    Some(fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?)
}

fn field(status: &str, name: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    line.split_ascii_whitespace().next().and_then(|kib| kib.parse::<u64>().ok()).unwrap_or(0) * 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_proc_says() {
        let stat = "12 (a ) b) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0 20 0 1";
        assert_eq!(ticks(stat), Some(200));
        assert_eq!(ticks("12 (x) S"), None);
        let status = "VmPeak:\t 9 kB\nVmHWM:\t    2048 kB\nVmRSS:\t 1024 kB\n";
        assert_eq!((field(status, "VmHWM:"), field(status, "VmRSS:")), (2 << 20, 1 << 20));
    }
}
