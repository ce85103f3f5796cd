//! Issues credentials for clients.

use std::collections::BTreeSet;

use jsonwebtoken::{Algorithm, Header};
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, is_generated_client_id};
use rookery_base::limits::MAX_CREDENTIALS_PER_CALL;
use rookery_base::rng::Rng;
use rookery_base::topics::BadAcl;
use rookery_metadata::{Broker, State};
use ulid::Ulid;

use super::expiration::{Lifetime, effective_lifetime};
use super::jwt::{Claims, TopicAcl};
use super::keys::{SigningKey, signing_key};
use super::provider;
use super::revoking::credential_id;
use super::sealing::Sealer;

/// Longest token that the cluster issues, bytes. One answer has many, and nodes of 0.1.0 admit no longer one.
pub(super) const MAX_ISSUED_BYTES: usize = 4096;

/// The clients that get credentials.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Clients {
    /// This many new client IDs, each a ULID of 26 characters.
    Generate(usize),
    /// These client IDs.
    Named(Vec<String>),
}

impl Clients {
    /// How many there are.
    pub fn count(&self) -> usize {
        match self {
            Self::Generate(number) => *number,
            Self::Named(names) => names.len(),
        }
    }
}

/// A request for credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// The clients that get them.
    pub clients: Clients,
    /// The topics that they allow.
    pub acl: TopicAcl,
    /// How long they are valid; `None`: as the broker says.
    pub lifetime: Option<Lifetime>,
    /// If set, `clients` are only names, and each credential admits every client ID that begins with this.
    pub client_prefix: Option<String>,
}

/// A new credential.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// The client that it is for.
    pub client_id: String,
    /// Its ID, by which it can be revoked.
    pub jti: String,
    /// When it expires; `None`: never.
    pub expires: Option<UnixMillis>,
    /// The signed JWT, or the password; a secret.
    pub token: String,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credential").field("client_id", &self.client_id).field("jti", &self.jti).finish_non_exhaustive()
    }
}

/// Why no credential was issued. Nothing is stored in any case.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IssueError {
    /// The broker does not exist.
    #[error("there is no such broker")]
    NoBroker,
    /// The caller asks for no credential or for too many.
    #[error("1 to {MAX_CREDENTIALS_PER_CALL} credentials can be issued per call")]
    Count,
    /// A client ID is invalid.
    #[error("client ID {0:?} is empty, longer than the broker's limit of {1} bytes, or has control characters")]
    ClientId(String, u16),
    /// A client ID occurs twice.
    #[error("client ID {0:?} occurs twice")]
    Twice(String),
    /// The topics are invalid.
    #[error(transparent)]
    Acl(#[from] BadAcl),
    /// The token would not fit into a password.
    #[error("the token would have {0} bytes; the maximum is {MAX_ISSUED_BYTES}: name fewer filters")]
    TooLong(usize),
    /// This node does not have the cluster's key encryption key.
    #[error("this node cannot decrypt the broker's signing key: try another node")]
    Sealed,
    /// The broker has no authority whose key is in the cluster.
    #[error("the broker's clients have certificates from an external CA: request certificates there")]
    Authority,
    /// A signing request is for one client.
    #[error("a signing request is for one client: name its client ID")]
    Requests,
    /// The client ID does not fit into a certificate.
    #[error("client ID {0:?} is too long for a certificate, which can name 64 characters")]
    CommonName(String),
    /// The client ID or the signing request is not good for a certificate.
    #[error("no certificate can be made: {0}")]
    Certificate(String),
    /// The signature failed; a bug.
    #[error("signing failed: {0}")]
    Signing(String),
}

/// Issues credentials for the clients of a broker, in the order of the request. The broker's active key signs them.
pub fn issue(
    state: &State,
    sealer: &Sealer,
    broker: BrokerId,
    order: Order,
    now: UnixMillis,
    rng: &dyn Rng,
) -> Result<Vec<Credential>, IssueError> {
    let broker = state.broker(broker).ok_or(IssueError::NoBroker)?;
    let client_ids = client_ids(broker, order.clients.clone(), now, rng)?;
    let key = broker.active_key().ok_or(IssueError::Sealed)?;
    let key = signing_key(sealer, key).map_err(|_| IssueError::Sealed)?;
    let lifetime = effective_lifetime(broker.settings.expiration, order.lifetime);
    let exp = lifetime.map(|seconds| now.seconds().saturating_add(seconds));
    provider::install();
    let make = |client_id: String| {
        let jti = credential_id(state, broker.id, &client_id, now, rng);
        credential(&key, client_id, jti, &order, exp, now)
    };
    client_ids.into_iter().map(make).collect()
}

fn credential(
    key: &SigningKey,
    client_id: String,
    jti: String,
    Order { acl, client_prefix, .. }: &Order,
    exp: Option<u64>,
    now: UnixMillis,
) -> Result<Credential, IssueError> {
    // `kid` and no `typ`: the header has the same bytes as in the samples of Cloudflare's documentation.
    let header = Header { typ: None, kid: Some(key.kid.as_str().to_owned()), ..Header::new(Algorithm::EdDSA) };
    acl.resolve(&client_id)?;
    let (sub, topic_acl) = (client_id.clone(), acl.clone());
    let claims = Claims {
        iat: now.seconds(),
        exp,
        nbf: None,
        sub,
        jti: jti.clone(),
        topic_acl,
        client_prefix: client_prefix.clone(),
    };
    let encoding_key = key.encoding_key().ok_or_else(|| IssueError::Signing("no PKCS#8 form".into()))?;
    let token = jsonwebtoken::encode(&header, &claims, &encoding_key);
    let token = token.map_err(|error| IssueError::Signing(error.to_string()))?;
    if token.len() > MAX_ISSUED_BYTES {
        return Err(IssueError::TooLong(token.len()));
    }
    Ok(Credential { client_id, jti, expires: exp.map(|s| UnixMillis(s.saturating_mul(1000))), token })
}

pub(super) fn client_ids(
    broker: &Broker,
    clients: Clients,
    now: UnixMillis,
    rng: &dyn Rng,
) -> Result<Vec<String>, IssueError> {
    let per_call = 1..=MAX_CREDENTIALS_PER_CALL;
    match clients {
        Clients::Generate(number) if per_call.contains(&number) => {
            Ok((0..number).map(|_| new_ulid(now, rng)).collect())
        }
        Clients::Named(names) if per_call.contains(&names.len()) => {
            let most = broker.settings.limits.client_id_bytes;
            let mut seen = BTreeSet::new();
            for name in &names {
                let too_long = name.len() > usize::from(most) && !is_generated_client_id(name);
                if name.is_empty() || too_long || name.chars().any(char::is_control) {
                    return Err(IssueError::ClientId(name.clone(), most));
                }
                if !seen.insert(name.as_str()) {
                    return Err(IssueError::Twice(name.clone()));
                }
            }
            Ok(names)
        }
        Clients::Generate(_) | Clients::Named(_) => Err(IssueError::Count),
    }
}

fn new_ulid(now: UnixMillis, rng: &dyn Rng) -> String {
    Ulid::from_parts(now.0, rng.u128()).to_string()
}
