//! Decides when a node that starts has all retained messages, and which tombstones all members have.

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::clock::Moment;
use rookery_base::ids::NodeId;

use super::{Copied, Members, Time};

/// How far a node that starts has copied the retained messages.
///
/// A majority of the members has every acknowledged message on disk, and every node that was live at that time has
/// accepted it. So the node is complete after it has copied from:
/// - every live peer, each of which sends it all new messages by then; and
/// - enough members with a sound disk: every majority must include at least one. The node counts itself if its own disk
///   is [sound](super::store::Store::sound). Each peer reports whether its disk is.
///
/// Digests do not contain tombstones. So a peer with a tombstone does not send it while this node lacks the deleted
/// message. If another peer then sends the deleted message, this node would keep it. Therefore, after a round that
/// brought messages, the node copies from all peers again, and gets the tombstone.
///
/// A peer may also receive an old message late, if the stream to it was interrupted. So rounds are repeated until one
/// brings nothing that was written before the first round ended. Later messages come directly from the publisher's
/// node.
#[derive(Debug)]
pub struct CatchUp {
    own: NodeId,
    members: Members,
    /// Peers that are still to be copied from in this round. Only peers that were live at the start count.
    waiting: Option<BTreeSet<NodeId>>,
    round: Round,
    /// Peers that were copied from, and whether their disks are sound.
    sources: BTreeMap<NodeId, bool>,
    /// Comparisons that began earlier are ignored.
    since: Moment,
    /// For each member, the start of the last comparison in which no tombstone of this node deleted a message of it.
    confirmed: BTreeMap<NodeId, Moment>,
    complete: bool,
}

/// Rounds of comparisons with all peers.
#[derive(Debug)]
enum Round {
    /// The first round. `gained` says whether it brought messages.
    First { gained: bool },
    /// A later round, which began at `since`. `gained` says whether it brought messages that were written before
    /// `upto`, the end of the first round.
    Again { since: Moment, upto: Time, gained: bool },
}

impl CatchUp {
    /// The state of a node that has copied nothing.
    pub fn new(own: NodeId) -> Self {
        Self {
            own,
            members: Members::default(),
            waiting: None,
            round: Round::First { gained: false },
            sources: BTreeMap::new(),
            since: Moment::default(),
            confirmed: BTreeMap::new(),
            complete: false,
        }
    }

    /// Sets the members of the cluster, including this node.
    pub fn on_members(&mut self, members: Members) {
        self.members = members;
    }

    /// Sets the live peers.
    pub fn on_live(&mut self, live: &BTreeSet<NodeId>) {
        match &mut self.waiting {
            // Peers that join the live set later copy from this node, and it gets all their new messages.
            Some(waiting) => waiting.retain(|node| live.contains(node)),
            None => self.waiting = Some(live.clone()),
        }
    }

    /// A comparison with `peer`, which began at `began`, is complete.
    pub fn on_copied(&mut self, peer: NodeId, began: Moment, copied: Copied) {
        if began < self.since {
            return;
        }
        let Copied { sound, effect } = copied;
        *self.sources.entry(peer).or_default() |= sound;
        if effect.agrees {
            self.confirmed.insert(peer, began);
        }
        match &mut self.round {
            Round::First { gained } => *gained |= effect.gained.is_some(),
            Round::Again { since, .. } if began < *since => return,
            Round::Again { upto, gained, .. } => *gained |= effect.gained.is_some_and(|time| time <= *upto),
        }
        if let Some(waiting) = &mut self.waiting {
            waiting.remove(&peer);
        }
    }

    /// This node has deleted its messages, and must copy from all `live` peers again. Only comparisons that begin from
    /// `now` on count.
    pub fn begin_afresh(&mut self, live: &[NodeId], now: Moment) {
        self.waiting = Some(live.iter().copied().collect());
        self.round = Round::First { gained: false };
        (self.sources, self.confirmed, self.since) = (BTreeMap::new(), BTreeMap::new(), now);
    }

    /// Whether this node must still copy from `peer` before it is complete.
    pub fn copies_from(&self, peer: NodeId) -> bool {
        !self.complete && self.waiting.as_ref().is_some_and(|waiting| waiting.contains(&peer))
    }

    /// Begins another round if the last one is over and made it necessary. `latest` is the latest hybrid time of any
    /// message so far. True once for each round.
    pub fn again(&mut self, live: &[NodeId], now: Moment, latest: Time) -> bool {
        let is_over = self.waiting.as_ref().is_some_and(BTreeSet::is_empty);
        let upto = match self.round {
            Round::First { gained: true } => latest,
            Round::Again { upto, gained: true, .. } => upto,
            _ => return false,
        };
        if self.complete || !is_over {
            return false;
        }
        self.round = Round::Again { since: now, upto, gained: false };
        self.waiting = Some(live.iter().copied().filter(|peer| self.sources.contains_key(peer)).collect());
        true
    }

    /// Whether the node has all messages. Once true, this stays true.
    pub fn is_complete(&mut self, own_sound: bool) -> bool {
        self.complete |= self.has_everything(own_sound);
        self.complete
    }

    fn has_everything(&self, own_sound: bool) -> bool {
        if let Round::First { gained: true } | Round::Again { gained: true, .. } = self.round {
            return false;
        }
        if self.members.counted.is_empty() || self.waiting.as_ref().is_none_or(|waiting| !waiting.is_empty()) {
            return false;
        }
        if self.members.counted.iter().all(|node| *node == self.own || self.sources.contains_key(node)) {
            return true;
        }
        let is_sound = |node| if node == self.own { own_sound } else { self.sources.get(&node) == Some(&true) };
        self.members.meet_every_majority(is_sound)
    }

    /// The time before which every other member had all tombstones of this node. `None` if some member was never
    /// compared with.
    pub fn confirmed(&self, now: Moment) -> Option<Moment> {
        let others = self.members.all.iter().filter(|node| **node != self.own);
        let since = others.map(|node| self.confirmed.get(node).copied()).collect::<Option<Vec<_>>>()?;
        Some(since.into_iter().min().unwrap_or(now))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::retained::CopyEffect;

    fn set(nodes: &[u64]) -> BTreeSet<NodeId> {
        nodes.iter().map(|n| NodeId(*n)).collect()
    }

    fn start(members: &[u64], live: &[u64]) -> CatchUp {
        let mut catch_up = CatchUp::new(NodeId(1));
        catch_up.on_members(set(members).into_iter().collect());
        catch_up.on_live(&set(live));
        catch_up
    }

    fn at(n: u64) -> Moment {
        Moment(Duration::from_secs(n))
    }

    fn copied(sound: bool, agrees: bool, gained: bool) -> Copied {
        Copied { sound, effect: CopyEffect { agrees, gained: gained.then_some(Time(5)) } }
    }

    /// One peer receives an old message late, and only the other peer has the deletion.
    #[test]
    fn p9_rounds_go_on_until_nothing_comes_that_was_written_before() {
        let all = [NodeId(2), NodeId(3)];
        let mut g = start(&[1, 2, 3], &[2, 3]);
        let round = |g: &mut CatchUp, n, gained: Option<u64>| {
            let effect = CopyEffect { agrees: true, gained: gained.map(Time) };
            g.on_copied(NodeId(2), at(n), Copied { sound: true, effect });
            g.on_copied(NodeId(3), at(n), copied(true, true, false));
        };
        round(&mut g, 1, Some(3));
        assert!(g.again(&all, at(2), Time(7)));
        round(&mut g, 3, Some(7));
        assert!(!g.is_complete(true), "node 3 may have deleted the message");
        assert!(g.again(&all, at(4), Time(9)));
        assert!(!g.again(&all, at(4), Time(9)));
        assert!(!g.is_complete(true));
        round(&mut g, 5, Some(8));
        assert!(!g.again(&all, at(6), Time(9)), "the message was written later");
        assert!(g.is_complete(true));
    }

    #[test]
    fn p9_what_was_copied_is_compared_once_more_with_those_who_may_have_deleted_it() {
        let mut g = start(&[1, 2, 3], &[2, 3]);
        g.on_copied(NodeId(2), at(1), copied(true, true, false));
        g.on_copied(NodeId(3), at(1), copied(true, true, true));
        assert!(!g.is_complete(true), "node 2 may have deleted the messages of node 3");
        assert!(g.again(&[NodeId(2), NodeId(3)], at(2), Time(0)));
        assert!(!g.again(&[NodeId(2), NodeId(3)], at(2), Time(0)));
        assert!(g.copies_from(NodeId(2)) && g.copies_from(NodeId(3)));
        g.on_copied(NodeId(2), at(1), copied(true, true, false));
        assert!(g.copies_from(NodeId(2)), "the comparison began before this round");
        g.on_copied(NodeId(2), at(3), copied(true, true, true));
        assert!(!g.is_complete(true));
        g.on_live(&set(&[2]));
        assert!(g.is_complete(true), "node 3 has left");
        let mut g = start(&[1, 2], &[2]);
        g.on_copied(NodeId(2), at(1), copied(true, true, false));
        assert!(!g.again(&[NodeId(2)], at(2), Time(0)), "the round brought nothing");
        assert!(g.is_complete(true));
    }

    #[test]
    fn who_begins_afresh_copies_from_all_again() {
        let mut g = start(&[1, 2, 3], &[2, 3]);
        g.on_copied(NodeId(2), at(1), copied(true, true, false));
        g.begin_afresh(&[NodeId(2), NodeId(3)], at(2));
        g.on_copied(NodeId(3), at(1), copied(true, true, false));
        assert!(g.copies_from(NodeId(2)) && g.copies_from(NodeId(3)), "earlier copies were deleted");
        g.on_copied(NodeId(2), at(2), copied(true, true, false));
        assert!(!g.is_complete(false));
        g.on_copied(NodeId(3), at(2), copied(true, true, false));
        assert!(g.is_complete(false));
    }

    #[test]
    fn a_single_node_has_everything() {
        assert!(!CatchUp::new(NodeId(1)).is_complete(true), "it does not know yet that it is the only member");
        assert!(start(&[1], &[]).is_complete(false));
    }

    #[test]
    fn it_copies_from_every_live_peer_and_meets_every_majority() {
        let mut g = start(&[1, 2, 3], &[2, 3]);
        g.on_copied(NodeId(2), at(1), copied(true, true, false));
        assert!(!g.is_complete(true), "node 3 is live, too");
        g.on_live(&set(&[2]));
        assert!(!g.is_complete(false), "nodes 1 and 3 may be the only ones with a message");
        assert!(g.is_complete(true));
        assert!(g.is_complete(false), "a complete node stays complete");
        let mut alone = start(&[1, 2, 3], &[]);
        assert!(!alone.is_complete(true), "nodes 2 and 3 may have a message that node 1 lacks");
        alone.on_live(&set(&[2]));
        alone.on_copied(NodeId(2), at(1), copied(false, true, false));
        assert!(!alone.is_complete(true), "node 2 may lack messages itself");
        alone.on_copied(NodeId(3), at(1), copied(false, true, false));
        assert!(alone.is_complete(false), "there is no other member");
    }

    #[test]
    fn tombstones_go_when_every_member_has_them() {
        let mut g = start(&[1, 2, 3], &[2]);
        g.on_copied(NodeId(2), at(5), copied(true, true, false));
        assert_eq!(g.confirmed(at(9)), None);
        g.on_copied(NodeId(3), at(7), copied(true, false, false));
        assert_eq!(g.confirmed(at(9)), None);
        g.on_copied(NodeId(3), at(8), copied(true, true, false));
        assert_eq!(g.confirmed(at(9)), Some(at(5)));
        g.on_copied(NodeId(2), at(9), copied(true, false, false));
        assert_eq!(g.confirmed(at(9)), Some(at(5)), "the earlier confirmation stays valid");
        assert_eq!(start(&[1], &[]).confirmed(at(9)), Some(at(9)));
    }
}
