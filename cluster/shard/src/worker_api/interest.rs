//! Who has subscribers of which filters, as workers learn it.

use std::sync::Arc;

use rookery_base::ids::{BrokerId, GroupId, NodeId, WorkerId};
use rookery_base::topics::Fingerprints;

/// What the subscribers of a filter need from the nodes of publishers (R11). Each need includes the later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Need {
    /// All messages, and acknowledgements wait until the subscribers' node has accepted them (P4).
    Acceptance,
    /// All messages. The subscribers have QoS 0, so no PUBACK promises that they get one.
    Copy,
    /// Only the messages of QoS 0. The subscribers get the others from their queues.
    Unqueued,
}

impl Need {
    /// All needs, in order.
    pub const ALL: [Self; 3] = [Self::Acceptance, Self::Copy, Self::Unqueued];
}

/// The holder of an interest, as a worker sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Holder {
    /// Workers of this other node.
    Peer(NodeId),
    /// Another worker of this node.
    Worker(WorkerId),
    /// This node's store of retained messages, which wants those of all brokers.
    Store,
    /// The queues of this shard. They take only messages of QoS 1 and 2.
    Shard(GroupId),
    /// The full queues of this shard. Messages of QoS 1 and 2 for them are refused.
    FullQueues(GroupId),
    /// The full queues of this shard whose clients are reading. Links wait with their messages for them.
    SlowQueues(GroupId),
    /// Up to so many queues of this shard, which all get the same messages.
    Fanout(GroupId, u32),
}

/// One change of interest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InterestChange {
    /// `holder` has subscribers to `filter`, or members of a shared subscription (`$share/name/filter`). The filter is
    /// valid. `need` replaces an earlier one.
    Add { holder: Holder, broker: BrokerId, filter: Arc<str>, need: Need },
    /// `holder` has none any more.
    Remove { holder: Holder, broker: BrokerId, filter: Arc<str> },
    /// Forget all interest of `holder`. Its first snapshot follows in the same list, or the holder is gone.
    Clear { holder: Holder },
    /// The link from `holder` was interrupted. All its filters follow in the same list, and replace the known ones.
    Replace { holder: Holder },
    /// These replace the broker's filters that have fingerprints, of all holders. Workers get no other change for such a
    /// filter. `is_new_here`: a worker of this node has added one.
    Hashed { broker: BrokerId, filters: Fingerprints<(Holder, Need)>, is_new_here: bool },
}

impl InterestChange {
    /// Whether a worker of this node has a new filter.
    pub fn is_new_here(&self) -> bool {
        matches!(self, Self::Add { holder: Holder::Worker(_), .. } | Self::Hashed { is_new_here: true, .. })
    }
}
