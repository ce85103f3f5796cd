//! What brokers use now, added up over nodes and shards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_base::ids::{BrokerId, GroupId, NodeId};
use rookery_metadata::Usage;
use rookery_net::Purpose;
use serde::{Deserialize, Serialize};

use crate::{Numbered, PROMPT, Queries};

/// Bounds the size of a reply, which has a row for each broker and shard.
const BROKERS_PER_QUERY: usize = 1000;

/// The node's part of the usage of these brokers.
#[derive(Clone, Serialize, Deserialize)]
pub struct CurrentUsage(pub BTreeSet<BrokerId>);

impl Numbered for CurrentUsage {
    const NUMBER: u8 = 60;
    const DEADLINE: Duration = PROMPT;
    const PURPOSE: Purpose = Purpose::Control;
    type Response = NodeUsage;
}

/// What one node knows. Brokers without usage are left out.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeUsage {
    /// Its connections, and its traffic since it started.
    pub clients: BTreeMap<BrokerId, Usage>,
    /// Sessions and queues in the shards that it leads. By shard, because a former leader may report one too.
    pub shards: BTreeMap<GroupId, BTreeMap<BrokerId, Usage>>,
    /// Retained messages, of which each node has a copy.
    pub retained: BTreeMap<BrokerId, Usage>,
}

impl NodeUsage {
    fn merge(&mut self, other: Self) {
        for (broker, usage) in other.clients {
            self.clients.entry(broker).or_default().add(&usage);
        }
        self.shards.extend(other.shards);
        for (broker, usage) in other.retained {
            self.retained.entry(broker).or_default().add_period(&usage);
        }
    }

    /// The sum for each broker.
    pub fn by_broker(self) -> BTreeMap<BrokerId, Usage> {
        let mut all = self.clients;
        for (broker, usage) in self.shards.into_values().flatten().chain(self.retained) {
            all.entry(broker).or_default().add(&usage);
        }
        all
    }
}

/// What all nodes know.
#[derive(Debug, Default)]
pub struct ClusterUsage {
    /// Brokers without usage are left out.
    pub brokers: BTreeMap<BrokerId, Usage>,
    /// The live nodes that did not respond.
    pub silent: BTreeSet<NodeId>,
    /// Whether no leader has responded for a shard of these brokers.
    pub lacks_shard: bool,
}

impl Queries {
    /// Asks all live nodes what these brokers use.
    pub async fn usage(&self, brokers: &[BrokerId]) -> ClusterUsage {
        let view = self.view();
        let mut all = ClusterUsage::default();
        for brokers in brokers.chunks(BROKERS_PER_QUERY) {
            let nodes = view.live_set().keys().copied().filter(|node| !all.silent.contains(node)).collect();
            let replies = self.ask_all(nodes, CurrentUsage(brokers.iter().copied().collect())).await;
            let mut merged = NodeUsage::default();
            replies.by_node.into_values().for_each(|reply| merged.merge(reply));
            let cells: BTreeSet<_> = brokers.iter().map(|broker| view.cell_of(*broker)).collect();
            let mut shards = cells.into_iter().flat_map(|cell| view.shards_of(cell));
            all.lacks_shard |= shards.any(|shard| !merged.shards.contains_key(&shard));
            all.silent.extend(replies.silent);
            all.brokers.extend(merged.by_broker());
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_add_up_and_copies_count_once() {
        let one = |usage| BTreeMap::from([(BrokerId(1), usage)]);
        let node = |shard| NodeUsage {
            clients: one(Usage { connections: 1, ..Usage::default() }),
            shards: [(GroupId(shard), one(Usage { sessions: 1, ..Usage::default() }))].into(),
            retained: one(Usage { retained_messages: 1, ..Usage::default() }),
        };
        let mut merged = node(1);
        merged.merge(node(1));
        merged.merge(node(2));
        assert_eq!(
            merged.by_broker(),
            one(Usage { connections: 3, sessions: 2, retained_messages: 1, ..Usage::default() })
        );
    }
}
