//! The keys of ingests. They are stored like passwords, but have scopes, and any number of clients may share one.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, IngestId};
use rookery_base::rng::Rng;
use rookery_base::topics::Acl;
use rookery_broker::core::Principal;
use rookery_metadata::{
    Ingest, KeyScope, KeyScopes, MAX_CLIENT_ID_BYTES, NewStored, State, StoredCredential, StoredKind, TextHash,
};

use super::admits::{ClientIds, Denied, Verified};
use super::jwt::sha256;
use super::passwords::{Seed, is_stored_revoked, stored_id, with_id};
use super::revoking::issue_time;
use super::sealing::{Sealer, Unsealable};

/// What every key begins with.
const KEY_PREFIX: &str = "ing_live_";
/// Letters and digits after it.
const KEY_LETTERS: usize = 32;
/// What every access token begins with.
const TOKEN_PREFIX: &str = "ing_token_";
const TOKEN_PURPOSE: &[u8] = b"rookery/ingest-token";
/// A key is stored for a client ID that consists of this and the key's name.
const NAME_PREFIX: &str = "$key/";

/// A valid key, or an access token for one.
#[derive(Clone, Debug)]
pub struct IngestKey {
    /// The ingest.
    pub ingest: Arc<Ingest>,
    /// What it allows.
    pub scopes: KeyScopes,
    /// The ID of the key.
    pub id: String,
    hash: TextHash,
}

/// Whether the text has the form of a key.
pub fn is_ingest_key(text: &str) -> bool {
    text.starts_with(KEY_PREFIX)
}

/// Whether the text has the form of a key or of an access token.
pub fn is_ingest_bearer(text: &str) -> bool {
    is_ingest_key(text) || text.starts_with(TOKEN_PREFIX)
}

/// The text of a new key, and what the cluster stores of it.
pub fn new_ingest_key(
    state: &State,
    broker: BrokerId,
    name: &str,
    seed: &Seed,
    now: UnixMillis,
) -> (String, NewStored) {
    let (text, client) = (format!("{KEY_PREFIX}{}", seed.letters(0, KEY_LETTERS)), format!("{NAME_PREFIX}{name}"));
    let issued = issue_time(state, broker, &client, now);
    let stored = NewStored { hash: hash_of_key(&text), client: client.into(), issued };
    (text, stored)
}

/// The hash under which a key is stored.
pub fn hash_of_key(text: &str) -> TextHash {
    sha256(text.as_bytes())
}

/// The name of a key.
pub fn name_of_key(stored: &StoredCredential) -> &str {
    stored.client.strip_prefix(NAME_PREFIX).unwrap_or(&stored.client)
}

impl IngestKey {
    /// Checks a key. Takes a few microseconds.
    ///
    /// # Errors
    /// It is unknown or revoked.
    pub fn check(state: &State, text: &str) -> Result<Self, Denied> {
        Self::with_hash(state, hash_of_key(text))
    }

    /// Checks a key, or an access token and its key.
    ///
    /// # Errors
    /// It is unknown, revoked or expired.
    pub fn check_bearer(state: &State, sealer: &Sealer, text: &str, now: UnixMillis) -> Result<Self, Denied> {
        let Some(token) = text.strip_prefix(TOKEN_PREFIX) else { return Self::check(state, text) };
        let content = URL_SAFE_NO_PAD.decode(token).ok().and_then(|sealed| sealer.unseal(TOKEN_PURPOSE, &sealed).ok());
        let (hash, expires, scope) = content.as_deref().and_then(token_parts).ok_or(Denied::UnknownPassword)?;
        if now >= expires {
            return Err(Denied::Expired);
        }
        Ok(Self { scopes: KeyScopes::of(&[scope]), ..Self::with_hash(state, hash)? })
    }

    fn with_hash(state: &State, hash: TextHash) -> Result<Self, Denied> {
        // An unfinished restore may be discarded, and its ingests with it.
        let stored = state.stored(&hash).filter(|it| !state.is_restoring(it.grant.broker));
        let stored = stored.ok_or(Denied::UnknownPassword)?;
        let StoredKind::IngestKey { ingest, scopes } = stored.grant.kind else { return Err(Denied::UnknownPassword) };
        let (ingest, id) =
            (state.ingest(ingest).ok_or(Denied::UnknownPassword)?.clone(), stored_id(state, &hash, stored));
        if is_stored_revoked(state, &id, stored) { Err(Denied::Revoked) } else { Ok(Self { ingest, scopes, id, hash }) }
    }

    /// An access token with one of the key's scopes. It also ends when the key does.
    pub fn exchange(&self, scope: KeyScope, expires: UnixMillis, sealer: &Sealer, rng: &dyn Rng) -> String {
        let content = [&self.hash[..], &expires.0.to_be_bytes(), scope.name().as_bytes()].concat();
        format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(sealer.seal(TOKEN_PURPOSE, &content, rng)))
    }

    /// What the client IDs of the ingest's devices begin with. Devices choose their own IDs. Without this, one could
    /// take over the session of any other client of the broker.
    pub fn client_prefix(&self) -> String {
        format!("$ingest/{}/", self.ingest.name)
    }

    /// The MQTT client that shows this key and calls itself `device`. It may only publish.
    ///
    /// # Errors
    /// The key lacks the scope, or the name is not possible.
    pub fn client(&self, state: &State, device: &str) -> Result<Verified, Denied> {
        let stored = state.stored(&self.hash).filter(|_| self.scopes.has(KeyScope::Ingest)).ok_or(Denied::NoScope)?;
        // A client that was assigned an ID may come back with it.
        let prefix = self.client_prefix();
        let device = device.strip_prefix(&prefix).unwrap_or(device);
        let acl = Acl::new(&stored.grant.publish, &[], device).map_err(|_| Denied::OtherClient)?;
        if prefix.len() + device.len() > usize::from(MAX_CLIENT_ID_BYTES) {
            return Err(Denied::OtherClient);
        }
        let (broker, client_id) = (self.ingest.broker, format!("{prefix}{device}").into());
        let (jti, principal) = (self.id.as_str().into(), Principal::Ingest(self.ingest.id));
        Ok(Verified { broker, client_id, ids: ClientIds::One, jti, principal, expires: None, acl: acl.into_shared() })
    }
}

fn token_parts(content: &[u8]) -> Option<(TextHash, UnixMillis, KeyScope)> {
    let (hash, rest) = content.split_first_chunk()?;
    let (expires, scope) = rest.split_first_chunk()?;
    Some((*hash, UnixMillis(u64::from_be_bytes(*expires)), KeyScope::named(str::from_utf8(scope).ok()?)?))
}

/// Whether the key with this ID is still valid.
pub fn key_still_valid(state: &State, broker: BrokerId, id: &str) -> Result<(), Denied> {
    IngestKey::with_hash(state, *with_id(state, broker, id).ok_or(Denied::UnknownPassword)?.0).map(drop)
}

/// What the secret of an ingest's bucket is encrypted for.
pub fn bucket_purpose(id: IngestId) -> Vec<u8> {
    format!("rookery/ingest-bucket/{id}").into_bytes()
}

/// The secret of an ingest's bucket, if it has one: decrypted with `from`, and encrypted with `to`.
///
/// # Errors
/// `from` cannot decrypt it.
pub fn reseal_bucket(ingest: &Ingest, from: &Sealer, to: &Sealer, rng: &dyn Rng) -> Result<Option<Bytes>, Unsealable> {
    let purpose = bucket_purpose(ingest.id);
    let reseal = |sealed: &Bytes| Ok(to.seal(&purpose, &from.unseal(&purpose, sealed)?, rng).into());
    ingest.secret().map(reseal).transpose()
}
