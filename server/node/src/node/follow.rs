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
use rookery_metadata::{Broker, Change, Lease, MovePhase, State};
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

/// Keeps, stages or drops the retained messages of each broker. Call this before the cell's workers start.
pub fn place_all_retained(services: &NodeServices, view: &State) {
    let deleted = services.store.brokers().into_iter().filter(|id| view.broker(*id).is_none());
    deleted.for_each(|id| drop_retained(&services.store, view, id));
    view.brokers().for_each(|broker| place_retained(services, view, broker));
}

fn place_retained(services: &NodeServices, view: &State, broker: &Broker) {
    let store = &services.store;
    let cell = view.cell_of(broker.id);
    // After a restore, the cluster's store has the retained messages of homes until these have copied them.
    let is_awaited = view.home(cell).is_some_and(|home| home.awaits_retained);
    match view.move_of(broker.id) {
        _ if cell == services.cell || is_awaited => store.keep(broker.id, view.retained_version(broker.id)),
        Some(it) if it.target.cell() == services.cell && it.phase.is_before_switch() => store.stage(broker.id, it.step),
        Some(it) if it.source.cell() == services.cell && it.phase == MovePhase::Switching => {}
        // The store of a home never hears of this broker, so it need not remember to refuse it.
        None if services.cell != CellId::CLUSTER && store.totals_of(broker.id).records == 0 => return,
        _ => return drop_retained(store, view, broker.id),
    }
    bound_retained(store, view, broker);
}

fn drop_retained(store: &Store, view: &State, broker: BrokerId) {
    // Behind a network partition, a node may start with metadata from before the broker arrived.
    if store.version(broker) <= Some(view.applied()) {
        store.remove(broker);
    }
}

/// Tells workers and the store of retained messages what has changed since `seen`.
fn tell(services: &NodeServices, retained: &Store, view: &State, seen: &State) {
    match view.changes_since(seen.applied()) {
        Some(changes) => changes.for_each(|change| match change {
            Change::Broker { id, restricts } => {
                reconfigure(services, view, *id);
                if *restricts {
                    recheck(services, Some(*id));
                }
            }
            // Connections that serve HTTP requests with this API token end.
            Change::Token(id) if view.token(*id).is_none() => recheck(services, None),
            Change::BrokerDeleted(id) => {
                recheck(services, Some(*id));
                // A restore may have brought the broker back already.
                if view.broker(*id).is_none() {
                    drop_retained(retained, view, *id);
                }
            }
            Change::Placement => {
                let may_move = |id| view.cell_of(id) != CellId::CLUSTER || seen.cell_of(id) != CellId::CLUSTER;
                view.brokers().filter(|it| may_move(it.id)).for_each(|broker| place_retained(services, view, broker));
            }
            _ => {}
        }),
        None => {
            view.brokers().for_each(|broker| reconfigure(services, view, broker.id));
            recheck(services, None);
            let gone = seen.brokers().map(|broker| broker.id).filter(|id| view.broker(*id).is_none());
            gone.for_each(|id| drop_retained(retained, view, id));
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

fn reconfigure(services: &NodeServices, view: &State, id: BrokerId) {
    let Some(broker) = view.broker(id) else { return };
    place_retained(services, view, broker);
    let settings = Arc::new(settings_of(view, broker));
    for mailbox in services.mailboxes() {
        mailbox.post(Mail::Reconfigured { broker: id, settings: settings.clone() });
    }
}
