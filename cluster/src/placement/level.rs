//! Driver. Raises the cluster's level once every node's binary supports the next one (R17).

use rookery_base::consensus::SharedConsensus;
use rookery_base::ids::GroupId;
use rookery_metadata::{CommandBody, Lease, Level, Metadata, Outcome, State};
use tracing::{info, warn};

/// On the metadata leader: proposes the highest level that this binary and every registered node support.
pub(super) async fn raise(consensus: &SharedConsensus, metadata: &Metadata, view: &State) {
    if !consensus.status(GroupId::METADATA).leads {
        return;
    }
    let Some(to) = next(view) else { return };
    match metadata.propose(CommandBody::RaiseLevel { to }).await {
        Ok((_, Outcome::Refused(why))) => warn!(level = %to, %why, "the cluster version was not raised"),
        Ok(_) => info!(level = %to, "every node supports this level; nodes of an earlier version cannot join any more"),
        Err(why) => warn!(level = %to, %why, "the cluster version was not raised"),
    }
}

/// The level to rise to. Nodes that are down count as well: they will return with their old binary.
fn next(view: &State) -> Option<Level> {
    let registered = view.nodes().filter(|node| node.lease != Lease::Never);
    // Each step of the queue migration waits for the nodes, so the node's module `migrate` proposes those.
    let highest = if view.level() < Level::QUEUES_IN_USE { Level::BEFORE_QUEUES } else { Level::LATEST };
    let lowest = registered.map(|node| node.card.level).min()?.min(highest);
    (lowest > view.level()).then_some(lowest)
}
