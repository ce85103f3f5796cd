//! Prepares a node's process for a file descriptor for each client.

use std::io;

use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Most files that a node needs besides its client connections: for logs, other nodes, administrators, monitoring, and
/// tenants' hooks.
const FILES_BESIDE: u64 = 2048;
/// A table of so many descriptors takes 1 MiB in the kernel.
const MOST_RESERVED: u64 = 1 << 17;

/// Makes room for the `wanted` number of client connections. Returns how many the system allows.
pub(super) fn make_room(wanted: usize) -> usize {
    let files = raise_limit();
    let most = connections_within(files);
    if wanted > most {
        tracing::info!(
            files,
            wanted,
            most,
            "limits.connections is reduced, because this process may open too few files: raise `ulimit -n`"
        );
    }
    grow_table(files.min(MOST_RESERVED).min(FILES_BESIDE.saturating_add(wanted as u64)));
    wanted.min(most)
}

/// Raises the limit of open files as far as possible, and returns it.
fn raise_limit() -> u64 {
    let found = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: found.maximum, maximum: found.maximum });
    let now = if raised.is_ok() { found.maximum } else { found.current };
    now.unwrap_or(u64::MAX)
}

/// How many client connections leave enough `files` for logs, other nodes and administrators. A node that cannot open a
/// file for its log stops.
fn connections_within(files: u64) -> usize {
    let reserve = (files / 4).min(FILES_BESIDE);
    usize::try_from(files - reserve).unwrap_or(usize::MAX).max(1)
}

/// Linux doubles a process's table of descriptors when it is full, and `accept` waits until that is done. In a
/// reconnect storm, the listen queue can overflow meanwhile. The table never shrinks, so one high descriptor prevents that.
fn grow_table(files: u64) {
    let highest = i32::try_from(files.saturating_sub(1)).unwrap_or(i32::MAX);
    // After a failure, the table still grows on demand.
    drop(fcntl_dupfd_cloexec(io::stderr(), highest));
}

#[cfg(test)]
mod tests {
    use super::connections_within;

    #[test]
    fn clients_do_not_get_every_file() {
        assert_eq!([256, 1024, 1 << 20].map(connections_within), [192, 768, (1 << 20) - 2048]);
        assert_eq!(connections_within(0), 1);
    }
}
