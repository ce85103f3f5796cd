//! Nodes, their incarnations and leases (R1 to R3).

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{Incarnation, IncarnationNumber, NodeId};
use rookery_base::level::Level;
use serde::{Deserialize, Serialize};

use super::accounts::check_label;
use super::apply::{Answer, Cx, permitted};
use super::cluster::{check_join_token, use_join_token};
use super::command::CommandBody as Body;
use super::encoding::Release;
use super::journal::Change;
use super::leaving;
use super::maintenance::Drain;
use super::outcome::{Created, Outcome, Refused};
use super::state::State;

/// Most nodes of a cluster.
pub const MAX_NODES: usize = 1000;
/// Longest address or other text on a node's card, bytes.
const MAX_TEXT_BYTES: usize = 255;

/// A node's addresses as `host:port`; empty where it does not listen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// Raft, control and forwarding between nodes (mutual TLS).
    pub peer: String,
    /// SWIM datagrams.
    pub swim: String,
    /// MQTT over TCP.
    pub mqtt: String,
    /// MQTT over TLS.
    pub mqtts: String,
    /// MQTT over WebSocket.
    pub ws: String,
    /// MQTT over WebSocket over TLS.
    pub wss: String,
    /// The administration API, gRPC.
    pub grpc: String,
    /// Metrics and health checks.
    pub http: String,
}

/// What a node reports about itself when it starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCard {
    /// Its addresses.
    pub addresses: Addresses,
    /// Region; empty if it has none.
    pub region: String,
    /// Zone within the region; empty if it has none. Voters and replicas are spread over zones.
    pub zone: String,
    /// Version of its binary.
    pub version: String,
    /// The highest level that its binary supports (R17).
    pub level: Level,
}

impl Default for NodeCard {
    fn default() -> Self {
        let (region, zone, version) = Default::default();
        Self { addresses: Addresses::default(), region, zone, version, level: Level::LATEST }
    }
}

/// Whether an incarnation may serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lease {
    /// The node has joined, but registered no incarnation yet.
    Never,
    /// The lease has not been committed as expired. Whether the node may still serve depends on its own clock (R2).
    Live,
    /// The lease has expired, and the incarnation's claims are free.
    Expired,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Its id.
    pub id: NodeId,
    /// A unique name for people.
    pub name: String,
    /// SHA-256 of its certificate's public key.
    pub key_hash: [u8; 32],
    /// Whether it may become a voter of the metadata group.
    pub voter_eligible: bool,
    /// When it was added.
    pub joined_at: UnixMillis,
    /// Its current incarnation; 0 before the first.
    pub incarnation: IncarnationNumber,
    /// When that incarnation registered.
    pub started_at: UnixMillis,
    /// The lease of that incarnation.
    pub lease: Lease,
    /// What that incarnation reported about itself.
    pub card: NodeCard,
    /// Set while it is drained.
    pub drain: Option<Drain>,
    /// Whether it has had no lease for the grace time. Its replicas then move to other nodes.
    pub is_dead: bool,
    /// Whether its removal waits until it has delivered what its ingests have accepted.
    pub must_deliver: bool,
    /// Whether majorities for retained messages are formed without it, see [`State::counted_nodes`].
    pub is_uncounted: bool,
}

impl NodeRecord {
    /// Its current incarnation.
    pub fn incarnation(&self) -> Incarnation {
        Incarnation { node: self.id, number: self.incarnation }
    }
}

/// All nodes. An ID is never used again.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Nodes {
    pub(super) records: OrdMap<NodeId, Arc<NodeRecord>>,
    /// The highest ID that was ever given.
    last: NodeId,
    /// The latest term whose leader grants and expires leases.
    lease_term: u64,
}

impl State {
    /// Whether this incarnation's lease has expired: by a command, because a newer incarnation registered, or because
    /// the node was removed. False if this view does not know the incarnation yet.
    pub fn is_expired(&self, incarnation: Incarnation) -> bool {
        match self.node(incarnation.node) {
            None => self.was_removed(incarnation.node),
            Some(node) if node.incarnation == incarnation.number => node.lease == Lease::Expired,
            Some(node) => node.incarnation > incarnation.number,
        }
    }

    /// Whether this node was removed from the cluster. IDs are given once, so this never changes back.
    pub fn was_removed(&self, node: NodeId) -> bool {
        self.node(node).is_none() && (NodeId(1)..=self.nodes.last).contains(&node)
    }

    /// The node with this name.
    pub fn find_node(&self, name: &str) -> Option<&Arc<NodeRecord>> {
        self.nodes().find(|node| node.name == name)
    }

    /// The node whose certificate has the public key with this SHA-256.
    pub fn node_of_key(&self, key_hash: &[u8; 32]) -> Option<&Arc<NodeRecord>> {
        self.nodes().find(|node| node.key_hash == *key_hash)
    }

    pub(super) fn refresh_live(&mut self) {
        let live = self.nodes().filter(|node| node.lease == Lease::Live);
        let live: BTreeMap<_, _> = live.map(|node| (node.id, node.incarnation)).collect();
        self.index.live = Arc::new(live);
    }
}

pub(super) fn run(state: &mut State, cx: Cx, body: &Body) -> Answer {
    match body {
        Body::AddNode { name, key_hash, join_token, voter_eligible } => {
            add(state, cx, name, *key_hash, join_token.as_ref(), *voter_eligible)
        }
        Body::SetNodeKey { node, key_hash } => set_key(state, cx, *node, *key_hash),
        Body::RemoveNode { node } => remove(state, cx, *node),
        _ => Err(Refused::invalid("not a command about nodes")),
    }
}

fn add(
    state: &mut State,
    cx: Cx,
    name: &str,
    key_hash: [u8; 32],
    join_token: Option<&[u8; 32]>,
    voter_eligible: bool,
) -> Answer {
    check_label("a node's name", name)?;
    if state.find_node(name).is_some() {
        return Err(Refused::exists(format!("node {name} already exists")));
    }
    key_is_free(state, &key_hash)?;
    if state.nodes.records.len() >= MAX_NODES {
        return Err(Refused::limit(format!("the cluster has {MAX_NODES} nodes, the most it can hold")));
    }
    if let Some(hash) = join_token {
        check_join_token(state, cx, hash)?;
        use_join_token(state, hash);
        state.note(cx.index, Change::Cluster);
    }
    let id = NodeId(state.nodes.last.0 + 1);
    state.nodes.last = id;
    let record = NodeRecord { name: name.to_owned(), key_hash, voter_eligible, ..unregistered(state, cx, id) };
    store(state, cx, record);
    Ok(Outcome::Created(Created::Node(id)))
}

/// See [`HomeChange::Enrol`](super::HomeChange::Enrol).
pub(super) fn enrol(state: &mut State, cx: Cx, id: NodeId) {
    if state.node(id).is_none() {
        store(state, cx, unregistered(state, cx, id));
    }
}

fn unregistered(state: &State, cx: Cx, id: NodeId) -> NodeRecord {
    NodeRecord {
        id,
        name: id.to_string(),
        key_hash: [0; 32],
        voter_eligible: true,
        joined_at: cx.at,
        incarnation: IncarnationNumber(0),
        started_at: UnixMillis(0),
        lease: Lease::Never,
        card: NodeCard { level: state.level, ..NodeCard::default() },
        drain: None,
        is_dead: false,
        must_deliver: false,
        is_uncounted: false,
    }
}

fn set_key(state: &mut State, cx: Cx, node: NodeId, key_hash: [u8; 32]) -> Answer {
    let mut record = existing(state, node)?.as_ref().clone();
    if record.key_hash != key_hash {
        key_is_free(state, &key_hash)?;
        record.key_hash = key_hash;
        store(state, cx, record);
    }
    Ok(Outcome::Done)
}

pub(super) fn register(
    state: &mut State,
    cx: Cx,
    node: NodeId,
    incarnation: IncarnationNumber,
    card: &NodeCard,
) -> Answer {
    let mut record = existing(state, node)?.as_ref().clone();
    check_card(card)?;
    if state.has_left_groups(node) {
        return Err(Refused::precondition(format!("node {} is being removed from the cluster", record.name)));
    }
    if incarnation <= record.incarnation {
        let current = record.incarnation;
        return Err(Refused::precondition(format!("incarnation {incarnation} is not newer than {current}")));
    }
    if card.level < state.level {
        let (highest, level) = (card.level, state.level);
        return Err(Refused::precondition(format!(
            "this version of Rookery supports level {highest} at most, but the cluster is at level {level}; install a newer one"
        )));
    }
    if let Some(home) = state.home_of_node(node).filter(|home| home.region != card.region) {
        return Err(Refused::precondition(format!("node {} belongs to the home {}", record.name, home.region)));
    }
    let older = record.incarnation();
    let was_live = record.lease == Lease::Live;
    (record.incarnation, record.lease, record.card) = (incarnation, Lease::Live, card.clone());
    (record.started_at, record.is_dead) = (cx.at, false);
    record.drain.take_if(|drain| drain.until_restart);
    if was_live {
        state.note(cx.index, Change::LeaseExpired(older));
    }
    store(state, cx, record);
    Ok(Outcome::Done)
}

pub(super) fn expire(state: &mut State, cx: Cx, incarnation: Incarnation) -> Answer {
    if state.is_expired(incarnation) {
        return Ok(Outcome::Done);
    }
    let mut record = existing(state, incarnation.node)?.as_ref().clone();
    if record.incarnation != incarnation.number || record.lease != Lease::Live {
        return Err(Refused::precondition(format!("incarnation {incarnation} has not registered")));
    }
    record.lease = Lease::Expired;
    state.note(cx.index, Change::LeaseExpired(incarnation));
    store(state, cx, record);
    Ok(Outcome::Done)
}

pub(super) fn lead_leases(state: &mut State, term: u64) -> Answer {
    check_term(state, term)?;
    state.nodes.lease_term = term;
    Ok(Outcome::Done)
}

pub(super) fn expire_in_term(state: &mut State, cx: Cx, incarnation: Incarnation, term: u64) -> Answer {
    check_term(state, term)?;
    let answer = expire(state, cx, incarnation)?;
    state.nodes.lease_term = term;
    Ok(answer)
}

fn check_term(state: &State, term: u64) -> Result<(), Refused> {
    let granting = state.nodes.lease_term;
    if term < granting {
        return Err(Refused::precondition(format!("the leader of term {granting} grants leases now")));
    }
    Ok(())
}

fn remove(state: &mut State, cx: Cx, node: NodeId) -> Answer {
    let record = existing(state, node)?;
    let name = &record.name;
    if record.lease == Lease::Live {
        return Err(Refused::precondition(format!("node {name} still has a live lease; stop it first")));
    }
    if let Some(group) = state.groups_of(node).next() {
        return Err(Refused::precondition(format!("node {name} still holds a replica of group {group}")));
    }
    leaving::may_go(state, node)?;
    forget(state, cx, node);
    Ok(Outcome::Done)
}

pub(super) fn forget(state: &mut State, cx: Cx, node: NodeId) {
    state.leaving.remove(&node);
    state.nodes.records.remove(&node);
    state.refresh_live();
    state.note(cx.index, Change::Node(node));
}

pub(super) fn store(state: &mut State, cx: Cx, record: NodeRecord) {
    let id = record.id;
    state.nodes.records.insert(id, Arc::new(record));
    state.refresh_live();
    state.note(cx.index, Change::Node(id));
}

pub(super) fn existing(state: &State, id: NodeId) -> Result<&Arc<NodeRecord>, Refused> {
    state.node(id).ok_or_else(|| Refused::not_found(format!("there is no node {id}")))
}

/// Refuses a command that only `release` and later ones can read, while some node may run an earlier one. Nodes that
/// are down count as well: they will return with their old binary.
pub(super) fn all_run(state: &State, release: Release) -> Result<(), Refused> {
    let is_earlier =
        |node: &&Arc<NodeRecord>| node.lease != Lease::Never && Release::parse(&node.card.version) < release;
    match state.nodes().find(is_earlier) {
        Some(node) => Err(Refused::precondition(format!(
            "this needs Rookery {release} on every node, but node {} runs {}; upgrade it first",
            node.name, node.card.version
        ))),
        None => permitted(state.level, Level::TAGGED_RECORDS),
    }
}

fn key_is_free(state: &State, key_hash: &[u8; 32]) -> Result<(), Refused> {
    match state.node_of_key(key_hash) {
        Some(node) => Err(Refused::exists(format!("node {} has the same public key", node.name))),
        None => Ok(()),
    }
}

fn check_card(card: &NodeCard) -> Result<(), Refused> {
    let a = &card.addresses;
    let texts =
        [&a.peer, &a.swim, &a.mqtt, &a.mqtts, &a.ws, &a.wss, &a.grpc, &a.http, &card.region, &card.zone, &card.version];
    if texts.iter().any(|text| text.len() > MAX_TEXT_BYTES || text.chars().any(char::is_control)) {
        return Err(Refused::invalid(format!(
            "an address, region, zone or version has at most {MAX_TEXT_BYTES} bytes"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::LogIndex;

    use super::*;
    use crate::RefusedKind;

    #[test]
    fn only_the_newest_leader_expires_leases() {
        let mut state = State::default();
        let cx = Cx { index: LogIndex(1), at: UnixMillis(0) };
        add(&mut state, cx, "a", [1; 32], None, true).unwrap();
        let incarnation = Incarnation { node: NodeId(1), number: IncarnationNumber(1) };
        register(&mut state, cx, incarnation.node, incarnation.number, &NodeCard::default()).unwrap();
        assert_eq!(lead_leases(&mut state, 3), Ok(Outcome::Done));
        let late = expire_in_term(&mut state, cx, incarnation, 2);
        assert_eq!(late.map_err(|r| r.kind), Err(RefusedKind::Precondition));
        assert!(!state.is_expired(incarnation));
        assert_eq!(expire_in_term(&mut state, cx, incarnation, 3), Ok(Outcome::Done));
        assert!(state.is_expired(incarnation));
    }
}
