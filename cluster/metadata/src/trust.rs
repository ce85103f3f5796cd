//! How long retired signing keys still verify, and which keys for stored secrets the nodes have.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, LogIndex, NodeId};
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::brokers::client_auth::{self, ClientAuth, ClientAuthPatch};
use super::brokers::{self, Broker};
use super::ca_rotation::CaPhase;
use super::cluster::Cluster;
use super::keys::{self, Kid, MAX_SEALED_BYTES, NewKey};
use super::nodes::{self, Lease};
use super::outcome::{Outcome, Refused};
use super::state::State;

/// Most signing keys in one [`TrustCommand::Passed`] or [`TrustCommand::Reseal`].
pub const MAX_KEYS_AT_ONCE: usize = 200;
/// Most keys for stored secrets that one node may have.
const MAX_SEALING_KEYS: usize = 64;

/// Names a key that encrypts stored secrets: the first bytes of its SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SealingKeyId(pub [u8; 8]);

impl fmt::Display for SealingKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// When a retired signing key is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retiring {
    /// Milliseconds that must still pass, on clocks that nobody can set.
    pub left: u64,
    /// When that will be, for people. No decision depends on it.
    pub until: UnixMillis,
}

/// Time that has passed for a retired key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Passed {
    /// The key.
    pub kid: Kid,
    /// Its [`Retiring::left`] when the measurement began. If that is another one now, the time was counted already.
    pub left: u64,
    /// Milliseconds since then.
    pub passed: u64,
}

/// A change of what verifies clients or decrypts secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrustCommand {
    /// Like `CommandBody::RotateKeys`. The retired key is removed after `overlap` milliseconds; `None`: never.
    Rotate { broker: BrokerId, next: NewKey, overlap: Option<u64> },
    /// Removes all keys of a broker. The first of the new ones is active, the second one is next.
    Replace { broker: BrokerId, keys: Vec<NewKey> },
    /// Counts time for retired keys, and removes those whose time is over.
    Passed { keys: Vec<Passed> },
    /// A node says with which keys it can decrypt stored secrets.
    HasSealingKeys { node: NodeId, keys: Vec<SealingKeyId> },
    /// Replaces stored secrets by the same ones, encrypted with the key `to`. Refused if a node does not have that key.
    /// An empty `authority` stays as it is. `clients` has the keys of brokers' own authorities, each with the
    /// [`ClientAuth::since`] that was read with it: a broker that has another authority now keeps its key.
    Reseal { to: SealingKeyId, authority: Bytes, signing: Vec<(Kid, Bytes)>, clients: Vec<(BrokerId, LogIndex, Bytes)> },
    /// Changes how the clients of a broker authenticate.
    SetClientAuth { broker: BrokerId, patch: ClientAuthPatch },
}

/// What verifies the clients of one broker, for a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerTrust {
    /// The broker.
    pub broker: BrokerId,
    /// Its retired keys that will be removed.
    pub retiring: Vec<(Kid, Retiring)>,
    /// See [`Broker::past_lifetime`].
    pub lifetime: Option<Option<u64>>,
    /// When the broker was last changed. `lifetime` is out of date if it was changed since.
    pub modified_on: UnixMillis,
    /// How its clients authenticate.
    pub clients: Option<ClientAuth>,
}

/// Nothing recorded how this broker's expiration changed, because that began with `Level::ACCESS_CONTROL`. If the
/// broker was ever changed, its credentials may be valid without end.
pub(super) fn assume_unlimited(broker: &mut Broker) {
    if was_changed(broker) {
        broker.past_lifetime = Some(None);
    }
}

/// What a backup needs for `broker`. Every broker that was ever changed has an entry, so that a restore need not assume
/// anything about it.
pub(super) fn entry(state: &State, broker: &Broker) -> Option<BrokerTrust> {
    let retiring = broker.keys.iter().filter_map(|key| Some((key.kid.clone(), *state.retiring.get(&key.kid)?)));
    let (retiring, lifetime): (Vec<_>, _) = (retiring.collect(), broker.past_lifetime);
    let clients = broker.settings.client_auth.as_deref().cloned();
    let any = !retiring.is_empty() || lifetime.is_some() || clients.is_some() || was_changed(broker);
    any.then_some(BrokerTrust { broker: broker.id, retiring, lifetime, modified_on: broker.modified_on, clients })
}

/// Takes an entry of a backup.
pub(super) fn restore(state: &mut State, cx: Cx, saved: &BrokerTrust) {
    let Some(broker) = state.brokers.get_mut(&saved.broker).map(Arc::make_mut) else { return };
    for (kid, retiring) in saved.retiring.iter().filter(|(kid, _)| broker.key(kid.as_str()).is_some()) {
        state.retiring.entry(kid.clone()).or_insert(*retiring);
    }
    // Replaces what was assumed. A restore that is repeated does not undo later changes.
    if saved.modified_on == broker.modified_on {
        broker.past_lifetime = saved.lifetime;
    }
    if let Some(clients) = &saved.clients {
        broker.settings.client_auth.get_or_insert_with(|| Arc::new(ClientAuth { since: cx.index, ..clients.clone() }));
    }
}

fn was_changed(broker: &Broker) -> bool {
    broker.modified_on != broker.created_on
}

impl State {
    /// The retired signing keys that will be removed.
    pub fn retiring(&self) -> impl Iterator<Item = (&Kid, &Retiring)> {
        self.retiring.iter()
    }

    /// When the signing key `kid` is removed, if it is retired and will be.
    pub fn removal_of(&self, kid: &str) -> Option<&Retiring> {
        self.retiring.get(kid)
    }

    /// The keys with which a node can decrypt stored secrets, as far as it has said so.
    pub fn sealing_keys(&self, node: NodeId) -> &[SealingKeyId] {
        self.sealing_keys.get(&node).map_or(&[], |keys| keys)
    }
}

pub(super) fn run(state: &mut State, cx: Cx, command: &TrustCommand) -> Answer {
    match command {
        TrustCommand::Rotate { broker, next, overlap } => rotate(state, cx, *broker, next, *overlap),
        TrustCommand::Replace { broker, keys } => keys::replace(state, cx, *broker, keys),
        TrustCommand::Passed { keys } => count(state, cx, keys),
        TrustCommand::HasSealingKeys { node, keys } => note_sealing_keys(state, *node, keys),
        TrustCommand::Reseal { to, authority, signing, clients } => reseal(state, *to, authority, signing, clients),
        TrustCommand::SetClientAuth { broker, patch } => client_auth::set(state, cx, *broker, patch),
    }
}

fn rotate(state: &mut State, cx: Cx, broker: BrokerId, next: &NewKey, overlap: Option<u64>) -> Answer {
    let retired = brokers::existing(state, broker)?.active_key().map(|key| key.kid.clone());
    let rotated = keys::rotate(state, cx, broker, next)?;
    brokers::in_place(state, broker).into_iter().for_each(|broker| broker.past_lifetime = None);
    if let Some((kid, left)) = retired.zip(overlap) {
        let until = UnixMillis(cx.at.0.saturating_add(left));
        state.retiring.insert(kid, Retiring { left, until });
    }
    Ok(rotated)
}

fn count(state: &mut State, cx: Cx, keys: &[Passed]) -> Answer {
    for Passed { kid, left, passed } in keys {
        let retiring = state.retiring.get_mut(kid);
        let Some(retiring) = retiring.filter(|retiring| retiring.left == *left) else { continue };
        retiring.left = left.saturating_sub(*passed);
        if retiring.left == 0 {
            if let Some(broker) = state.index.kids.get(kid).copied() {
                // Refuses only keys that are not retired, and none of these is here.
                let _ = keys::remove(state, cx, broker, kid);
            }
            state.retiring.remove(kid);
        }
    }
    Ok(Outcome::Done)
}

fn note_sealing_keys(state: &mut State, node: NodeId, keys: &[SealingKeyId]) -> Answer {
    nodes::existing(state, node)?;
    if keys.len() > MAX_SEALING_KEYS {
        return Err(Refused::limit(format!("a node has at most {MAX_SEALING_KEYS} keys for stored secrets")));
    }
    let known = state.sealing_keys.iter().filter(|(node, _)| state.nodes.records.contains_key(*node));
    let mut known: OrdMap<_, _> = known.map(|(node, keys)| (*node, keys.clone())).collect();
    known.insert(node, keys.into());
    state.sealing_keys = known;
    Ok(Outcome::Done)
}

fn reseal(
    state: &mut State,
    to: SealingKeyId,
    authority: &Bytes,
    signing: &[(Kid, Bytes)],
    clients: &[(BrokerId, LogIndex, Bytes)],
) -> Answer {
    let lacks = |id: NodeId| !state.sealing_keys(id).contains(&to);
    if let Some(node) = state.nodes().find(|node| node.lease != Lease::Never && lacks(node.id)) {
        return Err(Refused::precondition(format!(
            "node {} does not have the key {to}: give it the same cluster.sealing_key as the others and restart it, or \
             remove the node; nothing was changed",
            node.name
        )));
    }
    if signing.iter().any(|(_, sealed)| sealed.len() > MAX_SEALED_BYTES) {
        return Err(Refused::invalid("an encrypted private key is too long"));
    }
    if let Some(cluster) = state.cluster.as_ref().filter(|_| !authority.is_empty()) {
        if cluster.ca_phase() != CaPhase::Idle {
            return Err(Refused::precondition(
                "the master key cannot change during a rotation of the CA; nothing was changed: finish or cancel the rotation",
            ));
        }
        let changed = Cluster { sealed_ca_key: authority.clone(), ..cluster.as_ref().clone() };
        state.cluster = Some(Arc::new(changed));
    }
    for (kid, sealed) in signing {
        let broker = state.index.kids.get(kid).and_then(|id| state.brokers.get_mut(id));
        let keys = broker.map(|broker| &mut Arc::make_mut(broker).keys);
        if let Some(key) = keys.and_then(|keys| keys.iter_mut().find(|key| key.kid == *kid)) {
            key.sealed = sealed.clone();
        }
    }
    for (broker, since, sealed) in clients {
        let auth = brokers::in_place(state, *broker).and_then(|broker| broker.settings.client_auth.as_mut());
        if let Some(auth) = auth.filter(|auth| auth.since == *since)
            && let Some(authority) = &mut Arc::make_mut(auth).authority
            && !authority.sealed_key.is_empty()
        {
            authority.sealed_key = sealed.clone();
        }
    }
    Ok(Outcome::Done)
}
