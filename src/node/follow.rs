//! Applies changes of the metadata on this node: addresses of nodes, live nodes, and settings that workers use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rookery_broker::Mail;
use rookery_cluster::blocking::spawn_blocking;
use rookery_cluster::forward::Forward;
use rookery_cluster::ids::{BrokerId, GroupId, IncarnationNumber, NodeId};
use rookery_cluster::join::NodeFiles;
use rookery_cluster::metadata::{Broker, Change, Lease, Level, State};
use rookery_cluster::names;
use rookery_cluster::net::TlsPeerChannels;
use rookery_cluster::retained::store::Store;
use rookery_cluster::topics::mix;
use rookery_raft::Groups;
use tokio::sync::watch;

use super::services::NodeServices;
use crate::admission::{retained_bounds, settings_of};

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
pub async fn workers(
    own: NodeId,
    mut view: Arc<State>,
    mut views: watch::Receiver<Arc<State>>,
    forward: Forward,
    services: Arc<NodeServices>,
    retained: Store,
) {
    let mut members = members_of(&view);
    forward.set_members(members.clone());
    let mut live = live_peers(own, &view);
    forward.set_live(live.clone());
    forward.set_gateways(gateways(own, &view));
    view.brokers().for_each(|broker| bound_retained(&retained, &view, broker));
    services.told(view.applied());
    loop {
        if views.changed().await.is_err() {
            return;
        }
        let next = views.borrow_and_update().clone();
        if next.applied() <= view.applied() {
            continue;
        }
        let now_members = members_of(&next);
        if now_members != members {
            members = now_members;
            forward.set_members(members.clone());
        }
        let now_live = live_peers(own, &next);
        if now_live != live {
            live = now_live;
            forward.set_live(live.clone());
        }
        forward.set_gateways(gateways(own, &next));
        tell(&services, &retained, &next, &view);
        view = next;
    }
}

/// The nodes that have served. A node that joined and never started stores nothing, so it must not count towards the
/// majority that stores a message (P9).
fn members_of(view: &State) -> BTreeSet<NodeId> {
    view.nodes().filter(|node| node.lease != Lease::Never).map(|node| node.id).collect()
}

fn live_peers(own: NodeId, view: &State) -> BTreeMap<NodeId, IncarnationNumber> {
    view.live_set().iter().filter(|(node, _)| **node != own).map(|(node, incarnation)| (*node, *incarnation)).collect()
}

/// See [`Forward::set_gateways`]. Each node prefers other gateways, so they share the work.
fn gateways(own: NodeId, view: &State) -> BTreeMap<NodeId, NodeId> {
    let region = |node: NodeId| view.node(node).map(|it| &it.card.region);
    let gateway = |peer| {
        view.taking_clients().filter(|node| region(*node) == region(peer)).max_by_key(|node| mix(mix(own.0) ^ node.0))
    };
    let distant =
        view.live_set().keys().filter(|peer| view.level() >= Level::GATEWAYS && region(**peer) != region(own));
    distant.filter_map(|peer| Some((*peer, gateway(*peer)?))).collect()
}

/// Tells workers and the store of retained messages what has changed since `seen`.
fn tell(services: &NodeServices, retained: &Store, view: &State, seen: &State) {
    if seen.level() < Level::HOOKS_AND_LOGINS && view.level() >= Level::HOOKS_AND_LOGINS {
        // From now on, every node asks hooks.
        let hooked = view.brokers().filter(|broker| broker.settings.on_publish.is_some());
        hooked.for_each(|broker| reconfigure(services, retained, view, broker.id));
    }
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
            _ => {}
        }),
        None => {
            view.brokers().for_each(|broker| reconfigure(services, retained, view, broker.id));
            recheck(services, None);
            let gone = seen.brokers().map(|broker| broker.id).filter(|id| view.broker(*id).is_none());
            gone.for_each(|id| retained.remove(id));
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
    retained.bound(broker.id, retained_bounds(&broker.settings.limits));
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
