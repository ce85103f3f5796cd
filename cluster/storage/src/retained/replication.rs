//! What a node must know to replicate retained messages (P9): which peers must accept a new message, and whether this
//! node has all messages.

use std::collections::BTreeSet;

use rookery_base::clock::Moment;
use rookery_base::ids::NodeId;

use super::{CatchUp, Copied, Time};

/// The nodes that store retained messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// Every node that has served. Tombstones wait for all of them, because each may return with a deleted message.
    pub all: BTreeSet<NodeId>,
    /// Those of which majorities are formed. The others were replaced, and may lack acknowledged messages.
    pub counted: BTreeSet<NodeId>,
}

impl FromIterator<NodeId> for Members {
    /// Members that all count.
    fn from_iter<T: IntoIterator<Item = NodeId>>(nodes: T) -> Self {
        let all = BTreeSet::from_iter(nodes);
        Self { counted: all.clone(), all }
    }
}

impl Members {
    /// Whether every majority includes a node for which `is_known` holds.
    pub(super) fn meet_every_majority(&self, is_known: impl Fn(NodeId) -> bool) -> bool {
        let known = self.counted.iter().filter(|node| is_known(**node)).count();
        known > 0 && 2 * known >= self.counted.len()
    }
}

/// The replication state of this node since its start.
#[derive(Debug)]
pub struct Replication {
    own: NodeId,
    catch_up: CatchUp,
    /// `None` until the live set is known.
    peers: Option<Vec<NodeId>>,
    members: Members,
    /// Peers that have reported their times.
    heard: BTreeSet<NodeId>,
    told: bool,
    in_step: bool,
}

impl Replication {
    /// The state of a node that knows no peer yet.
    pub fn new(own: NodeId) -> Self {
        Self {
            own,
            catch_up: CatchUp::new(own),
            peers: None,
            members: Members::from_iter([own]),
            heard: BTreeSet::new(),
            told: false,
            in_step: false,
        }
    }

    /// Sets the members of the cluster, including this node.
    pub fn on_members(&mut self, members: Members) {
        self.members.clone_from(&members);
        self.catch_up.on_members(members);
    }

    /// Sets the live peers.
    pub fn on_live(&mut self, live: &BTreeSet<NodeId>) {
        self.peers = Some(live.iter().copied().collect());
        self.catch_up.on_live(live);
    }

    /// This node's hybrid time is now later than that of `peer`.
    pub fn on_followed(&mut self, peer: NodeId) {
        self.heard.insert(peer);
    }

    /// The store has deleted its messages, and copies everything again.
    pub fn begin_afresh(&mut self, now: Moment) {
        self.catch_up.begin_afresh(self.peers.as_deref().unwrap_or_default(), now);
    }

    /// A comparison with `peer`, which began at `began`, is complete.
    pub fn on_copied(&mut self, peer: NodeId, began: Moment, copied: Copied) {
        self.catch_up.on_copied(peer, began, copied);
    }

    /// Whether this node must still copy from `peer` before it is complete.
    pub fn copies_from(&self, peer: NodeId) -> bool {
        self.catch_up.copies_from(peer)
    }

    /// Begins another round of comparisons if one is necessary, see [`CatchUp`]. True once for each round.
    pub fn again(&mut self, now: Moment, latest: Time) -> bool {
        self.catch_up.again(self.peers.as_deref().unwrap_or_default(), now, latest)
    }

    /// The live peers. All of them must accept new retained messages.
    pub fn peers(&self) -> &[NodeId] {
        self.peers.as_deref().unwrap_or_default()
    }

    /// The number of members that count.
    pub fn counted(&self) -> usize {
        self.members.counted.len()
    }

    /// How many of the live peers must confirm a message, so that a majority of the members that count has it. Workers
    /// do not tell confirmations apart, so each live node that does not count adds one.
    pub fn needed(&self) -> u16 {
        let live = self.peers().iter().chain([&self.own]);
        let uncounted = live.filter(|node| self.members.all.contains(node) && !self.members.counted.contains(node));
        u16::try_from(self.counted() / 2 + uncounted.count()).unwrap_or(u16::MAX)
    }

    /// Whether all live peers have reported their times.
    pub fn has_heard_all(&self) -> bool {
        self.peers.as_ref().is_some_and(|peers| peers.iter().all(|peer| self.heard.contains(peer)))
    }

    /// Whether this node may now accept retained publishes: its hybrid time is later than that of every acknowledged
    /// message. Every node that was live then, and a majority of the members, have such a message. So this node must
    /// know the hybrid times of all live peers, and of one member of every majority. True once.
    ///
    /// The cluster time is agreed at this point, too. A peer that has got this node's estimate is live, so both decide
    /// from the same estimates.
    pub fn falls_in_step(&mut self) -> bool {
        let enough = self.members.meet_every_majority(|node| node == self.own || self.heard.contains(&node));
        enough && self.has_heard_all() && !std::mem::replace(&mut self.in_step, true)
    }

    /// Whether this node has all retained messages now. True once. `sound` says whether its disk is sound.
    pub fn completes(&mut self, sound: bool) -> bool {
        self.in_step && self.catch_up.is_complete(sound) && !std::mem::replace(&mut self.told, true)
    }

    /// See [`CatchUp::confirmed`].
    pub fn confirmed(&self, now: Moment) -> Option<Moment> {
        self.catch_up.confirmed(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retained::CopyEffect;

    fn set(nodes: &[u64]) -> BTreeSet<NodeId> {
        nodes.iter().map(|n| NodeId(*n)).collect()
    }

    fn members(nodes: &[u64]) -> Members {
        set(nodes).into_iter().collect()
    }

    /// A node of four, of which node 4 has been replaced.
    fn after_repair(own: u64, live: &[u64]) -> Replication {
        let mut it = Replication::new(NodeId(own));
        it.on_members(Members { all: set(&[1, 2, 3, 4]), counted: set(&[1, 2, 3]) });
        it.on_live(&set(live));
        it
    }

    #[test]
    fn a_replaced_node_is_not_needed_and_does_not_help() {
        assert_eq!(after_repair(1, &[2]).needed(), 1);
        assert_eq!(after_repair(1, &[4]).needed(), 2, "nodes 2 and 3 would not find a message of nodes 1 and 4");
        assert_eq!(after_repair(4, &[1, 2]).needed(), 2);
    }

    #[test]
    fn p9_a_replaced_node_that_returns_vouches_for_no_message() {
        let copied = Copied { sound: true, effect: CopyEffect { agrees: true, gained: None } };
        for (own, peer) in [(3, 4), (4, 3)] {
            let mut it = after_repair(own, &[peer]);
            for (peer, is_enough) in [(peer, false), (1, true)] {
                it.on_followed(NodeId(peer));
                it.on_copied(NodeId(peer), Moment::default(), copied);
                assert_eq!(it.catch_up.is_complete(true), is_enough, "nodes 1 and 2 alone may have a message");
                assert_eq!(it.falls_in_step(), is_enough);
            }
        }
    }

    #[test]
    fn tombstones_wait_for_a_replaced_node() {
        let mut it = after_repair(1, &[2, 3]);
        let copied = Copied { sound: true, effect: CopyEffect { agrees: true, gained: None } };
        for peer in [2, 3] {
            it.on_copied(NodeId(peer), Moment::default(), copied);
        }
        assert_eq!(it.confirmed(Moment::default()), None);
    }

    #[test]
    fn a_node_writes_once_it_knows_the_time_of_one_of_every_majority() {
        let mut it = Replication::new(NodeId(4));
        it.on_members(members(&[1, 2, 3, 4, 5]));
        it.on_live(&set(&[5]));
        it.on_followed(NodeId(5));
        assert!(!it.falls_in_step(), "nodes 1, 2 and 3 may have a later acknowledged message");
        it.on_live(&set(&[3, 5]));
        it.on_followed(NodeId(3));
        assert!(it.falls_in_step());
    }

    #[test]
    fn a_majority_counts_members_and_news_is_told_once() {
        let mut it = Replication::new(NodeId(1));
        for (nodes, needed) in [(&[1][..], 0), (&[1, 2], 1), (&[1, 2, 3], 1), (&[1, 2, 3, 4, 5], 2)] {
            it.on_members(members(nodes));
            assert_eq!(it.needed(), needed);
        }
        it.on_members(members(&[1, 2]));
        it.on_live(&set(&[2]));
        assert_eq!(it.peers(), [NodeId(2)]);
        assert!(!it.completes(true));
        assert!(!it.falls_in_step());
        it.on_followed(NodeId(2));
        assert!(it.falls_in_step());
        assert!(!it.falls_in_step());
        it.on_copied(
            NodeId(2),
            Moment::default(),
            Copied { sound: true, effect: CopyEffect { agrees: true, gained: None } },
        );
        assert!(it.completes(true));
        assert!(!it.completes(true));
    }
}
