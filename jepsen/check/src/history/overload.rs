//! What the suite measures while it overloads a cluster. That load is too large to record each operation.

use serde::{Deserialize, Serialize};

use super::Time;

/// The family of the faults that overload a cluster.
pub const FAMILY: &str = "overload";
/// What the client IDs of the quiet tenant begin with.
pub const QUIET_PREFIX: &str = "quiet-";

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

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Measurement {
    /// The last level of a fault is ten times the capacity.
    Level(Level),
    /// An impatient fleet returned at once, and `served` of it were connected after `took`. With long timeouts it needs
    /// `patient`: at once or in turns, whichever is faster.
    Return { devices: usize, served: usize, took: Time, patient: Time },
    /// How long after the load a new client of the same tenant was served as fast as before. It is a lower bound if the
    /// suite `gave_up`.
    Recovery { took: Time, gave_up: bool },
    /// How many of the load's acknowledged messages were looked for afterwards, and not found.
    Audit { acknowledged: usize, missing: usize },
    /// How often the lease of a node expired.
    LeasesLost(u64),
}
