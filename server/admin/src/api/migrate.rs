//! Tells the operator what the migration of data from 0.1.0 or earlier waits for.

use rookery_base::level::Level;
use rookery_metadata::{Lease, State};

use super::Readiness;

/// Whether the cluster has the level that clients and most actions need; if not, what to do.
pub fn is_finished(state: &State) -> Readiness {
    if state.level() >= Level::QUEUES_IN_USE {
        return Ok(());
    }
    let migrating = "the cluster is migrating the data of an earlier release or a backup";
    let nodes = awaited_nodes(state);
    if nodes.is_empty() {
        return Err(format!("{migrating}: try again in a few seconds"));
    }
    Err(format!(
        "{migrating}, and waits for {}: start each with this release, or give up its queued messages with \
         `rookery cluster remove`",
        nodes.join(", ")
    ))
}

/// The names of the nodes that are down or not upgraded. They may have queued messages on their disks.
pub fn awaited_nodes(state: &State) -> Vec<&str> {
    let awaited = state.nodes().filter(|node| match node.lease {
        Lease::Never => false,
        Lease::Live => node.card.level < Level::QUEUES_IN_USE,
        Lease::Expired => true,
    });
    awaited.map(|node| node.name.as_str()).collect()
}
