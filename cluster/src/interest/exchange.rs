//! One node's view of the subscription interest in the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{Incarnation, IncarnationNumber, NodeId, WorkerId};
use rookery_shard::worker_api::{Holder, Need};

use super::barrier::Barriers;
use super::inbound::Inbound;
use super::sender::Sender;
use super::workers::Workers;
use super::{Input, Interest, Interests, Output, Stats};

/// The longest wait of an [`Input::UnsubscribeSoon`]. Meanwhile, messages come to its worker in vain.
pub(super) const REMOVAL_DELAY: Duration = Duration::from_millis(100);
/// Most removals that wait.
pub(super) const WAITING_REMOVALS: usize = 64;

/// The filters that have subscribers, as one node knows them.
///
/// Call [`Exchange::step`] for each input, and perform its outputs in order before the next step. When
/// [`Exchange::next_wakeup`] has passed, pass [`Input::Tick`].
pub struct Exchange {
    workers: Workers,
    own: Interests,
    /// See [`REMOVAL_DELAY`]. Each has the time at which it is due.
    removals: Vec<(Moment, WorkerId, Interest)>,
    peers: BTreeMap<NodeId, Peer>,
    barriers: Barriers,
    /// Whether the live set is known.
    informed: bool,
    complete: bool,
    stats: Stats,
}

struct Peer {
    incarnation: IncarnationNumber,
    to: Sender,
    from: Inbound,
}

impl Exchange {
    /// The exchange of a node with workers 0 to `workers` (exclusive). It knows no peer yet.
    pub fn new(workers: u16) -> Self {
        Self {
            workers: Workers::new(workers),
            own: Interests::default(),
            removals: Vec::new(),
            peers: BTreeMap::new(),
            barriers: Barriers::default(),
            informed: false,
            complete: false,
            stats: Stats::default(),
        }
    }

    /// Handles one input, and appends the resulting outputs to `out`.
    pub fn step(&mut self, now: Moment, input: Input, out: &mut Vec<Output>) {
        self.take(now, input, out);
        self.workers.flush(out);
        let seen_through = self.workers.seen_through();
        for (node, peer) in &mut self.peers {
            let incarnation = Incarnation { node: *node, number: peer.incarnation };
            if let Some((link, message)) = peer.to.pump() {
                out.push(Output::Send { peer: incarnation, link, message });
            }
            if let Some((link, through)) = peer.from.acknowledge(seen_through) {
                out.push(Output::Acknowledge { peer: incarnation, link, through });
            }
        }
        self.settle(now, seen_through, out);
    }

    /// When to pass [`Input::Tick`].
    pub fn next_wakeup(&self) -> Option<Moment> {
        self.barriers.next_deadline().into_iter().chain(self.removals.first().map(|(due, ..)| *due)).min()
    }

    /// Counters since the start.
    pub fn stats(&self) -> Stats {
        self.stats
    }

    /// Whether all workers of `peer` have seen a message of this node's current incarnation.
    pub fn heard_by(&self, peer: Incarnation) -> bool {
        let known = self.peers.get(&peer.node).filter(|known| known.incarnation == peer.number);
        known.is_some_and(|known| known.to.acknowledged() > 0)
    }

    /// Whether this node has the filters of `peer`, so that a new link needs no snapshot.
    pub fn has_filters_of(&self, peer: Incarnation) -> bool {
        self.peers.get(&peer.node).is_some_and(|known| known.incarnation == peer.number && known.from.has_snapshot())
    }

    /// The filters that have subscribers on this node.
    pub fn own(&self) -> &Interests {
        &self.own
    }

    fn take(&mut self, now: Moment, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Live(live) => self.on_live(&live, out),
            Input::Subscribe { worker, interest, need, token } => {
                self.apply_removals(out);
                self.change_own(worker, &interest, |own| own.insert((worker, need), interest.clone()), out);
                // Also if other workers had the filter before: their barriers may not have ended yet.
                let peers = self.peers.iter().map(|(node, peer)| (*node, peer.to.due())).collect();
                self.barriers.begin(now, worker, token, self.workers.due(), peers);
            }
            Input::UnsubscribeSoon { worker, interest } => {
                self.removals.push((now + REMOVAL_DELAY, worker, interest));
                if self.removals.len() > WAITING_REMOVALS {
                    self.apply_removals(out);
                }
            }
            Input::Unsubscribe { worker, interest, need } => {
                self.apply_removals(out);
                self.change_own(worker, &interest, |own| own.remove((worker, need), &interest), out);
            }
            Input::Seen { worker, token } => self.workers.seen(worker, token),
            Input::Connected { peer: incarnation, link, resumes } => {
                let own = &self.own;
                if let Some(peer) = live(&mut self.peers, incarnation) {
                    let message = peer.to.on_connected(link, resumes, own);
                    out.push(Output::Send { peer: incarnation, link, message });
                }
            }
            Input::Disconnected { peer: incarnation, link } => {
                if let Some(peer) = live(&mut self.peers, incarnation) {
                    peer.to.on_disconnected(link);
                }
            }
            Input::Acknowledged { peer: incarnation, link, through } => {
                if let Some(peer) = live(&mut self.peers, incarnation) {
                    peer.to.on_acknowledged(link, through);
                }
            }
            Input::Opened { peer: incarnation, link } => match live(&mut self.peers, incarnation) {
                Some(peer) => peer.from.on_opened(link),
                None => out.push(Output::Close { peer: incarnation, link }),
            },
            Input::Received { peer: incarnation, link, message } => {
                if let Some(peer) = live(&mut self.peers, incarnation)
                    && peer.from.on_received(incarnation.node, link, message, &mut self.workers).is_err()
                {
                    self.stats.links_broken += 1;
                    out.push(Output::Close { peer: incarnation, link });
                }
            }
            Input::Tick => self.apply_removals(out),
        }
    }

    fn apply_removals(&mut self, out: &mut Vec<Output>) {
        for (_, worker, interest) in std::mem::take(&mut self.removals) {
            self.change_own(worker, &interest, |own| own.remove((worker, Need::Unqueued), &interest), out);
        }
    }

    fn on_live(&mut self, live: &BTreeMap<NodeId, IncarnationNumber>, out: &mut Vec<Output>) {
        self.informed = true;
        let gone: Vec<Incarnation> = self
            .peers
            .iter()
            .map(|(node, peer)| Incarnation { node: *node, number: peer.incarnation })
            .filter(|incarnation| live.get(&incarnation.node) != Some(&incarnation.number))
            .collect();
        for peer in gone {
            self.peers.remove(&peer.node);
            self.barriers.forget(peer.node);
            self.workers.clear(Holder::Peer(peer.node));
            out.push(Output::Expired { peer, token: self.workers.due() });
        }
        for (node, incarnation) in live {
            let new = || Peer { incarnation: *incarnation, to: Sender::default(), from: Inbound::default() };
            self.peers.entry(*node).or_insert_with(new);
        }
    }

    /// Changes a filter of `worker`, and tells peers and workers what is new to them. `change` returns whether the worker
    /// may have begun or ceased to serve the broker.
    fn change_own(
        &mut self,
        worker: WorkerId,
        interest: &Interest,
        change: impl FnOnce(&mut Interests) -> bool,
        out: &mut Vec<Output>,
    ) {
        let (needed, was_there) = (self.own.need(interest), self.own.is_at(worker, interest));
        if change(&mut self.own) {
            out.push(Output::Serving { broker: interest.broker, workers: self.own.workers(interest.broker) });
        }
        let (need, is_there) = (self.own.need(interest), self.own.is_at(worker, interest));
        if need != needed {
            self.peers.values_mut().for_each(|peer| peer.to.change(interest, need));
        }
        if is_there != was_there {
            // The workers of a node are near, and fail together.
            self.workers.change_own(worker, interest.clone(), is_there.then_some(Need::Acceptance));
        }
    }

    fn settle(&mut self, now: Moment, seen_through: u64, out: &mut Vec<Output>) {
        let peers = &self.peers;
        // Peers that are gone were removed from every barrier.
        let acknowledged = |node| peers.get(&node).map_or(u64::MAX, |peer| peer.to.acknowledged());
        let (passed, timed_out) = self.barriers.settle(now, seen_through, acknowledged, out);
        self.stats.barriers_passed += passed;
        self.stats.barriers_timed_out += timed_out;
        if !self.complete && self.informed && peers.values().all(|peer| peer.from.complete(seen_through)) {
            self.complete = true;
            out.push(Output::Complete);
        }
    }
}

fn live(peers: &mut BTreeMap<NodeId, Peer>, incarnation: Incarnation) -> Option<&mut Peer> {
    peers.get_mut(&incarnation.node).filter(|peer| peer.incarnation == incarnation.number)
}
