//! Clients' tokens: their content, and the check of their signature.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use parking_lot::Mutex;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, ClientId};
use rookery_base::topics::{Acl, BadAcl, Variables};
use rookery_broker::core::Principal;
use rookery_metadata::{Kid, MAX_CLIENT_ID_BYTES, MAX_JTI_BYTES, State};
use serde::{Deserialize, Serialize};

use super::admits::{ClientIds, Denied, Verified};
use super::cache::{Cache, Entry, OVERHEAD};
use super::passwords::{self, is_password};
use super::provider;

/// Longest token or password, bytes. Checked before anything is decoded.
pub const MAX_TOKEN_BYTES: usize = 16 << 10;

/// The claim `topicAcl`: topic filters in which `${clientid}` stands for the token's client ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum TopicAcl {
    /// One filter for publishing and subscribing; `#` allows all topics that do not begin with `$`.
    Both(String),
    /// Filters for publishing and for subscribing; without filters nothing is allowed.
    Apart(Rights),
}

/// The filters for each right.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rights {
    /// Topics to publish to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub publish: Vec<String>,
    /// Topics to subscribe to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscribe: Vec<String>,
}

impl TopicAcl {
    /// Allows publishing and subscribing to all topics that do not begin with `$`.
    pub fn all() -> Self {
        Self::Both("#".to_owned())
    }

    /// The topics that it allows `client`.
    ///
    /// # Errors
    /// It contains an invalid filter, or the client ID cannot be part of a filter.
    pub fn resolve(&self, client: &str) -> Result<Acl, BadAcl> {
        self.resolve_for(client, client)
    }

    /// Its filters for each right.
    pub fn into_rights(self) -> Rights {
        match self {
            Self::Both(filter) => Rights { publish: vec![filter.clone()], subscribe: vec![filter] },
            Self::Apart(rights) => rights,
        }
    }

    /// As [`TopicAcl::resolve`], for a credential whose name is not the client ID.
    pub(super) fn resolve_for(&self, client: &str, name: &str) -> Result<Acl, BadAcl> {
        let values = Variables::named(client, name);
        match self {
            Self::Both(filter) => {
                let filters = std::slice::from_ref(filter);
                Acl::with(filters, filters, &values)
            }
            Self::Apart(Rights { publish, subscribe }) => Acl::with(publish, subscribe, &values),
        }
    }
}

/// The claims of a token, in the order in which they are encoded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claims {
    /// When it was issued, in seconds since 1970.
    pub(super) iat: u64,
    /// When it expires, in seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub(super) exp: Option<u64>,
    /// Before this time it is not valid. Rookery never sets it, but respects it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub(super) nbf: Option<u64>,
    /// The client ID.
    pub(super) sub: String,
    /// The token's ID.
    pub(super) jti: String,
    /// The topics that it allows.
    #[serde(rename = "topicAcl")]
    pub(super) topic_acl: TopicAcl,
    /// If set, `sub` is only a name, and the token admits every client ID that begins with this.
    #[serde(rename = "clientIdPrefix", skip_serializing_if = "Option::is_none", default)]
    pub(super) client_prefix: Option<String>,
}

/// Checks clients' tokens. Cheap to clone: the clones share the memory of valid signatures. So when many clients
/// reconnect at once, each costs only a hash.
#[derive(Clone, Debug, Default)]
pub struct Verifier(Arc<Known>);

#[derive(Debug, Default)]
struct Known {
    /// Tokens with a valid signature, by their SHA-256.
    cache: Mutex<Cache<[u8; 32], Arc<Signed>>>,
    hits: AtomicU64,
    misses: AtomicU64,
}

/// The facts about a token that never change. Its key, its revocation and its times are checked at each use.
#[derive(Debug)]
pub(super) struct Signed {
    broker: BrokerId,
    client_id: ClientId,
    /// See [`ClientIds::WithPrefix`].
    prefix: Option<Arc<(String, TopicAcl)>>,
    jti: Arc<str>,
    kid: Kid,
    pub(super) acl: Arc<Acl>,
    not_before: UnixMillis,
    /// [`NEVER`] if it does not expire.
    expires: UnixMillis,
}

const NEVER: UnixMillis = UnixMillis(u64::MAX);

impl Signed {
    fn verified(&self) -> Verified {
        Verified {
            broker: self.broker,
            client_id: self.client_id.clone(),
            ids: self.prefix.clone().map_or(ClientIds::One, ClientIds::WithPrefix),
            jti: self.jti.clone(),
            principal: Principal::Token(self.kid.0.clone()),
            expires: Some(self.expires).filter(|end| *end != NEVER),
            acl: self.acl.clone(),
        }
    }
}

impl Entry for Arc<Signed> {
    fn bytes(&self) -> usize {
        OVERHEAD + self.client_id.len() + self.jti.len() + self.acl.bytes()
    }
}

impl Verifier {
    /// A verifier without any remembered token.
    pub fn new() -> Self {
        Self::default()
    }

    /// Checks `token` and returns its client. `expected` is the broker whose host name the client connected to, if any;
    /// otherwise the key ID in the token decides the broker. Takes about 30 microseconds for a new token.
    pub fn verify(
        &self,
        state: &State,
        expected: Option<BrokerId>,
        token: &str,
        now: UnixMillis,
    ) -> Result<Verified, Denied> {
        if token.is_empty() {
            return Err(Denied::Missing);
        }
        if token.len() > MAX_TOKEN_BYTES {
            return Err(Denied::TooLong(token.len()));
        }
        if is_password(token) {
            return passwords::check(state, expected, token, now);
        }
        let hash = sha256(token.as_bytes());
        let known = self.recall(state, token, &hash);
        let signed = known.map_or_else(|| self.learn(state, token, hash), Ok)?;
        still_good(&signed, state, expected, now)
    }

    /// A remembered token, unless its broker was deleted and has been restored under a new ID.
    fn recall(&self, state: &State, token: &str, hash: &[u8; 32]) -> Option<Arc<Signed>> {
        let signed = self.0.cache.lock().get(hash)?;
        let is_outdated =
            state.broker(signed.broker).is_none() && Self::claimed_broker(state, token.as_bytes()).is_some();
        (!is_outdated).then_some(signed)
    }

    /// Checks the signature of a token, and remembers it under `hash`.
    fn learn(&self, state: &State, token: &str, hash: [u8; 32]) -> Result<Arc<Signed>, Denied> {
        self.0.misses.fetch_add(1, Ordering::Relaxed);
        let signed = Arc::new(check_signature(state, token)?);
        self.0.cache.lock().insert(hash, signed.clone());
        Ok(signed)
    }

    /// [`Verifier::verify`] for passwords and for tokens with a remembered signature, which takes a few microseconds. Any
    /// other token is refused, unless `may_check` allows to check its signature.
    pub fn recognise(
        &self,
        state: &State,
        expected: Option<BrokerId>,
        token: &str,
        now: UnixMillis,
        may_check: impl FnOnce() -> bool,
    ) -> Option<Verified> {
        if token.is_empty() || token.len() > MAX_TOKEN_BYTES {
            return None;
        }
        if is_password(token) {
            return passwords::check(state, expected, token, now).ok();
        }
        let hash = sha256(token.as_bytes());
        let known = self.recall(state, token, &hash);
        let Some(signed) = known else {
            let signed = may_check().then(|| self.learn(state, token, hash))?.ok()?;
            return still_good(&signed, state, expected, now).ok();
        };
        let verified = still_good(&signed, state, expected, now).ok()?;
        self.0.hits.fetch_add(1, Ordering::Relaxed);
        Some(verified)
    }

    /// The broker and client ID of a password or a remembered token, even if it is no longer valid.
    pub fn bearer(&self, state: &State, token: &[u8]) -> Option<(BrokerId, ClientId)> {
        let hash = sha256(token);
        if let Some(found) = state.stored(&hash) {
            return Some((found.grant.broker, found.client.clone()));
        }
        let signed = self.0.cache.lock().get(&hash)?;
        Some((signed.broker, signed.client_id.clone()))
    }

    /// The broker whose key a token names. Nothing is verified.
    pub fn claimed_broker(state: &State, token: &[u8]) -> Option<BrokerId> {
        let token = std::str::from_utf8(token).ok().filter(|token| token.len() <= MAX_TOKEN_BYTES)?;
        Some(state.broker_of_key(&jsonwebtoken::decode_header(token).ok()?.kid?)?.id)
    }

    /// How many tokens [`Verifier::recognise`] admitted, and how many signatures were checked.
    pub fn counts(&self) -> (u64, u64) {
        (self.0.hits.load(Ordering::Relaxed), self.0.misses.load(Ordering::Relaxed))
    }
}

/// Checks the broker, the time, the key and revocations, which differ from one use of a token to the next.
fn still_good(signed: &Signed, state: &State, expected: Option<BrokerId>, now: UnixMillis) -> Result<Verified, Denied> {
    if expected.is_some_and(|expected| expected != signed.broker) {
        return Err(Denied::OtherBroker);
    }
    if now < signed.not_before {
        return Err(Denied::NotYetValid);
    }
    let verified = signed.verified();
    verified.still_admitted(state, now)?;
    Ok(verified)
}

/// What a correctly signed token says about its client, even if the token is no longer admitted.
pub(super) fn identify(state: &State, token: &str) -> Result<Verified, Denied> {
    if token.len() > MAX_TOKEN_BYTES {
        return Err(Denied::TooLong(token.len()));
    }
    check_signature(state, token).map(|signed| signed.verified())
}

/// Checks what never changes about a token: signature and claims.
pub(super) fn check_signature(state: &State, token: &str) -> Result<Signed, Denied> {
    provider::install();
    let malformed = |error: jsonwebtoken::errors::Error| Denied::Malformed(error.to_string());
    let header = jsonwebtoken::decode_header(token).map_err(malformed)?;
    if header.crit.is_some() {
        return Err(Denied::Malformed("its header has `crit`, which is not supported".into()));
    }
    let Some(kid) = header.kid else { return Err(Denied::Malformed("its header has no `kid`".into())) };
    let broker = state.broker_of_key(&kid).ok_or(Denied::UnknownKey)?;
    let key = broker.key(&kid).ok_or(Denied::UnknownKey)?;
    // The key decides the algorithm, never the token.
    let mut validation = Validation::new(Algorithm::EdDSA);
    validation.required_spec_claims.clear();
    (validation.validate_exp, validation.validate_nbf, validation.validate_aud) = (false, false, false);
    let decoded = jsonwebtoken::decode::<Claims>(token, &DecodingKey::from_ed_der(&key.public), &validation);
    let claims = decoded.map_err(|error| match error.kind() {
        ErrorKind::InvalidSignature => Denied::BadSignature,
        ErrorKind::Json(why) => Denied::BadClaims(why.to_string()),
        _ => malformed(error),
    })?;
    signed(broker.id, key.kid.clone(), claims.claims)
}

fn signed(broker: BrokerId, kid: Kid, claims: Claims) -> Result<Signed, Denied> {
    let bad = |why: &str| Err(Denied::BadClaims(why.into()));
    if claims.sub.is_empty() || claims.sub.len() > usize::from(MAX_CLIENT_ID_BYTES) {
        return bad("sub is empty or too long");
    }
    if claims.jti.is_empty() || claims.jti.len() > MAX_JTI_BYTES {
        return bad("jti is empty or too long");
    }
    let acl = claims.topic_acl.resolve(&claims.sub).map_err(|why| Denied::BadClaims(format!("topicAcl: {why}")))?;
    let millis = |seconds: u64| UnixMillis(seconds.saturating_mul(1000));
    Ok(Signed {
        broker,
        client_id: claims.sub.into(),
        prefix: claims.client_prefix.map(|prefix| Arc::new((prefix, claims.topic_acl))),
        jti: claims.jti.into(),
        kid,
        acl: acl.into_shared(),
        not_before: millis(claims.nbf.unwrap_or(0)),
        expires: claims.exp.map_or(NEVER, millis),
    })
}

pub(super) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
}
