//! The queries by which moves and restores fill shards.

use std::time::Duration;

use rookery_base::ids::{BrokerId, GroupId};
use rookery_shard::{Batch, DiffRequest};
use serde::{Deserialize, Serialize};

use crate::Numbered;

/// Asks the leader of a source shard what its target lacks.
#[derive(Clone, Serialize, Deserialize)]
pub struct DiffShard {
    /// The source.
    pub shard: GroupId,
    /// The broker, and what the target has of it.
    pub request: DiffRequest,
    /// By how many milliseconds the time of the target's cell is behind the wall clocks.
    pub target_lag: i64,
}

impl Numbered for DiffShard {
    const NUMBER: u8 = 61;
    const DEADLINE: Duration = Duration::from_secs(10);
    type Response = Result<Batch, String>;
}

/// Whether a node has room for more data of a move or a restore. The reply has the cell's lag, as in
/// [`DiffShard::target_lag`].
#[derive(Clone, Serialize, Deserialize)]
pub struct RoomForCopy {
    /// The broker.
    pub broker: BrokerId,
    /// The shards that get its data.
    pub shards: Vec<GroupId>,
}

impl Numbered for RoomForCopy {
    const NUMBER: u8 = 70;
    const DEADLINE: Duration = Duration::from_secs(5);
    type Response = Result<i64, String>;
}
