//! What the suite measures while it overloads a cluster. That load is too large to record each operation.

use serde::{Deserialize, Serialize};

use super::Time;

/// The family of the faults that overload a cluster.
pub const FAMILY: &str = "overload";
/// What the client IDs of the quiet tenant begin with.
pub const QUIET_PREFIX: &str = "quiet-";

/// The highest load, as a multiple of the most useful work before it.
pub const HIGHEST: f64 = 10.0;

/// The best of several results owes at most this share to chance. If a repetition falls further, the broker has collapsed.
const MOST_CHANCE: f64 = 0.2;

/// The useful work that counts for the best level, after its load was offered again.
pub fn confirmed(best: f64, repeated: f64) -> f64 {
    repeated.max(best * (1.0 - MOST_CHANCE))
}

/// The throughput at one level of load, in operations a second.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Level {
    /// What the clients wanted to do.
    pub offered: f64,
    /// What they began. It is less if all of them were waiting for answers.
    pub begun: f64,
    /// What succeeded while its client was still waiting.
    pub useful: f64,
}

/// What a node uses: anonymous resident memory, open files, and disk space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub memory_mib: u64,
    pub files: u64,
    pub disk_mib: u64,
}

impl Usage {
    /// The higher value of each field.
    pub fn highest(self, other: Self) -> Self {
        Self {
            memory_mib: self.memory_mib.max(other.memory_mib),
            files: self.files.max(other.files),
            disk_mib: self.disk_mib.max(other.disk_mib),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Measurement {
    /// The last level of a fault is ten times the capacity.
    Level(Level),
    /// The load of the best level so far was offered again, and this result [corrects](confirmed) that level.
    Repeated(Level),
    /// An impatient fleet returned at once, and `served` of it were connected after `took`. With long timeouts it needs
    /// `patient`: at once or in turns, whichever is faster.
    Return { devices: usize, served: usize, took: Time, patient: Time },
    /// How long after the load a new client of the same tenant was served as fast as before. It is a lower bound if the
    /// suite `gave_up`.
    Recovery { took: Time, gave_up: bool },
    /// How many of the load's acknowledged messages were looked for afterwards, and not found.
    Audit { acknowledged: usize, missing: usize },
    /// The longest time that a new client of another broker needed to connect.
    QuietConnect(Time),
    /// The longest time that a publish over HTTP took for a client of another broker, over an open connection.
    QuietRequest(Time),
    /// The longest time that a call to the administration API took: a change over gRPC, or a read over REST.
    Administration(Time),
    /// The throttled resource that a node's metrics have named as the bottleneck, together with the broker of the load.
    Bottleneck(Option<String>),
    /// How often the lease of a node expired.
    LeasesLost(u64),
    /// The highest usage of any node. It is sampled at even intervals under a steady load.
    Usage(Usage),
}
