//! API tokens: random secrets of which the cluster stores only a hash.
//!
//! A secret has 32 random bytes. Nobody can guess these, so a plain SHA-256 is enough and no slow password hash is
//! needed. Hashes are compared in constant time.

use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::TokenId;
use rookery_base::rng::Rng;
use rookery_metadata::{ApiToken, State};

use super::jwt::sha256;
use super::sealing::{Sealer, hex, sealed_len, unhex};

const API_PREFIX: &str = "rkt_";

/// A new API token. The metadata command gets its ID and hash; only the caller gets the text, once.
#[derive(Clone, PartialEq, Eq)]
pub struct NewApiToken {
    /// The public half.
    pub id: TokenId,
    /// SHA-256 of the secret half.
    pub hash: [u8; 32],
    /// `rkt_<id>_<secret>`; a secret.
    pub text: String,
}

impl std::fmt::Debug for NewApiToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewApiToken").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The beginning of a token for the owner of a node's data folder.
const OWNER_PREFIX: &str = "rko_";
/// The purpose for which its time is encrypted.
const OWNER_PURPOSE: &[u8] = b"rookery/owner";
/// Length of the encrypted time: 45 bytes.
const OWNER_BYTES: usize = sealed_len(8);
/// How long it is valid, milliseconds. It is used at once, on the machine that made it.
const OWNER_MS: u64 = 300_000;

/// Why an API token is refused. The caller gets the same error in all cases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenDenied {
    /// It does not look like `rkt_<id>_<secret>`.
    #[error("not a Rookery API token")]
    Malformed,
    /// There is no such token, or its secret is wrong.
    #[error("unknown or revoked API token")]
    Unknown,
    /// It has expired.
    #[error("API token expired")]
    Expired,
}

/// Makes an API token.
pub fn new_api_token(rng: &dyn Rng) -> NewApiToken {
    let (id, secret) = (TokenId(rng.u128()), secret(rng));
    NewApiToken { id, hash: sha256(&secret), text: format!("{API_PREFIX}{id}_{}", hex(&secret)) }
}

/// The API token whose ID is in `text`, even if the secret in `text` is wrong.
pub fn named_api_token<'a>(state: &'a State, text: &str) -> Option<&'a Arc<ApiToken>> {
    let (id, _) = text.strip_prefix(API_PREFIX)?.split_once('_')?;
    state.token(id.parse().ok()?)
}

/// Whether the text has the form of an API token, so that it may be a secret.
pub fn looks_like_api_token(text: &str) -> bool {
    text.trim().starts_with(API_PREFIX)
}

/// The API token that `text` is, if it is valid.
pub fn check_api_token(state: &State, text: &str, now: UnixMillis) -> Result<Arc<ApiToken>, TokenDenied> {
    let parts = text.strip_prefix(API_PREFIX).and_then(|rest| rest.split_once('_'));
    let (id, secret) = parts.ok_or(TokenDenied::Malformed)?;
    let id: TokenId = id.parse().map_err(|_| TokenDenied::Malformed)?;
    let secret: [u8; 32] = unhex(secret).ok_or(TokenDenied::Malformed)?;
    let token = state.token(id).ok_or(TokenDenied::Unknown)?;
    if !same(&sha256(&secret), &token.hash) {
        return Err(TokenDenied::Unknown);
    }
    if token.expires.is_some_and(|expires| now >= expires) {
        return Err(TokenDenied::Expired);
    }
    Ok(token.clone())
}

/// A token for somebody who can read a node's data folder: the current time, encrypted with the cluster's key. Whoever
/// has that key can read every secret in the metadata anyway.
pub fn owner_token(sealer: &Sealer, now: UnixMillis, rng: &dyn Rng) -> String {
    format!("{OWNER_PREFIX}{}", hex(&sealer.seal(OWNER_PURPOSE, &now.0.to_be_bytes(), rng)))
}

/// Whether `text` is a recent [`owner_token`] of this cluster.
pub fn is_owner(sealer: &Sealer, text: &str, now: UnixMillis) -> bool {
    let sealed = text.strip_prefix(OWNER_PREFIX).and_then(unhex::<OWNER_BYTES>);
    let made = sealed.and_then(|sealed| sealer.unseal(OWNER_PURPOSE, &sealed).ok());
    let made: Option<[u8; 8]> = made.and_then(|made| made.try_into().ok());
    made.is_some_and(|made| now.0.abs_diff(u64::from_be_bytes(made)) <= OWNER_MS)
}

fn secret(rng: &dyn Rng) -> [u8; 32] {
    let mut secret = [0; 32];
    rng.fill(&mut secret);
    secret
}

/// Compares in constant time.
pub(super) fn same(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |different, (a, b)| different | (a ^ b)) == 0
}
