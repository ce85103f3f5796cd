//! Finds how much memory the node may use, and divides it.

use std::path::Path;

use super::{Config, cgroup};

/// `config` with defaults that fit into `limits.memory_mib`, or else into the cgroup and the machine.
pub fn fit(mut config: Config) -> Config {
    let Some(memory) = config.limits.memory.or_else(|| available(|path| std::fs::read_to_string(path).ok())) else {
        tracing::warn!("the size of this machine's memory is unknown: set limits.memory_mib");
        return config;
    };
    config.limits = config.limits.within(memory);
    config.limits.memory = Some(memory);
    let limits = &config.limits;
    tracing::info!(
        memory_mib = memory >> 20,
        connections = limits.connections,
        buffer_mib = limits.buffers >> 20,
        client_mib = limits.clients >> 20,
        session_mib = limits.sessions >> 20,
        unauthenticated_mib = limits.unauthenticated >> 20,
        retained_mib = limits.retained >> 20,
        transfer_mib = limits.transfers >> 20,
        "limits that are not set are taken from this node's memory"
    );
    if limits.total() > memory {
        tracing::warn!(
            memory_mib = memory >> 20,
            limits_mib = limits.total() >> 20,
            "the limits add up to more than this node's memory, so clients can exhaust it: lower them, or add memory"
        );
    }
    config
}

/// The cgroup's limit or the machine's memory, whichever is less, in bytes.
fn available(read: impl Fn(&Path) -> Option<String>) -> Option<usize> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| {
        let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
        total.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
    });
    let least = machine.into_iter().chain(cgroup::memory_limit(read)).min()?;
    Some(usize::try_from(least).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_counts_unless_the_cgroup_has_less() {
        let with_limit = |limit: &str| {
            available(|path| match path.to_str()? {
                "/proc/meminfo" => Some("MemTotal:       4 kB\nMemFree:        1 kB\n".to_owned()),
                "/proc/self/cgroup" => Some("0::/\n".to_owned()),
                _ => Some(limit.to_owned()),
            })
        };
        assert_eq!(["max", "9000", "3000"].map(with_limit), [Some(4096), Some(4096), Some(3000)]);
        assert_eq!(available(|_| None), None);
    }
}
