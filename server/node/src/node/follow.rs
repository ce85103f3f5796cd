//! Applies changes of the metadata on this node: addresses of nodes, live nodes, and settings that workers use.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::blocking::spawn_blocking;
use rookery_base::ids::{BrokerId, CellId, GroupId, IncarnationNumber, NodeId};
use rookery_base::names;
use rookery_base::topics::rendezvous;
use rookery_broker::Mail;
use rookery_cluster::forward::Forward;
use rookery_cluster::join::NodeFiles;
use rookery_edge::admission::{retained_bounds, settings_of};
use rookery_metadata::{Broker, Change, Lease, State};
use rookery_net::TlsPeerChannels;
use rookery_raft::Groups;
use rookery_storage::retained::Members;
use rookery_storage::retained::store::Store;
use tokio::sync::watch;

use super::services::NodeServices;

/// Keeps the addresses of the other nodes as the metadata has them. Runs from the start, because a node without
/// addresses reaches nobody.
pub async fn addresses(
    own: NodeId,
    mut views: watch::Receiver<Arc<State>>,
    peers: Arc<TlsPeerChannels>,
    groups: Groups,
) {
    loop {
        let view = views.borrow_and_update().clone();
        peers.retain(|node| !view.was_removed(node));
        let others = view.nodes().filter(|node| node.id != own && node.lease != Lease::Never);
        let mut known = Vec::new();
        for node in others {
            known.push(node.id);
            peers.set_address(node.id, node.card.addresses.peer.clone());
        }
        if !known.is_empty() {
            groups.set_route(GroupId::METADATA, known);
        }
        if views.changed().await.is_err() {
            return;
        }
    }
}

/// Saves the addresses of the other nodes whenever one changes. `view` is a linearized read. If addresses have changed
/// when this node starts again, it tries the saved ones. It also passes the addresses of live nodes on to nodes that
/// ask, because these are known to be right.
pub async fn whereabouts(
    mut view: Arc<State>,
    mut views: watch::Receiver<Arc<State>>,
    files: Arc<NodeFiles>,
    data: PathBuf,
    peers: Arc<TlsPeerChannels>,
) {
    let mut written = files.peers.clone();
    let mut confirmed = BTreeMap::new();
    loop {
        names::set(view.nodes().map(|node| (node.id, node.name.clone())).collect());
        for node in view.nodes().filter(|node| node.id != files.node && node.lease == Lease::Live) {
            if confirmed.insert(node.id, node.incarnation) != Some(node.incarnation) {
                peers.confirm_address(node.id, node.card.addresses.peer.clone(), Duration::ZERO);
            }
        }
        let others = view.nodes().filter(|node| node.id != files.node && node.lease != Lease::Never);
        let now: BTreeMap<NodeId, String> = others.map(|node| (node.id, node.card.addresses.peer.clone())).collect();
        if now != written {
            let (files, data, peers) = (files.clone(), data.clone(), now.clone());
            match spawn_blocking(move || files.store_peers(&data, &peers)).await {
                Ok(Ok(())) => written = now,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "the addresses of the other nodes could not be saved; after a restart this node tries older ones")
                }
                Err(_) => return,
            }
        }
        if views.changed().await.is_err() {
            return;
        }
        let next = views.borrow_and_update().clone();
        if next.applied() > view.applied() {
            view = next;
        }
    }
}

/// Tells forwarding which nodes are live, and workers what has changed. Starts with `view`, a linearized read.
pub async fn workers(mut view: Arc<State>, forward: Forward, services: Arc<NodeServices>) {
    let (own, cell, retained) = (services.node, services.cell, &services.store);
    let (mut views, mut members, mut live) = (services.metadata.watch(), None, None);
    view.brokers().for_each(|broker| bound_retained(retained, &view, broker));
    drop_retained_of_homes(&services, &view);
    loop {
        let next = views.borrow_and_update().clone();
        let (now_members, now_live) = (members_of(&next, cell), live_peers(own, next.leases(cell)));
        if members.replace(now_members.clone()).as_ref() != Some(&now_members) {
            forward.set_members(now_members);
        }
        if live.replace(now_live.clone()).as_ref() != Some(&now_live) {
            forward.set_live(now_live);
        }
        if cell == CellId::CLUSTER {
            forward.set_gateways(gateways(own, &next));
        }
        tell(&services, retained, &next, &view);
        view = next;
        if views.changed().await.is_err() {
            return;
        }
    }
}

fn members_of(view: &State, cell: CellId) -> Members {
    Members { all: view.served_in(cell), counted: view.counted_nodes(cell) }
}

fn live_peers(own: NodeId, view: &State) -> BTreeMap<NodeId, IncarnationNumber> {
    view.live_set().iter().filter(|(node, _)| **node != own).map(|(node, incarnation)| (*node, *incarnation)).collect()
}

/// See [`Forward::set_gateways`]. Each node prefers other gateways, so they share the work.
fn gateways(own: NodeId, view: &State) -> BTreeMap<NodeId, NodeId> {
    let region = |node: NodeId| view.node(node).map(|it| &it.card.region);
    let mut ranked = Vec::from_iter(view.taking_clients(CellId::CLUSTER).filter(|node| region(*node) != region(own)));
    ranked.sort_by_key(|node| rendezvous(node.0, own.0));
    let by_region = BTreeMap::from_iter(ranked.into_iter().map(|node| (region(node), node)));
    let peers = view.live_set().keys();
    peers.filter_map(|peer| Some((*peer, *by_region.get(&region(*peer))?))).collect()
}

/// After a restore, the cluster's store has the retained messages of homes until these have copied them.
fn drop_retained_of_homes(services: &NodeServices, view: &State) {
    let is_elsewhere = |it: &BrokerId| {
        view.home(view.cell_of(*it)).is_some_and(|home| home.id != services.cell && !home.awaits_retained)
    };
    view.brokers().map(|it| it.id).filter(is_elsewhere).for_each(|broker| services.store.remove(broker));
}

/// Tells workers and the store of retained messages what has changed since `seen`.
fn tell(services: &NodeServices, retained: &Store, view: &State, seen: &State) {
    match view.changes_since(seen.applied()) {
        Some(changes) => changes.for_each(|change| match change {
            Change::Broker { id, restricts } => {
                reconfigure(services, retained, view, *id);
                if *restricts {
                    recheck(services, Some(*id));
                }
            }
            // Connections that serve HTTP requests with this API token end.
            Change::Token(id) if view.token(*id).is_none() => recheck(services, None),
            Change::BrokerDeleted(id) => {
                recheck(services, Some(*id));
                retained.remove(*id);
            }
            Change::Placement => drop_retained_of_homes(services, view),
            _ => {}
        }),
        None => {
            view.brokers().for_each(|broker| reconfigure(services, retained, view, broker.id));
            recheck(services, None);
            let gone = seen.brokers().map(|broker| broker.id).filter(|id| view.broker(*id).is_none());
            gone.for_each(|id| retained.remove(id));
            drop_retained_of_homes(services, view);
        }
    }
    services.told(view.applied());
}

fn recheck(services: &NodeServices, broker: Option<BrokerId>) {
    for mailbox in services.mailboxes() {
        mailbox.post(Mail::Recheck { broker });
    }
}

fn bound_retained(retained: &Store, view: &State, broker: &Broker) {
    let ceiling =
        |name| view.broker_ceiling(broker.id, name).and_then(|most| most.try_into().ok()).unwrap_or(usize::MAX);
    let mut bounds = retained_bounds(&broker.settings.limits);
    bounds.messages_ceiling = ceiling("retained_messages");
    bounds.bytes_ceiling = ceiling("retained_bytes");
    retained.bound(broker.id, bounds);
    retained.assign(broker.id, view.namespace_holder(broker.id));
}

fn reconfigure(services: &NodeServices, retained: &Store, view: &State, id: BrokerId) {
    let Some(broker) = view.broker(id) else { return };
    bound_retained(retained, view, broker);
    let settings = Arc::new(settings_of(view, broker));
    for mailbox in services.mailboxes() {
        mailbox.post(Mail::Reconfigured { broker: id, settings: settings.clone() });
    }
}
