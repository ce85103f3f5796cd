//! Section `limits`.

use std::time::Duration;

use super::error::ConfigError;
use super::values::Values;

/// The settings whose defaults depend on the memory of the process.
const FROM_MEMORY: [&str; 6] = [
    "limits.connections",
    "limits.buffer_mib",
    "limits.client_mib",
    "limits.unauthenticated_mib",
    "limits.retained_mib",
    "limits.transfer_mib",
];
/// What a connection takes with its task, its session and TLS, bytes.
const CONNECTION_BYTES: usize = 16 << 10;
/// The least budget, bytes.
const LEAST_BYTES: usize = 16 << 20;
/// The least for transfers, bytes. With it, two tenants can each get the largest answer of a hook.
const LEAST_TRANSFER_BYTES: usize = 64 << 20;

/// Limits of the whole node, which depend on the size of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitsConfig {
    /// `limits.connections`.
    pub connections: usize,
    /// `limits.connections_per_address`.
    pub connections_per_address: usize,
    /// `limits.buffer_mib`, in bytes.
    pub buffers: usize,
    /// `limits.client_mib`, in bytes.
    pub clients: usize,
    /// `limits.unauthenticated_mib`, in bytes.
    pub unauthenticated: usize,
    /// `limits.retained_mib`, in bytes.
    pub retained: usize,
    /// `limits.transfer_mib`, in bytes.
    pub transfers: usize,
    /// `limits.sys_interval`; `None`: off.
    pub sys_interval: Option<Duration>,
    /// Which of [`FROM_MEMORY`] nobody has set.
    unset: [bool; FROM_MEMORY.len()],
}

impl LimitsConfig {
    pub(super) fn from_values(values: &Values) -> Result<Self, ConfigError> {
        let bytes = |key| values.integer(key).map(|mib| usize::try_from(mib << 20).unwrap_or(usize::MAX));
        Ok(Self {
            connections: values.integer("limits.connections")? as usize,
            connections_per_address: values.integer("limits.connections_per_address")? as usize,
            sys_interval: match values.integer("limits.sys_interval")? {
                0 => None,
                seconds => Some(Duration::from_secs(seconds)),
            },
            buffers: bytes("limits.buffer_mib")?,
            clients: bytes("limits.client_mib")?,
            unauthenticated: bytes("limits.unauthenticated_mib")?,
            retained: bytes("limits.retained_mib")?,
            transfers: bytes("limits.transfer_mib")?,
            unset: FROM_MEMORY.map(|key| values.is_default(key)),
        })
    }

    /// For a process that may take `memory` bytes. Lowers the limits that nobody has set.
    #[must_use]
    pub fn within(mut self, memory: usize) -> Self {
        let part = |parts: usize| (memory / parts).max(LEAST_BYTES);
        let limits = [
            (&mut self.connections, (memory / CONNECTION_BYTES).max(1)),
            (&mut self.buffers, part(4)),
            (&mut self.clients, part(4)),
            (&mut self.unauthenticated, part(8)),
            (&mut self.retained, part(4)),
            (&mut self.transfers, part(16).max(LEAST_TRANSFER_BYTES)),
        ];
        for ((limit, lower), unset) in limits.into_iter().zip(self.unset) {
            if unset {
                *limit = lower.min(*limit);
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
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
        assert_eq!(within(&[], 1024 * MIB), (65_536, [256, 256, 128, 256, 64]));
        assert_eq!(within(&[], usize::MAX), (100_000, [2048, 4096, 256, 2048, 512]));
        assert_eq!(within(&[("ROOKERY_LIMITS_BUFFER_MIB", "2048")], 64 * MIB), (4096, [2048, 16, 16, 16, 64]));
    }
}
