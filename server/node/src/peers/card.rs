//! The node's card: its addresses for nodes and clients, and its region, zone and version.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use rookery_base::ids::Incarnation;
use rookery_config::Config;
use rookery_metadata::{Addresses, Level, NodeCard};
use rookery_net::membership;

/// The address at which other nodes reach this node's peer port.
pub fn advertised(config: &Config) -> String {
    config.cluster.advertised(config.cluster.listen)
}

/// The addresses at which others reach this node.
pub fn addresses(config: &Config) -> Addresses {
    let peer = advertised(config);
    let at = |listener: Option<SocketAddr>| listener.map(|at| client_address(&peer, at)).unwrap_or_default();
    Addresses {
        swim: peer.clone(),
        mqtt: at(config.listeners.mqtt.first().copied()),
        mqtts: at(config.listeners.mqtts.first().copied()),
        ws: at(config.listeners.ws.first().copied()),
        wss: at(config.listeners.wss.first().copied()),
        grpc: at(Some(config.api.grpc)),
        http: at(config.api.http),
        peer,
    }
}

/// The origin of this node's console, if it has one.
pub fn console(config: &Config) -> Option<String> {
    let at = config.api.rest.filter(|_| config.api.console)?;
    let scheme = if config.api.uses_tls(at) { "https" } else { "http" };
    Some(format!("{scheme}://{}", client_address(&advertised(config), at)))
}

/// The address of a listener for others. If it listens on all addresses, its host is that of the peer port.
fn client_address(peer: &str, at: SocketAddr) -> String {
    match peer.rsplit_once(':') {
        Some((host, _)) if at.ip().is_unspecified() => format!("{host}:{}", at.port()),
        _ => at.to_string(),
    }
}

/// The card that the node registers with.
pub fn card(config: &Config) -> NodeCard {
    NodeCard {
        addresses: addresses(config),
        region: config.node.region.clone(),
        zone: config.node.zone.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        level: Level::LATEST,
    }
}

/// The card that the node gossips during `incarnation`.
pub fn gossip(config: &Config, incarnation: Incarnation) -> membership::NodeCard {
    let addresses = addresses(config);
    let known = [("peer", addresses.peer), ("mqtts", addresses.mqtts), ("grpc", addresses.grpc)];
    let needed = membership::NodeCard {
        incarnation,
        revision: 1,
        region: config.node.region.clone(),
        zone: config.node.zone.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        addresses: known.map(|(purpose, at)| (purpose.to_owned(), at)).into_iter().collect::<BTreeMap<_, _>>(),
        round_trips: Vec::new(),
    };
    let mut full = needed.clone();
    full.addresses.extend(console(config).map(|origin| (membership::CONSOLE.to_owned(), origin)));
    // A very long host name must not keep the node from starting.
    if full.check().is_ok() { full } else { needed }
}
