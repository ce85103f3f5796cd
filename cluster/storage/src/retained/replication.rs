//! What a node must know to replicate retained messages (P9): which peers must accept a new message, and whether this
//! node has all messages.

use std::collections::BTreeSet;

use rookery_base::clock::Moment;
use rookery_base::ids::NodeId;

use super::{CatchUp, Copied, Time};

/// The replication state of this node since its start.
#[derive(Debug)]
pub struct Replication {
    catch_up: CatchUp,
    peers: Vec<NodeId>,
    members: usize,
    /// Peers that were live at the start and have not reported their hybrid time yet.
    unheard: Option<BTreeSet<NodeId>>,
    /// Peers that have.
    heard: BTreeSet<NodeId>,
    told: bool,
    in_step: bool,
}

impl Replication {
    /// The state of a node that knows no peer yet.
    pub fn new(own: NodeId) -> Self {
        Self {
            catch_up: CatchUp::new(own),
            peers: Vec::new(),
            members: 1,
            unheard: None,
            heard: BTreeSet::new(),
            told: false,
            in_step: false,
        }
    }

    /// Sets the members of the cluster, including this node.
    pub fn on_members(&mut self, members: BTreeSet<NodeId>) {
        self.members = members.len();
        self.catch_up.on_members(members);
    }

    /// Sets the live peers.
    pub fn on_live(&mut self, live: &BTreeSet<NodeId>) {
        self.peers = live.iter().copied().collect();
        match &mut self.unheard {
            // Peers that join the live set later get this node's hybrid time.
            Some(unheard) => unheard.retain(|node| live.contains(node)),
            None => self.unheard = Some(live.clone()),
        }
        self.catch_up.on_live(live);
    }

    /// This node's hybrid time is now later than that of `peer`.
    pub fn on_followed(&mut self, peer: NodeId) {
        self.heard.insert(peer);
        if let Some(unheard) = &mut self.unheard {
            unheard.remove(&peer);
        }
    }

    /// The store has deleted its messages, and copies everything again.
    pub fn begin_afresh(&mut self, now: Moment) {
        self.catch_up.begin_afresh(&self.peers, now);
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
        self.catch_up.again(&self.peers, now, latest)
    }

    /// The live peers. All of them must accept new retained messages.
    pub fn peers(&self) -> &[NodeId] {
        &self.peers
    }

    /// Number of peers that make a majority of all members, together with this node.
    pub fn needed(&self) -> u16 {
        u16::try_from(self.members / 2).unwrap_or(u16::MAX)
    }

    /// Whether this node may now accept retained publishes: its hybrid time is later than that of every acknowledged
    /// message. Every node that was live then, and a majority of the members, have such a message. So this node must
    /// know the hybrid times of all live peers, and of one member of every majority. True once.
    pub fn falls_in_step(&mut self) -> bool {
        let enough = self.heard.len() + 1 >= self.members - self.members / 2;
        let heard = enough && self.unheard.as_ref().is_some_and(BTreeSet::is_empty);
        heard && !std::mem::replace(&mut self.in_step, true)
    }

    /// Whether this node has all retained messages now. True once. `sound` says whether its disk is sound.
    pub fn completes(&mut self, sound: bool) -> bool {
        self.catch_up.is_complete(sound) && !std::mem::replace(&mut self.told, true)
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

    #[test]
    fn a_node_writes_once_it_knows_the_time_of_one_of_every_majority() {
        let mut it = Replication::new(NodeId(4));
        it.on_members(set(&[1, 2, 3, 4, 5]));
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
        for (members, needed) in [(&[1][..], 0), (&[1, 2], 1), (&[1, 2, 3], 1), (&[1, 2, 3, 4, 5], 2)] {
            it.on_members(set(members));
            assert_eq!(it.needed(), needed);
        }
        it.on_members(set(&[1, 2]));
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
