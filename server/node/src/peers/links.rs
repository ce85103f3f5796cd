//! Tracks broken links between this node and its peers, in both directions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::ids::{Incarnation, NodeId};
use rookery_base::names::named;
use rookery_cluster::join::AddressExchange;
use rookery_cluster::join::load::Load;
use rookery_cluster::join::reach::{self, BrokenLink, CallBack, Fault, Remaining, Report};
use rookery_cluster::leases::driver::Lease;
use rookery_metadata::{Metadata, State};
use rookery_net::TlsPeerChannels;
use rookery_net::membership::{Member, MemberState};
use rookery_net::swim::Members;

use crate::replicas::shards::Shards;

/// How often a node without a lease gets in touch with the others. Most restarts are faster and ask nobody.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// How often the failure detector's members are compared with the live nodes.
const COMPARE_EVERY: Duration = Duration::from_secs(2);
/// UDP is taken for blocked if the failure detector misses a node for this long although TCP reaches it.
const UDP_BLOCKED_AFTER: Duration = Duration::from_secs(8);

/// The links between this node and the others.
pub struct Links {
    pub own: NodeId,
    pub clock: SharedClock,
    pub metadata: Metadata,
    pub peers: Arc<TlsPeerChannels>,
    pub shards: Arc<Shards>,
    pub found: Mutex<Found>,
    /// Whether the ports for clients are open.
    pub ports_open: AtomicBool,
}

/// What the tasks of [`Links`] have found.
#[derive(Default)]
pub struct Found {
    /// Why a peer could not connect to this node at the last check.
    complaint: Option<String>,
    silent: Silent,
    remaining: Option<Remaining>,
    load: Load,
}

impl Links {
    /// What this node does not reach.
    pub fn report(&self) -> Report {
        let view = self.metadata.view();
        let relayed: BTreeMap<NodeId, NodeId> = self.peers.relayed().into_iter().collect();
        let blocked = self.found.lock().silent.blocked.clone();
        let link = |to: NodeId| {
            let fault = self.peers.failure(to).map(Fault::Tcp);
            let fault = fault.or_else(|| relayed.get(&to).copied().map(Fault::Relayed));
            let fault = fault.or_else(|| blocked.contains(&to).then_some(Fault::Udp))?;
            Some(BrokenLink { to, address: self.peers.address(to)?, fault })
        };
        let links = view.nodes().filter_map(|node| link(node.id)).collect();
        let ports_closed = !self.ports_open.load(Ordering::Relaxed);
        let remaining = self.remaining();
        Report {
            links,
            unserved: self.shards.unserved(),
            disk_hangs: self.shards.disk_hangs(),
            ports_closed,
            remaining,
            load: self.load(),
        }
    }

    /// What has loaded this node in the last seconds.
    pub fn load(&self) -> Load {
        self.found.lock().load.clone()
    }

    pub fn set_load(&self, load: Load) {
        self.found.lock().load = load;
    }

    /// What this node still has, while its workers send clients elsewhere.
    pub fn remaining(&self) -> Option<Remaining> {
        self.found.lock().remaining.clone()
    }

    pub fn set_remaining(&self, remaining: Option<Remaining>) {
        self.found.lock().remaining = remaining;
    }

    /// The reason why a peer could not connect to this node. Peers are asked only until this node has registered.
    pub fn complaint(&self) -> Option<String> {
        self.found.lock().complaint.clone()
    }

    /// Whenever this node has no lease: exchanges addresses with the other nodes, and with whoever is at `more`
    /// addresses. The metadata has no address of a new node, and needs a majority to record changed ones. Never returns.
    pub async fn introduce(&self, exchange: Arc<AddressExchange>, lease: Lease, more: Vec<String>) {
        let mut status = lease.status();
        let mut is_new =
            self.metadata.view().node(self.own).is_none_or(|it| it.lease == rookery_metadata::Lease::Never);
        loop {
            // The sender is part of `lease`, so it exists.
            let _ = status.wait_for(|status| !status.held).await;
            if !std::mem::take(&mut is_new) {
                tokio::time::sleep(ASK_EVERY).await;
            }
            let known: BTreeSet<String> = self.peers.addresses().into_iter().chain(more.clone()).collect();
            if !lease.may_serve() {
                exchange.clone().with(known).await;
            }
            let answers =
                if lease.incarnation().is_none() { self.ask_to_call_back(&exchange).await } else { Vec::new() };
            let complaints: Vec<String> = answers.iter().filter_map(|it| it.complaint(&exchange.own_address)).collect();
            for complaint in &complaints {
                tracing::warn!("{complaint}; open that port for TCP and UDP, or correct cluster.advertise");
            }
            self.found.lock().complaint = complaints.into_iter().next();
        }
    }

    async fn ask_to_call_back(&self, exchange: &AddressExchange) -> Vec<CallBack> {
        let addresses = self.peers.addresses().into_iter().collect();
        reach::ask_to_call_back(&*exchange.net, &exchange.tls, &exchange.own_address, addresses).await
    }

    /// Looks for nodes that only TCP reaches, as long as this future is polled.
    pub async fn watch_datagrams(self: Arc<Self>, members: Members) {
        loop {
            let now = self.clock.now();
            tokio::time::sleep(now.next(COMPARE_EVERY).lazily().since(now)).await;
            let mut missed = missed(&self.metadata.view(), &members.members());
            missed.retain(|incarnation| self.peers.failure(incarnation.node).is_none());
            let news = self.found.lock().silent.update(self.clock.now(), &missed);
            for peer in news {
                let at = self.peers.address(peer).unwrap_or_default();
                tracing::warn!(%peer, "node {} at {at} responds by TCP, but not by UDP; open that port and this node's for UDP too", named(peer));
            }
        }
    }
}

/// The live nodes that the failure detector has not heard of, or takes for down.
fn missed(view: &State, members: &[Member]) -> Vec<Incarnation> {
    let up: BTreeSet<Incarnation> =
        members.iter().filter(|it| it.state != MemberState::Down).map(|it| it.incarnation).collect();
    let live = view.live_set().iter().map(|(node, incarnation)| Incarnation { node: *node, number: *incarnation });
    live.filter(|incarnation| !up.contains(incarnation)).collect()
}

/// The nodes that answer by TCP only.
#[derive(Default)]
struct Silent {
    since: BTreeMap<Incarnation, Moment>,
    /// Those for which that has lasted.
    blocked: BTreeSet<NodeId>,
}

impl Silent {
    /// Takes the nodes that are silent now. Returns those that count as blocked from now on.
    fn update(&mut self, now: Moment, silent: &[Incarnation]) -> Vec<NodeId> {
        self.since = silent
            .iter()
            .map(|incarnation| (*incarnation, self.since.get(incarnation).copied().unwrap_or(now)))
            .collect();
        let long = self.since.iter().filter(|(_, since)| now.since(**since) >= UDP_BLOCKED_AFTER);
        let before = std::mem::replace(&mut self.blocked, long.map(|(incarnation, _)| incarnation.node).collect());
        self.blocked.difference(&before).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::IncarnationNumber;

    use super::*;

    #[test]
    fn udp_counts_as_blocked_once_the_silence_has_lasted() {
        let incarnation = |incarnation| [Incarnation { node: NodeId(2), number: IncarnationNumber(incarnation) }];
        let at = |times: u32| Moment(UDP_BLOCKED_AFTER * times);
        let mut silent = Silent::default();
        assert_eq!(silent.update(at(0), &incarnation(1)), []);
        assert_eq!(silent.update(at(1), &incarnation(2)), [], "a node that has restarted needs time again");
        assert_eq!(silent.update(at(2), &incarnation(2)), [NodeId(2)]);
        assert_eq!(silent.update(at(3), &incarnation(2)), [], "the log has said it");
        assert!(silent.update(at(4), &[]).is_empty() && silent.blocked.is_empty());
    }
}
