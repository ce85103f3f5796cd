//! Coordinates [the moves of brokers](../../../../docs/internals/moves.md) that the metadata assigns to this node.

pub(super) mod load;
mod phases;
mod progress;
pub(super) mod retained;
pub(super) mod room;
mod shards;

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::ids::{BrokerId, LogIndex};
use tokio::task::{AbortHandle, JoinSet};

use self::phases::Coordinator;
use super::admin::Admin;

/// Runs a task for the current phase of each such move, and ends it with that phase.
pub(super) async fn run(admin: Arc<Admin>) {
    let mut views = admin.metadata.watch();
    let threads = admin.cells.cluster().shard_threads.clone();
    let mut tasks = JoinSet::new();
    let mut running = BTreeMap::<(BrokerId, LogIndex), AbortHandle>::new();
    loop {
        let view = views.borrow_and_update().clone();
        let mut ended = std::mem::take(&mut running);
        // The command line does the work of a restore.
        let moves = view.moves().filter(|moving| !view.is_restoring(moving.broker));
        for moving in moves.filter(|moving| view.coordinator_of(moving) == Some(admin.node)) {
            let phase = (moving.broker, moving.step);
            let start = || tasks.spawn_on(Coordinator::new(admin.clone(), moving.clone()).run(), &threads);
            running.insert(phase, ended.remove(&phase).unwrap_or_else(start));
        }
        ended.values().for_each(AbortHandle::abort);
        while tasks.try_join_next().is_some() {}
        if views.changed().await.is_err() {
            return;
        }
    }
}
