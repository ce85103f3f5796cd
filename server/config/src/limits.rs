//! Section `limits`.

use std::time::Duration;

use rookery_base::limits::RECENT_MESSAGE_BYTES;

use super::error::ConfigError;
use super::values::Values;

/// The settings whose defaults depend on the memory of the process.
const FROM_MEMORY: [&str; 7] = [
    "limits.connections",
    "limits.buffer_mib",
    "limits.client_mib",
    "limits.session_mib",
    "limits.unauthenticated_mib",
    "limits.retained_mib",
    "limits.transfer_mib",
];
/// The memory besides that for transfers has so many parts. The parts that no limit gets are for the program and its caches.
const PARTS: usize = 64;
/// What an idle connection over TCP or WebSocket takes, bytes.
pub const CONNECTION_BYTES: usize = 3 << 10;
/// What TLS adds to that, bytes.
pub const TLS_CONNECTION_BYTES: usize = 4 << 10;
/// What a hub adds to that, bytes.
pub const HUB_CONNECTION_BYTES: usize = 8 << 10;
/// The least budget, bytes.
const LEAST_BYTES: usize = 16 << 20;
/// The least for transfers, bytes. With it, an ingest can take the largest request.
const LEAST_TRANSFER_BYTES: usize = 64 << 20;
/// The most that the largest answer of a hook and the largest push body take together, bytes.
const OVERSIZED_BYTES: usize = 128 << 20;
/// The most for the queues of credential checks, bytes.
const CHECK_BYTES: usize = 320 << 20;

/// The parts of `limits.transfer_mib`, in bytes. They are fixed, so that no kind of transfer waits for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferLimits {
    /// Bodies that ingests receive.
    pub ingest_bodies: u64,
    /// Segments that ingests convert, with their output.
    pub conversions: u64,
    /// Objects that ingests upload.
    pub uploads: u64,
    /// Bodies of push subscriptions.
    pub push_bodies: u64,
    /// Answers of hooks and event handlers.
    pub answers: u64,
}

/// Limits of the whole node, which depend on the size of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitsConfig {
    /// `limits.memory_mib`, in bytes; `None`: that of the cgroup or the machine.
    pub memory: Option<usize>,
    /// `limits.connections`.
    pub connections: usize,
    /// Bytes for all idle connections. `None` if `limits.connections` is set: then only their number is limited.
    pub connection_memory: Option<usize>,
    /// `limits.connections_per_address`.
    pub connections_per_address: usize,
    /// `limits.buffer_mib`, in bytes.
    pub buffers: usize,
    /// `limits.client_mib`, in bytes.
    pub clients: usize,
    /// `limits.session_mib`, in bytes.
    pub sessions: usize,
    /// Bytes of queued messages beyond which shards write files. At twice as many, they wait for the disk.
    pub recent: usize,
    /// `limits.unauthenticated_mib`, in bytes.
    pub unauthenticated: usize,
    /// Bytes of the credentials that wait for their checks. These may outlast their connections.
    pub checks: usize,
    /// `limits.retained_mib`, in bytes.
    pub retained: usize,
    /// `limits.transfer_mib`, in bytes.
    pub transfers: usize,
    /// `limits.sys_interval`; `None`: off.
    pub sys_interval: Option<Duration>,
    /// `limits.admission_delay_ms`.
    pub admission_delay: Duration,
    /// Which of [`FROM_MEMORY`] nobody has set.
    unset: [bool; FROM_MEMORY.len()],
}

impl LimitsConfig {
    pub(super) fn from_values(values: &Values) -> Result<Self, ConfigError> {
        let bytes = |key| values.integer(key).map(|mib| usize::try_from(mib << 20).unwrap_or(usize::MAX));
        let clients = bytes("limits.client_mib")?;
        // Whoever has sized a node by `client_mib` alone means its sessions too.
        let follows_clients = values.is_default("limits.session_mib") && !values.is_default("limits.client_mib");
        Ok(Self {
            memory: Some(bytes("limits.memory_mib")?).filter(|bytes| *bytes > 0),
            connections: values.integer("limits.connections")? as usize,
            connection_memory: None,
            connections_per_address: values.integer("limits.connections_per_address")? as usize,
            sys_interval: match values.integer("limits.sys_interval")? {
                0 => None,
                seconds => Some(Duration::from_secs(seconds)),
            },
            admission_delay: Duration::from_millis(values.integer("limits.admission_delay_ms")?),
            buffers: bytes("limits.buffer_mib")?,
            clients,
            sessions: if follows_clients { clients.saturating_mul(2) } else { bytes("limits.session_mib")? },
            recent: RECENT_MESSAGE_BYTES,
            unauthenticated: bytes("limits.unauthenticated_mib")?,
            checks: CHECK_BYTES,
            retained: bytes("limits.retained_mib")?,
            transfers: bytes("limits.transfer_mib")?,
            unset: FROM_MEMORY.map(|key| values.is_default(key)),
        })
    }

    /// For a process that may take `memory` bytes. Lowers the limits that nobody has set.
    #[must_use]
    pub fn within(mut self, memory: usize) -> Self {
        let transfers = (memory / 8).max(LEAST_TRANSFER_BYTES);
        let part = memory.saturating_sub(transfers) / PARTS;
        let parts = |count: usize| (count * part).max(LEAST_BYTES);
        self.recent = self.recent.min(parts(4) / 2);
        self.checks = self.checks.min(2 * part).max(LEAST_BYTES / 4);
        let [connections_are_unset, ..] = self.unset;
        let largest = CONNECTION_BYTES + TLS_CONNECTION_BYTES + HUB_CONNECTION_BYTES;
        self.connection_memory = connections_are_unset.then(|| parts(12).min(self.connections * largest));
        let limits = [
            (&mut self.connections, parts(12) / CONNECTION_BYTES),
            (&mut self.buffers, parts(8)),
            (&mut self.clients, parts(8)),
            (&mut self.sessions, parts(16)),
            (&mut self.unauthenticated, parts(2)),
            (&mut self.retained, parts(6)),
            (&mut self.transfers, transfers),
        ];
        for ((limit, lower), unset) in limits.into_iter().zip(self.unset) {
            if unset {
                *limit = lower.min(*limit);
            }
        }
        self
    }

    /// Divides `limits.transfer_mib`. The remainder is for one answer and one push body that are too large for their parts.
    pub fn transfer_parts(&self) -> TransferLimits {
        let oversized = OVERSIZED_BYTES.min(self.transfers / 16 * 5);
        let unit = (self.transfers - oversized) as u64 / 11;
        TransferLimits {
            ingest_bodies: 2 * unit,
            conversions: 3 * unit,
            uploads: 2 * unit,
            push_bodies: 2 * unit,
            answers: 2 * unit,
        }
    }

    /// The sum of all limits, in bytes.
    pub fn total(&self) -> usize {
        let budgets = [self.buffers, self.clients, self.sessions, self.unauthenticated, self.retained, self.transfers];
        let connections = self.connection_memory.unwrap_or(self.connections * CONNECTION_BYTES);
        budgets.into_iter().fold(connections + 2 * self.recent + self.checks, usize::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::TransferLimits;
    use crate::{Config, Flags};

    const MIB: usize = 1 << 20;

    #[test]
    fn a_memory_limit_lowers_the_defaults_and_nothing_that_is_set() {
        let within = |set: &[(&str, &str)], memory| {
            let set = set.iter().map(|(name, value)| (name.into(), value.into()));
            let limits = Config::load(None, set, &Flags::default()).unwrap().limits.within(memory);
            let bytes = [limits.buffers, limits.clients, limits.unauthenticated, limits.retained, limits.transfers];
            (limits.connections, bytes.map(|bytes| bytes / MIB))
        };
        assert_eq!(within(&[], 1024 * MIB), (57_344, [112, 112, 28, 84, 128]));
        assert_eq!(within(&[], usize::MAX), (100_000, [2048, 4096, 256, 2048, 2048]));
        assert_eq!(within(&[("ROOKERY_LIMITS_BUFFER_MIB", "2048")], 64 * MIB), (5461, [2048, 16, 16, 16, 64]));
    }

    #[test]
    fn connections_have_a_budget_of_bytes_unless_their_number_is_set() {
        let memory = |set: Option<&str>| {
            let set = set.map(|value| ("ROOKERY_LIMITS_CONNECTIONS".into(), value.into()));
            Config::load(None, set, &Flags::default()).unwrap().limits.within(1024 * MIB).connection_memory
        };
        assert_eq!([None, Some("50000")].map(memory), [Some(168 * MIB), None]);
    }

    #[test]
    fn the_defaults_add_up_to_less_than_the_memory() {
        let defaults = Config::load(None, [], &Flags::default()).unwrap().limits;
        for memory in (256..100_000).step_by(64).map(|mib| mib * MIB) {
            assert!(defaults.within(memory).total() < memory, "{} MiB", memory / MIB);
        }
    }

    #[test]
    fn the_kinds_of_transfers_add_up_to_their_limit_with_usual_packets() {
        let defaults = Config::load(None, [], &Flags::default()).unwrap().limits;
        for memory in (256..100_000).step_by(64).map(|mib| mib * MIB) {
            let limits = defaults.within(memory);
            let TransferLimits { ingest_bodies, conversions, uploads, push_bodies, answers } = limits.transfer_parts();
            // The largest answer has 16 MiB, and the largest push body 6. Up to a quarter of a part counts there.
            let oversized = (16_u64 << 20).saturating_sub(answers / 4) + (6_u64 << 20).saturating_sub(push_bodies / 4);
            let sum = ingest_bodies + conversions + uploads + push_bodies + answers + oversized;
            assert!(sum <= limits.transfers as u64, "{} MiB", memory / MIB);
            assert!(ingest_bodies / 2 >= 4 << 20, "a lone ingest takes the largest request");
        }
    }

    #[test]
    fn the_memory_for_sessions_follows_that_for_clients_unless_it_is_set() {
        let sessions = |set: &[(&str, &str)]| {
            let set = set.iter().map(|(name, value)| (format!("ROOKERY_LIMITS_{name}_MIB").into(), value.into()));
            crate::fit_memory(Config::load(None, set, &Flags::default()).unwrap()).limits.sessions / MIB
        };
        assert_eq!(sessions(&[("MEMORY", "1024")]), 224);
        assert_eq!(sessions(&[("MEMORY", "1024"), ("CLIENT", "50")]), 100);
        assert_eq!(sessions(&[("MEMORY", "1024"), ("CLIENT", "50"), ("SESSION", "500")]), 500);
    }
}
