//! The node's store of retained messages, which outlasts failures.

use rookery_storage::retained::{Source, Table};

use crate::core::tests::retained::Keeper;
use crate::core::tests::*;

#[derive(Default)]
pub struct Store {
    table: Table,
    keeper: Arc<Keeper>,
}

impl Store {
    /// Must be called for each new worker.
    pub fn attach(&self, world: &mut World) {
        world.core.retain(self.keeper.clone());
        world.step(Input::RetainedComplete);
    }

    /// Performs an effect if it concerns the store. Returns the effects of the answer.
    pub fn perform(&mut self, world: &mut World, effect: Effect) -> Vec<Effect> {
        match effect {
            Effect::Send { to: Holder::Store, batch } => {
                for (topic, record) in batch.runs.iter().flat_map(|run| run.records(NodeId(1))) {
                    self.table.merge(world.now, B, &topic, record, Source::Published);
                }
                world.step(Input::Accepted { from: Holder::Store, through: batch.seq })
            }
            Effect::ReadRetained { conn, broker, filter, after, most } => {
                let page = self.table.page(broker, &filter, after, world.view.wall, most);
                world.step(Input::Retained { conn, filter: &filter, page })
            }
            _ => Vec::new(),
        }
    }
}
