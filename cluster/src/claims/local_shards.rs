//! Passes the state of this node's shard replicas from Raft to the claims driver.

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_base::ids::{BrokerId, Epoch, GroupId};
use rookery_shard::ShardView;
use rookery_shard::footprint::{Footprint, Stored};
use rookery_storage::messages::MessageStore;
use tokio::sync::Notify;

use super::protocol::views::{ShardUpdate, ShardViews};
use crate::feeds::{Replica, Sources};

/// The shards of which this node has a replica. Cheap to clone. Created before Raft starts, because the replicas report
/// to it.
#[derive(Clone, Default)]
pub struct LocalShards(Arc<Shared>);

#[derive(Default)]
struct Shared {
    views: Mutex<ShardViews>,
    updated: Notify,
    sources: Sources,
    on_memory: Option<OnMemory>,
}

/// Is told a broker's bytes in a replica, before and after a change. Must not block.
type OnMemory = Arc<dyn Fn(BrokerId, Stored, Stored) + Send + Sync>;

/// Reports the memory of one replica, until the replica is dropped.
struct MemoryReporter {
    footprint: Footprint,
    on_memory: Option<OnMemory>,
}

impl MemoryReporter {
    fn update(&mut self, view: &ShardView) {
        if let Some(on_memory) = &self.on_memory {
            self.footprint.update(view, &**on_memory);
        }
    }
}

impl Drop for MemoryReporter {
    fn drop(&mut self) {
        self.update(&ShardView::default());
    }
}

impl LocalShards {
    /// An empty set. `on_memory` is told a broker's bytes in a replica, before and after each change. It must not block.
    pub fn new(on_memory: impl Fn(BrokerId, Stored, Stored) + Send + Sync + 'static) -> Self {
        Self(Arc::new(Shared { on_memory: Some(Arc::new(on_memory)), ..Shared::default() }))
    }

    /// An empty set for the shards of another cell. Both have the same [`LocalShards::sources`].
    pub fn sibling(&self) -> Self {
        Self(Arc::new(Shared { sources: self.sources(), on_memory: self.0.on_memory.clone(), ..Shared::default() }))
    }

    /// Creates an empty replica of `group`, to be run by Raft. See [`Sources::add`] for `seed`.
    pub fn new_replica(&self, group: GroupId, messages: Arc<MessageStore>, seed: u64) -> Replica {
        // The sources keep the replica, so it must not keep them.
        let shared = Arc::downgrade(&self.0);
        let mut memory = MemoryReporter { footprint: Footprint::default(), on_memory: self.0.on_memory.clone() };
        let on_applied = move |view, effects| {
            memory.update(&view);
            if let Some(shared) = shared.upgrade()
                && shared.views.lock().applied(group, view, effects)
            {
                shared.updated.notify_one();
            }
        };
        self.0.sources.add(group, messages, seed, Box::new(on_applied))
    }

    /// The replicas, as sources of filters and messages.
    pub fn sources(&self) -> Sources {
        self.0.sources.clone()
    }

    /// Forgets the state of a replica that Raft does not run any more.
    pub fn remove(&self, group: GroupId) {
        self.0.views.lock().remove(group);
        self.0.sources.remove(group);
    }

    /// The number of effects that were dropped because the driver was too slow.
    pub fn dropped(&self) -> u64 {
        self.0.views.lock().dropped
    }

    /// The state of a shard.
    pub fn view(&self, group: GroupId) -> Option<ShardView> {
        self.0.views.lock().get(group).cloned()
    }

    /// The last epoch that a shard has given.
    pub(super) fn epoch(&self, group: GroupId) -> Epoch {
        self.0.views.lock().epoch(group)
    }

    /// The state of all shards.
    pub(super) fn views(&self) -> Vec<(GroupId, ShardView)> {
        self.0.views.lock().all().map(|(group, view)| (group, view.clone())).collect()
    }

    /// Waits for updates. Only one task may wait.
    pub(super) async fn updated(&self) {
        self.0.updated.notified().await;
    }

    /// See [`ShardViews::updates`].
    pub(super) fn updates(&self) -> Vec<ShardUpdate> {
        self.0.views.lock().updates()
    }
}
