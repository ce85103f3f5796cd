//! Whether a correctly signed token is still valid. Asked at CONNECT, and again for live connections (P2).

use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, ClientId};
use rookery_base::mutants::Mutant;
use rookery_base::topics::Acl;
use rookery_broker::core::Principal;
use rookery_metadata::State;

use super::jwt::TopicAcl;
use super::logins;
use super::passwords::with_id;
use super::revoking::is_client_revoked;

/// What a checked credential says about a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The broker whose key signed the token, or that has the password.
    pub broker: BrokerId,
    /// The token's `sub`. It decides the client ID.
    pub client_id: ClientId,
    /// Whether the client may have another ID.
    pub ids: ClientIds,
    /// The token's ID, by which it can be revoked.
    pub jti: Arc<str>,
    /// Its kind, and what vouches for it.
    pub principal: Principal,
    /// When it expires; `None`: never.
    pub expires: Option<UnixMillis>,
    /// The topics that it allows.
    pub acl: Arc<Acl>,
}

/// The client IDs that a credential admits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ClientIds {
    /// Only [`Verified::client_id`].
    #[default]
    One,
    /// All with this prefix, and with these topics. Until [`Verified::for_client`], `client_id` is the credential's name.
    WithPrefix(Arc<(String, TopicAcl)>),
    /// The identity with this name has chosen `client_id`.
    ChosenBy(ClientId),
    /// The client has chosen `client_id`, and its login names no identity.
    Unproven,
}

impl Verified {
    /// The name that the credential proves.
    pub fn name(&self) -> &ClientId {
        if let ClientIds::ChosenBy(name) = &self.ids { name } else { &self.client_id }
    }

    /// Settles the client ID of a credential for many. `choose` gets its prefix and its name.
    ///
    /// # Errors
    /// That of `choose`, or the client ID cannot be part of the credential's topics.
    pub fn for_client(self, choose: impl FnOnce(&str, &str) -> Result<ClientId, Denied>) -> Result<Self, Denied> {
        let ClientIds::WithPrefix(terms) = &self.ids else { return Ok(self) };
        let ((prefix, topics), name) = (terms.as_ref(), self.client_id);
        let client_id = choose(prefix, &name)?;
        let acl = topics.resolve_for(&client_id, &name).map_err(|why| Denied::BadClientId(why.to_string()))?;
        Ok(Self { client_id, ids: ClientIds::ChosenBy(name), acl: acl.into_shared(), ..self })
    }

    /// Whether the connection may stay, given newer metadata or a later time. Costs only three look-ups.
    pub fn still_admitted(&self, state: &State, now: UnixMillis) -> Result<(), Denied> {
        still_valid(state, self.broker, self.name(), &self.jti, &self.principal, self.expires, now)
    }
}

/// Whether the token or password `jti` of `client` is still valid.
pub fn still_valid(
    state: &State,
    broker: BrokerId,
    client: &str,
    jti: &str,
    principal: &Principal,
    expires: Option<UnixMillis>,
    now: UnixMillis,
) -> Result<(), Denied> {
    admits(state, broker, jti, expires, now)?;
    if is_client_revoked(state, broker, client, jti) {
        return Err(Denied::Revoked);
    }
    let is_vouched_for = match principal {
        Principal::Token(kid) => state.broker_of_key(kid).is_some_and(|owner| owner.id == broker),
        Principal::Password | Principal::Ingest(_) => with_id(state, broker, jti).is_some(),
        Principal::Login { rules, key } => logins::is_current(state, broker, *rules, *key),
        Principal::User(version) => state.user_version(broker, client) == Some(*version),
        Principal::Anonymous(version) => state.access_versions(broker).anonymous == *version,
        Principal::Certificate
        | Principal::ApiToken(_)
        | Principal::Hub(_)
        | Principal::Push
        | Principal::Link
        | Principal::Absent => false,
    };
    if is_vouched_for { Ok(()) } else { Err(Denied::UnknownKey) }
}

/// Why a client is refused, or its connection closed. The text is for the log; the client gets only a reason code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The CONNECT has no password, so there is no token.
    #[error("the client sent no password")]
    Missing,
    /// Its signature has not been checked yet.
    #[error("token not seen before")]
    Unknown,
    /// Longer than `MAX_TOKEN_BYTES`.
    #[error("token of {0} bytes is too long")]
    TooLong(usize),
    /// It is not a JWT, or uses another algorithm than EdDSA.
    #[error("malformed token: {0}")]
    Malformed(String),
    /// No broker has the key that its `kid` names.
    #[error("the token was signed by a key that no broker has")]
    UnknownKey,
    /// It belongs to another broker than the host name that the client connected to.
    #[error("the token belongs to another broker than the host name")]
    OtherBroker,
    /// Its signature is wrong.
    #[error("token with a wrong signature")]
    BadSignature,
    /// A claim is missing or invalid.
    #[error("token with unusable claims: {0}")]
    BadClaims(String),
    /// The CONNECT has another client ID than the token.
    #[error("the client ID is not that of the credential")]
    OtherClient,
    /// It has expired.
    #[error("credential expired")]
    Expired,
    /// Its `nbf` is in the future.
    #[error("token not valid yet")]
    NotYetValid,
    /// It was revoked.
    #[error("credential revoked")]
    Revoked,
    /// The broker wants a certificate, and the client has none.
    #[error(
        "no client certificate: the broker requires one, and a client is asked for it only if it connects with TLS and \
         the broker's host name (SNI)"
    )]
    NoCertificate,
    /// Its certificate is not good for the broker.
    #[error("client certificate refused: {0}")]
    BadCertificate(String),
    /// Its broker was deleted, or its host name is no broker's.
    #[error("the broker does not exist")]
    NoBroker,
    /// It is neither a token nor a password of any broker.
    #[error("unknown password")]
    UnknownPassword,
    /// It is the key of an ingest, and does not allow this.
    #[error("the key of an ingest allows only to send data to it, and only with the scope ingest")]
    NoScope,
    /// The broker trusts another issuer, but not the key that signed the token.
    #[error("the token was signed by a key that is not in the broker's key set")]
    UnknownLoginKey,
    /// The broker's login server has not been asked yet.
    #[error("the authentication server was not called")]
    NotAsked,
    /// The broker's login server refused the client.
    #[error("the authentication server refused the client")]
    LoginRefused,
    /// The broker's login server gave no usable answer.
    #[error("{0}")]
    NoAnswer(String),
    /// The login leaves the client ID to the client, which sent none.
    #[error("the client sent no client ID, and its login has none either")]
    NoClientId,
    /// The credential is for a client ID that has the form of a push subscription's or a link's.
    #[error("the client ID is reserved for push subscriptions and bridges")]
    ReservedClientId,
    /// This node's metadata may lack the credential.
    #[error("this node cannot check credentials until it reaches the cluster")]
    Behind,
    /// The queue for its check is full.
    #[error("too many clients wait for the check of their credentials")]
    Busy,
    /// The login timed out in the throttle for its user name and address.
    #[error("the password was not checked: too many failed logins for this user from this address")]
    Throttled,
    /// The check of its password needs more memory than is free.
    #[error("this node has too little free memory to check an Argon2 hash")]
    NoMemory,
    /// The client may choose its ID, but not this one.
    #[error("the client cannot have this ID: {0}")]
    BadClientId(String),
    /// The broker has users, and the client is none of them.
    #[error("{0}")]
    User(&'static str),
    /// The user's password has a slow hash or must wait for its turn, and has not been checked yet.
    #[error("the user's password was not checked")]
    NotHashed,
}

/// The refusal in the client's protocol (MQTT 5 reason codes; MQTT 3.1.1 return codes).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// 0x86; 3.1.1: 4. The credential does not belong to this broker.
    BadUserNameOrPassword,
    /// 0x85; 3.1.1: 2. The credential is for another client ID.
    ClientIdInvalid,
    /// 0x87; 3.1.1: 5. The credential belongs to this broker, but is not valid now.
    NotAuthorized,
    /// 0x88; 3.1.1: 3. It is not known now whether the credential is valid.
    Unavailable,
    /// 0x89; 3.1.1: 3. The credential was not checked.
    Busy,
}

impl Denied {
    /// Whether the cluster did not issue the credential, as far as is known. Then the broker may have other rules for
    /// it.
    pub fn is_foreign(&self) -> bool {
        matches!(
            self,
            Denied::Missing | Denied::Unknown | Denied::Malformed(_) | Denied::UnknownKey | Denied::UnknownPassword
        )
    }

    /// Whether newer metadata could change the answer: a new key or broker, or a withdrawn revocation.
    pub fn depends_on_view(&self) -> bool {
        matches!(
            self,
            Denied::UnknownKey
                | Denied::NoBroker
                | Denied::OtherBroker
                | Denied::Revoked
                | Denied::NoCertificate
                | Denied::BadCertificate(_)
                | Denied::UnknownLoginKey
        )
    }

    /// The reason for the client.
    pub fn reason(&self) -> Reason {
        match self {
            Denied::Expired | Denied::NotYetValid | Denied::Revoked | Denied::NoBroker | Denied::OtherBroker => {
                Reason::NotAuthorized
            }
            Denied::NoScope | Denied::User(_) => Reason::NotAuthorized,
            Denied::Busy | Denied::Throttled | Denied::NoMemory => Reason::Busy,
            Denied::OtherClient | Denied::BadClientId(_) | Denied::NoClientId | Denied::ReservedClientId => {
                Reason::ClientIdInvalid
            }
            Denied::NotAsked | Denied::NotHashed | Denied::NoAnswer(_) | Denied::Behind => Reason::Unavailable,
            Denied::Missing
            | Denied::Unknown
            | Denied::TooLong(_)
            | Denied::Malformed(_)
            | Denied::UnknownKey
            | Denied::BadSignature
            | Denied::NoCertificate
            | Denied::BadCertificate(_)
            | Denied::BadClaims(_)
            | Denied::UnknownPassword
            | Denied::UnknownLoginKey
            | Denied::LoginRefused => Reason::BadUserNameOrPassword,
        }
    }
}

/// Whether `broker` admits the token `jti` now. `expires` is the first moment at which it is not valid (RFC 7519
/// §4.1.4). There is no leeway, because the cluster's own clocks issued it.
pub fn admits(
    state: &State,
    broker: BrokerId,
    jti: &str,
    expires: Option<UnixMillis>,
    now: UnixMillis,
) -> Result<(), Denied> {
    if state.broker(broker).is_none() {
        return Err(Denied::NoBroker);
    }
    if state.is_revoked(broker, jti) && !Mutant::ForgetRevocation.is_on() {
        return Err(Denied::Revoked);
    }
    if expires.is_some_and(|expires| now >= expires) {
        return Err(Denied::Expired);
    }
    Ok(())
}
