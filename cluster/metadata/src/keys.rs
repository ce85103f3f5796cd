//! Signing keys of brokers (Ed25519). A broker has two from the start, so that verifiers know the next key before it
//! signs.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::brokers;
use super::outcome::{Created, Outcome, Refused};
use super::state::State;

/// Most keys of one broker, including retired ones. Bounds its JWK set.
pub const MAX_KEYS: usize = 8;
/// Longest key ID, bytes. A thumbprint has 43.
const MAX_KID_BYTES: usize = 64;
/// Largest sealed private key, bytes.
pub(super) const MAX_SEALED_BYTES: usize = 512;

/// A key's ID: the RFC 7638 thumbprint of its JWK. It is unique in the cluster, so the ID in a token names the broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Kid(pub Arc<str>);

impl Kid {
    /// The ID as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Kid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Borrow<str> for Kid {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl From<&str> for Kid {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

/// The role of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum KeyState {
    /// Verifies old credentials, and signs none.
    Retired,
    /// Signs.
    Active,
    /// Verifies already, and signs after the next rotation.
    Next,
}

/// A signing key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// Its id.
    pub kid: Kid,
    /// The public key.
    pub public: [u8; 32],
    /// The private key, encrypted with a key that is not in this state.
    pub sealed: Bytes,
    /// When it was created.
    pub created_on: UnixMillis,
    /// Its role.
    pub state: KeyState,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("kid", &self.kid.as_str()).field("state", &self.state).finish_non_exhaustive()
    }
}

/// A key to be added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewKey {
    /// See [`Key::kid`].
    pub kid: Kid,
    /// See [`Key::public`].
    pub public: [u8; 32],
    /// See [`Key::sealed`].
    pub sealed: Bytes,
}

/// Checks the first keys of a broker.
pub(super) fn first(state: &State, cx: Cx, new: &[NewKey]) -> Result<Vec<Key>, Refused> {
    let [active, next] = new else {
        return Err(Refused::invalid("a new broker needs two keys, the active one and the next one"));
    };
    if active.kid == next.kid {
        return Err(Refused::invalid("a broker's two keys must differ"));
    }
    Ok(vec![accept(state, cx, active, KeyState::Active)?, accept(state, cx, next, KeyState::Next)?])
}

pub(super) fn rotate(state: &mut State, cx: Cx, broker: BrokerId, next: &NewKey) -> Answer {
    let mut broker = brokers::existing(state, broker)?.as_ref().clone();
    if broker.keys.len() >= MAX_KEYS {
        return Err(Refused::limit(format!("the broker has {MAX_KEYS} keys; remove a retired one first")));
    }
    let next = accept(state, cx, next, KeyState::Next)?;
    for key in &mut broker.keys {
        key.state = match key.state {
            KeyState::Retired | KeyState::Active => KeyState::Retired,
            KeyState::Next => KeyState::Active,
        };
    }
    let kid = next.kid.clone();
    broker.keys.push(next);
    state.index.kids.insert(kid.clone(), broker.id);
    brokers::store(state, cx, broker, false);
    Ok(Outcome::Created(Created::Key(kid)))
}

pub(super) fn remove(state: &mut State, cx: Cx, broker: BrokerId, kid: &Kid) -> Answer {
    let mut broker = brokers::existing(state, broker)?.as_ref().clone();
    let Some(key) = broker.key(kid.as_str()) else {
        return Err(Refused::not_found(format!("the broker has no key {kid}")));
    };
    if key.state != KeyState::Retired {
        return Err(Refused::precondition(format!("key {kid} is in use; rotate the keys first")));
    }
    broker.keys.retain(|key| key.kid != *kid);
    forget(state, kid);
    brokers::store(state, cx, broker, true);
    Ok(Outcome::Done)
}

/// Replaces all keys of a broker by two new ones.
pub(super) fn replace(state: &mut State, cx: Cx, broker: BrokerId, new: &[NewKey]) -> Answer {
    let mut broker = brokers::existing(state, broker)?.as_ref().clone();
    let keys = first(state, cx, new)?;
    for old in &broker.keys {
        forget(state, &old.kid);
    }
    broker.past_lifetime = None;
    for key in &keys {
        state.index.kids.insert(key.kid.clone(), broker.id);
    }
    let kid = keys[0].kid.clone();
    broker.keys = keys;
    brokers::store(state, cx, broker, true);
    Ok(Outcome::Created(Created::Key(kid)))
}

/// The key is removed from its broker.
pub(super) fn forget(state: &mut State, kid: &Kid) {
    state.index.kids.remove(kid);
    state.retiring.remove(kid);
}

fn accept(state: &State, cx: Cx, new: &NewKey, key_state: KeyState) -> Result<Key, Refused> {
    let kid = new.kid.clone();
    if kid.as_str().is_empty() || kid.as_str().len() > MAX_KID_BYTES || new.sealed.len() > MAX_SEALED_BYTES {
        return Err(Refused::invalid("a key's id or encrypted private key is empty or too long"));
    }
    if state.index.kids.contains_key(&kid) {
        return Err(Refused::exists(format!("key {kid} already exists")));
    }
    Ok(Key { kid, public: new.public, sealed: new.sealed.clone(), created_on: cx.at, state: key_state })
}
