//! Which node runs a push subscription or a link. PURE.

use rookery_base::ids::{BrokerId, NodeId};
use rookery_base::topics::rendezvous;
use rookery_metadata::State;

/// The node that runs the push subscription or link with this ID. Drained nodes are the last choice.
pub fn runner(state: &State, broker: BrokerId, id: u128) -> Option<NodeId> {
    let cell = state.cell_of(broker);
    choose(id, state.taking_clients(cell)).or_else(|| choose(id, state.live_in(cell)))
}

/// Nodes of all versions must choose the same one, or they would take the session from each other.
fn choose(id: u128, live: impl Iterator<Item = NodeId>) -> Option<NodeId> {
    live.max_by_key(|node| rendezvous(node.0, id as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_nodes_get_some_and_only_those_of_a_lost_node_move() {
        let among = |id, nodes: &[u64]| choose(id, nodes.iter().copied().map(NodeId)).map(|node| node.0);
        for node in 1..=3 {
            let share = (0..300).filter(|id| among(*id, &[1, 2, 3]) == Some(node)).count();
            assert!((70..130).contains(&share), "node {node} has {share} of 300");
        }
        for id in (0..300).filter(|id| among(*id, &[1, 2, 3]) != Some(2)) {
            assert_eq!(among(id, &[3, 1]), among(id, &[1, 2, 3]));
        }
        assert_eq!(among(1, &[]), None);
    }
}
