//! Passwords: credentials for devices that cannot hold a token. The cluster stores their hashes ([`Grant`] says what they
//! allow). They have IDs like tokens, so they are revoked in the same way.

use std::collections::{BTreeMap, BTreeSet};

use ring::hmac;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, RequestId};
use rookery_base::rng::Rng;
use rookery_base::topics::Acl;
use rookery_broker::core::Principal;
use rookery_metadata::{Grant, NewStored, State, StoredChange, StoredCredential, StoredKind, TextHash};
use ulid::Ulid;

use super::admits::{ClientIds, Denied, Verified};
use super::expiration::effective_lifetime;
use super::issue::{Credential, IssueError, Order, client_ids};
use super::jwt::{Rights, TopicAcl, sha256};
use super::revoking::{client_revoked_until, id_of, is_client_revoked, issue_time};
use super::sealing::Sealer;

/// What passwords consist of: no 0, 1, i, l or o, which people take for each other.
const LETTERS: &[u8; 31] = b"23456789abcdefghjkmnpqrstuvwxyz";
/// Length of a password. Common firmware takes 30 characters or more. These 26 have 128 random bits, which nobody can
/// guess, so a plain SHA-256 protects them as well as a slow hash.
const LENGTH: usize = 26;
/// A password that has expired or was revoked is deleted after this time: 30 days.
const KEPT_MS: u64 = 30 * 24 * 3_600_000;
/// Passwords that one command deletes. With their IDs, they fit into a command.
pub const DELETED_AT_ONCE: usize = 500;

/// Where the passwords of one request come from.
pub struct Seed(hmac::Key);

impl Seed {
    /// Every try of a request gets the same passwords, at every node, so a lost answer does no harm. Nobody without the
    /// cluster's key can compute them. `ids` are the caller's ID of the request, and the one that the cluster remembers.
    pub fn of_request(sealer: &Sealer, ids: [RequestId; 2]) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &sealer.current_key());
        let asked = [&b"rookery passwords 1\0"[..], &ids[0].0.to_be_bytes(), &ids[1].0.to_be_bytes()].concat();
        Self(hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, &asked).as_ref()))
    }

    /// Random passwords.
    pub fn random(rng: &dyn Rng) -> Self {
        let mut key = [0; 32];
        rng.fill(&mut key);
        Self(hmac::Key::new(hmac::HMAC_SHA256, &key))
    }

    fn password(&self, n: usize) -> String {
        self.letters(n, LENGTH)
    }

    /// The secret number `n`.
    pub(super) fn letters(&self, n: usize, length: usize) -> String {
        let block = |at: u64| hmac::sign(&self.0, &[(n as u64).to_be_bytes(), at.to_be_bytes()].concat());
        let bytes = (0..).flat_map(|at| block(at).as_ref().to_vec());
        // There are 31 letters for 32 values. Skipping the last value keeps all letters equally likely.
        let letters = bytes.filter_map(|byte| LETTERS.get(usize::from(byte & 31)));
        letters.take(length).map(|letter| char::from(*letter)).collect()
    }
}

/// The command that stores new passwords.
///
/// # Errors
/// The order is not possible.
pub fn new_passwords(
    state: &State,
    broker: BrokerId,
    order: Order,
    seed: &Seed,
    now: UnixMillis,
    rng: &dyn Rng,
) -> Result<StoredChange, IssueError> {
    let record = state.broker(broker).ok_or(IssueError::NoBroker)?;
    let clients = client_ids(record, order.clients, now, rng)?;
    let lifetime = effective_lifetime(record.settings.expiration, order.lifetime);
    let expires = lifetime.map(|seconds| UnixMillis(now.seconds().saturating_add(seconds).saturating_mul(1000)));
    for client in &clients {
        order.acl.resolve(client)?;
    }
    let Rights { publish, subscribe } = order.acl.into_rights();
    let credentials = clients.into_iter().enumerate().map(|(n, client)| NewStored {
        hash: sha256(seed.password(n).as_bytes()),
        issued: issue_time(state, broker, &client, now),
        client: client.into(),
    });
    let credentials = credentials.collect();
    let grant =
        Grant { broker, kind: StoredKind::Password, expires, publish, subscribe, client_prefix: order.client_prefix };
    Ok(StoredChange::Issue { grant, credentials })
}

/// The first `count` passwords of `seed`, as the cluster stores them. `None` if it lacks one.
pub fn issued_passwords(state: &State, broker: BrokerId, seed: &Seed, count: usize) -> Option<Vec<Credential>> {
    let credential = |n| {
        let token = seed.password(n);
        let hash = sha256(token.as_bytes());
        let found = state.stored(&hash).filter(|found| found.grant.broker == broker)?;
        let jti = stored_id(state, &hash, found);
        Some(Credential { client_id: found.client.to_string(), jti, expires: found.grant.expires, token })
    };
    (0..count).map(credential).collect()
}

/// The ID of a stored credential. It has the form of a token's.
pub fn stored_id(state: &State, hash: &TextHash, found: &StoredCredential) -> String {
    let start = hash.iter().take(8).fold(0, |start, byte| start << 8 | u128::from(*byte));
    id_of(state.original_id(found.grant.broker), found.issued, start << 16)
}

/// The first 64 bits of the hash that belongs to an ID.
pub fn start_of_hash(id: &str) -> Option<u64> {
    Ulid::from_string(id).ok().map(|id| (id.0 >> 16) as u64)
}

/// The stored credential of `broker` with this ID.
pub fn with_id<'a>(state: &'a State, broker: BrokerId, id: &str) -> Option<(&'a TextHash, &'a StoredCredential)> {
    let issued = Ulid::from_string(id).ok()?.timestamp_ms();
    state.stored_with(start_of_hash(id)?).find(|(_, it)| it.grant.broker == broker && it.issued.0 == issued)
}

/// The ID of the stored credential with this text, if `broker` has it.
pub(super) fn id_of_text(state: &State, broker: BrokerId, text: &str) -> Option<String> {
    let hash = sha256(text.as_bytes());
    let found = state.stored(&hash).filter(|found| found.grant.broker == broker)?;
    Some(stored_id(state, &hash, found))
}

/// Whether some broker has a stored credential with this text.
pub(super) fn is_password_of_any(state: &State, text: &str) -> bool {
    state.stored(&sha256(text.as_bytes())).is_some()
}

/// Whether the text can be a stored credential. A token has dots.
pub(super) fn is_password(text: &str) -> bool {
    !text.contains('.')
}

/// Checks a password and returns its client. Takes a few microseconds.
pub(super) fn check(
    state: &State,
    expected: Option<BrokerId>,
    text: &str,
    now: UnixMillis,
) -> Result<Verified, Denied> {
    let hash = sha256(text.as_bytes());
    let found = state.stored(&hash).ok_or(Denied::UnknownPassword)?;
    let Grant { broker, expires, publish, subscribe, client_prefix, .. } = found.grant.as_ref();
    if expected.is_some_and(|expected| expected != *broker) {
        return Err(Denied::OtherBroker);
    }
    let acl = Acl::new(publish, subscribe, &found.client).map_err(|why| Denied::BadClaims(why.to_string()))?;
    let topics = || TopicAcl::Apart(Rights { publish: publish.clone(), subscribe: subscribe.clone() });
    let verified = Verified {
        ids: client_prefix.clone().map_or(ClientIds::One, |prefix| ClientIds::WithPrefix((prefix, topics()).into())),
        broker: *broker,
        client_id: found.client.clone(),
        jti: stored_id(state, &hash, found).into(),
        principal: Principal::Password,
        expires: *expires,
        acl: acl.into_shared(),
    };
    verified.still_admitted(state, now)?;
    Ok(verified)
}

/// Whether the stored credential is revoked.
pub fn is_stored_revoked(state: &State, id: &str, found: &StoredCredential) -> bool {
    let broker = found.grant.broker;
    state.is_revoked(broker, id) || is_client_revoked(state, broker, &found.client, id)
}

/// The stored credentials of `broker` that `named` means, and the texts that mean none. Each text is a password, its ID in
/// any letter case, or a client ID, which means all of that client.
pub fn stored_named(state: &State, broker: BrokerId, named: &[String]) -> (BTreeSet<TextHash>, Vec<String>) {
    let (mut found, mut missing) = (BTreeSet::new(), Vec::new());
    for text in named {
        let hash = sha256(text.trim().as_bytes());
        let by_text = state.stored(&hash).filter(|it| it.grant.broker == broker).map(|_| hash);
        let by_id = || with_id(state, broker, &text.trim().to_ascii_uppercase()).map(|(hash, _)| *hash);
        let hashes: Vec<TextHash> = match by_text.or_else(by_id) {
            Some(hash) => vec![hash],
            None => state.stored_of_client(broker, text.trim(), None).map(|(hash, _)| *hash).collect(),
        };
        if hashes.is_empty() {
            missing.push(text.clone());
        }
        found.extend(hashes);
    }
    (found, missing)
}

/// The command that deletes stored credentials of `broker`.
pub fn deletion(state: &State, broker: BrokerId, hashes: Vec<TextHash>, in_use: bool) -> StoredChange {
    let ids = hashes.iter().filter_map(|hash| Some(stored_id(state, hash, state.stored(hash)?)));
    let revoked = ids.filter(|id| state.is_revoked(broker, id)).collect();
    StoredChange::Delete { broker, hashes, revoked, in_use }
}

/// The commands that delete what has been of no use for 30 days: passwords that have expired or were revoked.
pub fn unusable(state: &State, now: UnixMillis) -> Vec<StoredChange> {
    let long_ago = |at: UnixMillis| at.0.saturating_add(KEPT_MS) <= now.0;
    let mut due = BTreeMap::<BrokerId, BTreeSet<TextHash>>::new();
    for broker in state.brokers().map(|broker| broker.id).filter(|broker| state.stored_count(*broker) > 0) {
        let revoked = state.revocations(broker).filter(|(_, at)| long_ago(*at));
        let hashes = revoked.filter_map(|(id, _)| with_id(state, broker, id)).map(|(hash, _)| *hash);
        due.entry(broker).or_default().extend(hashes);
    }
    for (hash, it) in state.stored_after(None) {
        let broker = it.grant.broker;
        let with_client = || client_revoked_until(state, broker, &it.client);
        if it.grant.expires.is_some_and(long_ago) || with_client().is_some_and(|at| it.issued <= at && long_ago(at)) {
            due.entry(broker).or_default().insert(*hash);
        }
    }
    let commands = due.into_iter().flat_map(|(broker, hashes)| {
        let hashes: Vec<TextHash> = hashes.into_iter().collect();
        let parts = hashes.chunks(DELETED_AT_ONCE).map(|part| deletion(state, broker, part.to_vec(), false));
        parts.collect::<Vec<_>>()
    });
    commands.collect()
}
