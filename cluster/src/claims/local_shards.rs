//! Passes the state of this node's shard replicas from Raft to the claims driver.

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_base::ids::{Epoch, GroupId};
use rookery_shard::ShardView;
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
}

impl LocalShards {
    /// An empty set for the shards of another cell. Both have the same [`LocalShards::sources`].
    pub fn sibling(&self) -> Self {
        Self(Arc::new(Shared { sources: self.sources(), ..Shared::default() }))
    }

    /// Creates an empty replica of `group`, to be run by Raft. See [`Sources::add`] for `seed`.
    pub fn new_replica(&self, group: GroupId, messages: Arc<MessageStore>, seed: u64) -> Replica {
        // The sources keep the replica, so it must not keep them.
        let shared = Arc::downgrade(&self.0);
        let on_applied = move |view, effects| {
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
