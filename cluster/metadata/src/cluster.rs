//! The cluster's own record, and the tokens with which nodes join (R20).

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::ClusterId;
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::ca_rotation::CaRotation;
use super::command::CommandBody as Body;
use super::journal::Change;
use super::outcome::{Outcome, Refused};
use super::placement::{MAX_SHARDS, Placement};
use super::state::State;

/// Valid join tokens at one time. Expired ones are removed when a new one is added.
pub const MAX_JOIN_TOKENS: usize = 1000;

/// The identity and the secrets of the cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// Its id.
    pub id: ClusterId,
    /// When it was initialized.
    pub created_on: UnixMillis,
    /// Certificate of its certificate authority, PEM.
    pub ca_pem: String,
    /// The authority's private key, encrypted with a key that is not in this state.
    pub sealed_ca_key: Bytes,
    /// Further secrets shared by the nodes, encrypted with the same key.
    pub sealed_secrets: Bytes,
    /// `None` until the CA is rotated for the first time. `ca_pem` is always the CA that signs.
    pub ca_rotation: Option<CaRotation>,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("id", &self.id).finish_non_exhaustive()
    }
}

/// A token with which nodes may join. It is stored as the SHA-256 of its secret, which has 32 random bytes, so a plain
/// hash suffices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// When it was created.
    pub created_on: UnixMillis,
    /// When it becomes invalid.
    pub expires: UnixMillis,
    /// Number of nodes that may still join with it, never 0.
    pub uses: u32,
}

pub(super) fn run(state: &mut State, cx: Cx, body: &Body) -> Answer {
    match body {
        Body::InitCluster { id, ca_pem, sealed_ca_key, sealed_secrets, shards } => {
            let cluster = Cluster {
                id: *id,
                created_on: cx.at,
                ca_pem: ca_pem.clone(),
                sealed_ca_key: sealed_ca_key.clone().into(),
                sealed_secrets: sealed_secrets.clone().into(),
                ca_rotation: None,
            };
            init(state, cx, cluster, *shards)
        }
        Body::AddJoinToken { hash, expires, uses } => add_join_token(state, cx, *hash, *expires, *uses),
        Body::RemoveJoinToken { hash } => match state.join_tokens.remove(hash) {
            Some(_) => changed(state, cx),
            None => Err(Refused::not_found("there is no such join token")),
        },
        _ => Err(Refused::invalid("not a command about the cluster")),
    }
}

fn init(state: &mut State, cx: Cx, cluster: Cluster, shards: u32) -> Answer {
    if let Some(old) = state.cluster() {
        return Err(Refused::exists(format!("cluster {} is already initialized here", old.id)));
    }
    if !(1..=MAX_SHARDS).contains(&shards) {
        return Err(Refused::invalid(format!("a cluster has 1 to {MAX_SHARDS} session shards")));
    }
    state.cluster = Some(Arc::new(cluster));
    state.placement = Placement::with_shards(shards);
    state.note(cx.index, Change::Placement);
    changed(state, cx)
}

fn add_join_token(state: &mut State, cx: Cx, hash: [u8; 32], expires: UnixMillis, uses: u32) -> Answer {
    if expires <= cx.at || uses == 0 {
        return Err(Refused::invalid("a join token expires in the future and admits at least one node"));
    }
    if state.join_tokens.contains_key(&hash) {
        return Err(Refused::exists("the join token already exists"));
    }
    let valid = state.join_tokens.iter().filter(|(_, token)| token.expires > cx.at);
    let mut tokens: imbl::OrdMap<_, _> = valid.map(|(hash, token)| (*hash, *token)).collect();
    if tokens.len() >= MAX_JOIN_TOKENS {
        return Err(Refused::limit(format!("the cluster has {MAX_JOIN_TOKENS} join tokens, the most it can hold")));
    }
    tokens.insert(hash, JoinToken { created_on: cx.at, expires, uses });
    state.join_tokens = tokens;
    changed(state, cx)
}

/// Checks that one more node may join with this token now.
pub(super) fn check_join_token(state: &State, cx: Cx, hash: &[u8; 32]) -> Result<(), Refused> {
    match state.join_tokens.get(hash) {
        None => Err(Refused::not_found("the join token is unknown, used up or removed")),
        Some(token) if token.expires <= cx.at => Err(Refused::precondition("the join token has expired")),
        Some(_) => Ok(()),
    }
}

/// Takes one use of a token that was checked.
pub(super) fn use_join_token(state: &mut State, hash: &[u8; 32]) {
    if let Some(token) = state.join_tokens.get_mut(hash) {
        token.uses -= 1;
        if token.uses == 0 {
            state.join_tokens.remove(hash);
        }
    }
}

fn changed(state: &mut State, cx: Cx) -> Answer {
    state.note(cx.index, Change::Cluster);
    Ok(Outcome::Done)
}
