//! Chooses the node to ask for a group that this node does not lead.
//!
//! A leader hint may be outdated, whether it comes from the local replica or from a peer. A replica that has left its
//! group never updates its hint. So the search goes in rounds, and each round asks every planned replica.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use rookery_base::ids::NodeId;

/// The replicas of a group, as the placement says, and who led last.
#[derive(Default)]
pub(crate) struct Route(Mutex<State>);

#[derive(Default)]
struct State {
    replicas: Vec<NodeId>,
    /// The node that last answered as the leader, or that a replica has named since.
    leader: Option<NodeId>,
    /// The leader that the replica on this node named last, and its term.
    named: Option<(NodeId, u64)>,
    /// The nodes that did not lead, or did not answer, in this round.
    missed: BTreeSet<NodeId>,
}

impl Route {
    pub(crate) fn set(&self, replicas: Vec<NodeId>) {
        self.0.lock().replicas = replicas;
    }

    /// The leader, if it is known.
    pub(crate) fn known(&self) -> Option<NodeId> {
        self.0.lock().leader
    }

    /// The node to ask. `named` is the leader according to this node's replica, and its term. It comes first only while
    /// it is news.
    pub(crate) fn next(&self, named: Option<(NodeId, u64)>) -> Option<NodeId> {
        let state = &mut *self.0.lock();
        let is_news = std::mem::replace(&mut state.named, named) != named;
        let named = named.map(|(leader, _)| leader);
        if is_news && named.is_some() {
            state.leader = named;
        }
        if state.leader.is_some() {
            return state.leader;
        }
        let mut candidates = named.into_iter().chain(state.replicas.iter().copied());
        if candidates.clone().all(|node| state.missed.contains(&node)) {
            state.missed.clear();
        }
        candidates.find(|node| !state.missed.contains(node))
    }

    /// `peer` answered as the leader.
    pub(crate) fn found(&self, peer: NodeId) {
        let mut state = self.0.lock();
        // A late response from the old leader must not replace its successor.
        if state.missed.contains(&peer) && state.leader.is_some_and(|leader| leader != peer) {
            return;
        }
        state.leader = Some(peer);
        state.missed.clear();
    }

    /// `peer` does not lead, or does not answer. `hint` is the leader that it named, which counts once in a round.
    pub(crate) fn missed(&self, peer: NodeId, hint: Option<NodeId>) {
        let mut state = self.0.lock();
        let first = state.missed.insert(peer);
        // Otherwise this is a late answer, and the search has gone on.
        if state.leader.is_none_or(|leader| leader == peer) {
            state.leader = hint.filter(|hint| first && *hint != peer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(replicas: &[u64]) -> Route {
        let route = Route::default();
        route.set(replicas.iter().copied().map(NodeId).collect());
        route
    }

    /// The nodes that are asked until `leader` is, 20 at most. The node `n` names `hints[n]`, and this node `hints[0]`.
    fn search(route: &Route, leader: u64, hints: &[u64]) -> Vec<u64> {
        let hint = |node: u64| Some(NodeId(hints[node as usize])).filter(|hint| hint.0 != 0);
        let mut asked = Vec::new();
        while let Some(node) = route.next(hint(0).map(|leader| (leader, 1))).filter(|_| asked.len() < 20) {
            asked.push(node.0);
            if node.0 == leader {
                route.found(node);
                break;
            }
            route.missed(node, hint(node.0));
        }
        asked
    }

    #[test]
    fn asks_one_replica_after_the_other_until_one_knows() {
        assert_eq!(search(&route(&[]), 1, &[0]), [0; 0]);
        let route = route(&[1, 2, 3]);
        assert_eq!(search(&route, 4, &[0, 0, 4, 0, 0]), [1, 2, 4]);
        assert_eq!(route.known(), Some(NodeId(4)));
    }

    #[test]
    fn the_leader_is_found_whatever_the_replicas_name() {
        for number in 0..6_u64.pow(5) {
            let hints: Vec<u64> = (0..5).map(|place| number / 6_u64.pow(place) % 6).collect();
            let route = route(&[3, 4, 5]);
            assert_eq!(search(&route, 5, &hints).last(), Some(&5), "{hints:?}");
            assert_eq!(search(&route, 5, &hints), [5], "and it is asked first from then on: {hints:?}");
        }
    }

    #[test]
    fn a_new_leader_that_the_own_replica_names_is_asked_first() {
        let route = route(&[1, 2, 3]);
        assert_eq!(search(&route, 2, &[1, 2, 0, 0]), [1, 2]);
        assert_eq!(search(&route, 3, &[3, 0, 0, 0]), [3]);
    }

    #[test]
    fn a_leader_that_is_elected_again_is_asked_first() {
        let route = route(&[1, 2, 3]);
        assert_eq!(route.next(Some((NodeId(2), 1))), Some(NodeId(2)));
        route.missed(NodeId(2), None);
        assert_eq!([1, 2].map(|term| route.next(Some((NodeId(2), term)))), [Some(NodeId(1)), Some(NodeId(2))]);
    }

    /// One answer may be lost, or come a moment before its node leads.
    #[test]
    fn the_only_one_who_can_be_asked_is_asked_again() {
        assert_eq!(search(&route(&[]), 9, &[2, 0, 0]), [2; 20]);
    }

    #[test]
    fn a_late_answer_does_not_undo_the_search() {
        let route = route(&[1, 2, 3]);
        route.missed(NodeId(1), Some(NodeId(3)));
        route.missed(NodeId(1), Some(NodeId(3)));
        route.found(NodeId(1));
        assert_eq!(route.next(None), Some(NodeId(3)));
    }
}
