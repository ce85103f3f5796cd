//! Which brokers a backup has, and from where it takes their data while brokers move or are restored.

use rookery_admin::api::BackupFailure::{self, Interrupted, Unavailable};
use rookery_base::ids::{BrokerId, CellId, GroupId, LogIndex};
use rookery_metadata::{BrokerShards, MovePhase, State};
use serde::{Deserialize, Serialize};

/// By default, all brokers of a cluster that has no moves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Scope {
    /// Set in the backup of one broker.
    pub only: Option<BrokerId>,
    /// The index of the metadata when the backup began.
    began: LogIndex,
    /// The brokers that were being restored then.
    incomplete: Vec<BrokerId>,
}

impl Scope {
    /// Fails during the pause of a move, when neither set of shards is known to have all data.
    pub fn begin(state: &State, only: Option<BrokerId>) -> Result<Self, BackupFailure> {
        let incomplete = state.moves().map(|it| it.broker).filter(|id| state.is_restoring(*id)).collect();
        let scope = Self { only, began: state.applied(), incomplete };
        let switching = state.moves().filter(|it| it.phase.is_paused() && !it.is_restore());
        if let Some(broker) = switching.filter_map(|it| state.broker(it.broker)).find(|it| scope.has(state, it.id)) {
            return Err(Unavailable(format!("broker {} is switching to another home: try again later", broker.name)));
        }
        Ok(scope)
    }

    /// Whether the backup includes this broker. It skips brokers that were still being restored when the backup began.
    pub fn has(&self, state: &State, broker: BrokerId) -> bool {
        self.only.is_none_or(|only| only == broker)
            && !self.incomplete.contains(&broker)
            && !state.move_of(broker).is_some_and(|it| it.is_restore() && it.id > self.began)
    }

    /// Fails if a broker's data may have left the shards that are pinned for it.
    pub fn check(&self, state: &State) -> Result<(), BackupFailure> {
        if self.only.is_some_and(|only| state.broker(only).is_none()) {
            return Err(Interrupted("the broker was deleted during this backup".to_owned()));
        }
        match state.brokers().find(|it| self.may_have_switched(state, it.id) && self.has(state, it.id)) {
            Some(it) => {
                Err(Interrupted(format!("broker {} has moved during this backup: begin a new backup", it.name)))
            }
            None => Ok(()),
        }
    }

    /// A pause that was reverted does no harm. But the metadata knows that only of the latest move.
    fn may_have_switched(&self, state: &State, broker: BrokerId) -> bool {
        state.last_pause(broker) > self.began
            && state.move_of(broker).is_none_or(|it| {
                it.id > self.began || matches!(it.phase, MovePhase::Switching | MovePhase::Cleaning | MovePhase::Done)
            })
    }

    /// The shards to copy, sorted. A home without brokers is left out, so that a backup does not need its nodes.
    pub fn shards(&self, state: &State) -> Vec<GroupId> {
        match self.only.map(|only| state.broker_shards(only)) {
            Some(BrokerShards::Led(shards)) => shards.to_vec(),
            Some(BrokerShards::Cell(cell)) => state.shards_of(cell).collect(),
            None => {
                let cells = state.cells().filter(|cell| *cell == CellId::CLUSTER || state.has_brokers(*cell));
                cells.flat_map(|cell| state.shards_of(cell)).collect()
            }
        }
    }

    pub fn first_shard(&self, state: &State) -> GroupId {
        self.shards(state).first().copied().unwrap_or(GroupId(1))
    }

    pub fn next_shard(&self, state: &State, after: GroupId) -> Option<GroupId> {
        self.shards(state).into_iter().find(|shard| *shard > after)
    }
}

/// The cell whose store has a broker's retained messages. During a move, another cell has an outdated copy.
pub(crate) fn cell_with_retained(state: &State, broker: BrokerId) -> CellId {
    state.home(state.cell_of(broker)).filter(|home| !home.awaits_retained).map_or(CellId::CLUSTER, |home| home.id)
}
