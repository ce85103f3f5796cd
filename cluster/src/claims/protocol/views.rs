//! The shards of which this node has a replica.

use std::collections::BTreeMap;

use rookery_base::ids::{Epoch, GroupId};
use rookery_shard::{Effect, ShardView};

/// Effects of one shard that wait for its leader. More are dropped: the leader finds everything in the shard's state.
const MAX_EFFECTS: usize = 65_536;

/// The shards as this node last applied them.
#[derive(Debug, Default)]
pub struct ShardViews {
    shards: BTreeMap<GroupId, Replica>,
    /// Effects that were dropped.
    pub dropped: u64,
}

#[derive(Debug, Default)]
struct Replica {
    view: ShardView,
    effects: Vec<Effect>,
    /// Whether there is something for [`ShardViews::updates`].
    updated: bool,
}

/// What happened in a shard since the last call of [`ShardViews::updates`].
#[derive(Clone, Debug)]
pub struct ShardUpdate {
    /// The shard.
    pub group: GroupId,
    /// Its state now.
    pub view: ShardView,
    /// The effects of its commands, in order.
    pub effects: Vec<Effect>,
}

impl ShardViews {
    /// The replica of `group` has applied commands. Returns whether its leader must look at them.
    pub fn applied(&mut self, group: GroupId, view: ShardView, effects: Vec<Effect>) -> bool {
        let replica = self.shards.entry(group).or_default();
        let updated = !effects.is_empty() || !is_routine(&replica.view, &view);
        replica.view = view;
        replica.updated |= updated;
        let free = MAX_EFFECTS.saturating_sub(replica.effects.len());
        self.dropped += effects.len().saturating_sub(free) as u64;
        replica.effects.extend(effects.into_iter().take(free));
        updated
    }

    /// The shards that their leaders must look at. Each update is returned once.
    pub fn updates(&mut self) -> Vec<ShardUpdate> {
        let mut updates = Vec::new();
        for (group, replica) in &mut self.shards {
            if std::mem::take(&mut replica.updated) {
                let effects = std::mem::take(&mut replica.effects);
                updates.push(ShardUpdate { group: *group, view: replica.view.clone(), effects });
            }
        }
        updates
    }

    /// The replica of `group` has stopped for good.
    pub fn remove(&mut self, group: GroupId) {
        self.shards.remove(&group);
    }

    /// A shard.
    pub fn get(&self, group: GroupId) -> Option<&ShardView> {
        self.shards.get(&group).map(|replica| &replica.view)
    }

    /// The last epoch that a shard has given.
    pub fn epoch(&self, group: GroupId) -> Epoch {
        self.get(group).map_or(Epoch(0), |view| view.epoch)
    }

    /// All shards.
    pub fn all(&self) -> impl Iterator<Item = (GroupId, &ShardView)> {
        self.shards.iter().map(|(group, replica)| (*group, &replica.view))
    }
}

/// Whether only queues changed or free client IDs were claimed, and perhaps others released. That is most of what
/// happens, and the leader has nothing to do then. After neither, the entry may be the first one of a new leader, which must look.
fn is_routine(before: &ShardView, now: &ShardView) -> bool {
    (now.epoch > before.epoch || now.queue_commands != before.queue_commands)
        && !before.has_to_publish()
        && !now.has_to_publish()
        && before.incarnations.keys().eq(now.incarnations.keys())
        && before.expired == now.expired
        && (before.waits() || !now.waits())
}
