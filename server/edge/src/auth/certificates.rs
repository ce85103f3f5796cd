//! Clients' certificates: issues them, and checks them at CONNECT.
//!
//! The serial number of a certificate that a broker's own authority signed is the ID of a credential, so it is revoked in
//! the same way as a token. Certificates of other authorities have the ID `serial:` and their serial number.

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, LogIndex};
use rookery_base::rng::Rng;
use rookery_base::topics::{Acl, TopicRules, Variables};
use rookery_broker::core::Certificate;
use rookery_metadata::{ClientAuthority, ClientIdIn, MAX_CLIENT_ID_BYTES, State};
use rookery_net::pki::{
    ClientCa, ClientCertificate, ClientTrust, MAX_COMMON_NAME, NamedIn, NewClient, PkiError, verify_client,
};
use ulid::Ulid;

use super::admits::{Denied, admits};
use super::expiration::effective_lifetime;
use super::issue::{Credential, IssueError, MAX_ISSUED_BYTES, Order, client_ids};
use super::jwt::{Rights, TopicAcl};
use super::revoking::{credential_id, is_client_revoked, serial_id, serial_id_at};
use super::sealing::{Sealer, Unsealable, key_of};

/// The purpose for which the private key of an authority is encrypted; the broker's ID follows.
const PURPOSE: &[u8] = b"rookery/client-ca/";

/// How much later than now the time in one of our IDs can be, because clocks differ.
const CLOCKS_DIFFER_MS: u64 = 3 * 3_600_000;

/// A certificate that was checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certified {
    /// What must stay true about it.
    pub certificate: Certificate,
    /// The topics that it was issued for.
    topics: Option<TopicRules>,
}

impl Certified {
    /// Whether [`Certified::narrow`] has anything to keep a client to.
    pub fn has_bounds(&self, state: &State, broker: BrokerId) -> bool {
        self.topics.is_some() || state.access_rules(broker).certificate_topics.is_some()
    }

    /// Keeps `acl` to the topics of this certificate, and to those that the broker allows all certificates.
    pub fn narrow(&self, state: &State, broker: BrokerId, acl: Option<Acl>, values: &Variables<'_>) -> Acl {
        let bounds = self.topics.iter().chain(&state.access_rules(broker).certificate_topics);
        acl.into_iter().chain(bounds.map(|rules| rules.acl(values))).reduce(Acl::within).unwrap_or_else(Acl::all)
    }
}

/// Makes an authority for the clients of a broker.
///
/// # Errors
/// The system's random generator or the crypto library failed.
pub fn new_authority(
    sealer: &Sealer,
    broker: BrokerId,
    name: &str,
    now: UnixMillis,
    rng: &dyn Rng,
) -> Result<ClientAuthority, PkiError> {
    let ca = ClientCa::generate(name, now, rng)?;
    let sealed_key = sealer.seal(&purpose(broker), ca.key_pem().as_bytes(), rng).into();
    Ok(ClientAuthority { certificates: ca.cert_pem().to_owned(), sealed_key })
}

/// The private key of an authority, until now encrypted with `from`, encrypted with `to`.
///
/// # Errors
/// `from` cannot decrypt it.
fn reseal_client_authority(
    broker: BrokerId,
    sealed: &Bytes,
    from: &Sealer,
    to: &Sealer,
    rng: &dyn Rng,
) -> Result<Bytes, Unsealable> {
    if sealed.is_empty() {
        return Ok(Bytes::new());
    }
    from.unseal(&purpose(broker), sealed).map(|key| to.seal(&purpose(broker), &key, rng).into())
}

/// The private keys of all brokers' own authorities that another key than the first one of `sealer` encrypts, `most` of them
/// at most. They are encrypted with the first one now. Each comes with the `since` of the broker's
/// [`ClientAuth`](rookery_metadata::ClientAuth), which says to which authority it belongs.
///
/// # Errors
/// `sealer` cannot decrypt a key.
pub fn outdated_authorities(
    state: &State,
    sealer: &Sealer,
    most: usize,
    rng: &dyn Rng,
) -> Result<Vec<(BrokerId, LogIndex, Bytes)>, Unsealable> {
    let newest = sealer.key_ids().first().copied();
    let sealed = state.brokers().filter_map(|broker| {
        let auth = state.client_auth(broker.id)?;
        let sealed = &auth.authority.as_ref()?.sealed_key;
        (!sealed.is_empty() && key_of(sealed) != newest).then_some((broker.id, auth.since, sealed))
    });
    let sealed = sealed.take(most);
    let resealed =
        sealed.map(|(id, since, sealed)| Ok((id, since, reseal_client_authority(id, sealed, sealer, sealer, rng)?)));
    resealed.collect()
}

pub(super) fn purpose(broker: BrokerId) -> Vec<u8> {
    [PURPOSE, &broker.0.to_be_bytes()].concat()
}

/// Issues certificates. The token of each credential is the certificate and its private key, PEM. With a signing
/// `request`, it is the certificate alone.
///
/// # Errors
/// Nothing was issued. [`IssueError::Authority`]: the broker has no authority of its own.
pub fn issue_certificates(
    state: &State,
    sealer: &Sealer,
    broker: BrokerId,
    (Order { clients, acl, lifetime, .. }, request): (Order, Option<&str>),
    now: UnixMillis,
    rng: &dyn Rng,
) -> Result<Vec<Credential>, IssueError> {
    let broker = state.broker(broker).ok_or(IssueError::NoBroker)?;
    let auth = state.client_auth(broker.id).ok_or(IssueError::Authority)?;
    let authority = auth.authority.as_ref().filter(|it| !it.sealed_key.is_empty()).ok_or(IssueError::Authority)?;
    let key = sealer.unseal(&purpose(broker.id), &authority.sealed_key).map_err(|_| IssueError::Sealed)?;
    let signing = |error: PkiError| IssueError::Signing(error.to_string());
    let key = String::from_utf8(key).map_err(|_| IssueError::Sealed)?;
    let ca = ClientCa::from_pem(&authority.certificates, &key).map_err(signing)?;
    let lifetime = effective_lifetime(broker.settings.expiration, lifetime);
    let client_ids = client_ids(broker, clients, now, rng)?;
    if request.is_some() && client_ids.len() != 1 {
        return Err(IssueError::Requests);
    }
    if let Some(long) = client_ids.iter().find(|id| id.chars().count() > MAX_COMMON_NAME) {
        return Err(IssueError::CommonName(long.clone()));
    }
    let topics = (acl != TopicAcl::all()).then(|| serde_json::to_vec(&acl).unwrap_or_default());
    if topics.as_ref().is_some_and(|json| json.len() > MAX_ISSUED_BYTES) {
        return Err(IssueError::Certificate(format!("its topics have more than {MAX_ISSUED_BYTES} bytes")));
    }
    let (topics, Rights { publish, subscribe }) = (topics.as_deref(), acl.into_rights());
    let make = |client_id: String| {
        Acl::with(
            &publish,
            &subscribe,
            &Variables { certificate: Some(&client_id), ..Variables::named(&client_id, &client_id) },
        )?;
        let jti = credential_id(state, broker.id, &client_id, now, rng);
        let serial = Ulid::from_string(&jti).map_or(0, |id| id.0);
        let new = NewClient { id: &client_id, named_in: named_in(auth.client_id), serial, lifetime, request, topics };
        let token = ca.issue(new, now, rng).map_err(|error| match error {
            PkiError::Unreadable { .. } | PkiError::Signing(_) => IssueError::Certificate(error.to_string()),
            other => signing(other),
        })?;
        let expires = lifetime.map(|seconds| UnixMillis(now.seconds().saturating_add(seconds).saturating_mul(1000)));
        Ok(Credential { client_id, jti, expires, token })
    };
    client_ids.into_iter().map(make).collect()
}

/// Checks the certificate of a client that connects to `broker`. `chain` is what it showed in the TLS handshake, also if
/// it resumes an earlier TLS session. Verifies signatures, so this is not for the threads of workers (R18).
///
/// # Errors
/// Why the client is refused.
pub fn certified(
    state: &State,
    broker: BrokerId,
    chain: Option<&[Bytes]>,
    now: UnixMillis,
) -> Result<Certified, Denied> {
    let auth = state.client_auth(broker).ok_or(Denied::NoCertificate)?;
    let (authority, chain) = auth.authority.as_ref().zip(chain).ok_or(Denied::NoCertificate)?;
    let admits_version_1 = state.access_rules(broker).admits_version_1;
    let trust =
        ClientTrust { authorities: &authority.certificates, named_in: named_in(auth.client_id), admits_version_1 };
    let found = verify_client(trust, chain, now).map_err(|error| match error {
        PkiError::Expired => Denied::Expired,
        other => Denied::BadCertificate(other.to_string()),
    })?;
    accept(state, broker, found, now)
}

/// Accepts the name in a certificate that a proxy has verified, if the broker trusts proxies with that.
///
/// # Errors
/// Why the client is refused.
pub fn certified_by_proxy(state: &State, broker: BrokerId, name: &str, now: UnixMillis) -> Result<Certified, Denied> {
    if !state.access_rules(broker).trusts_proxy {
        let why = "only a proxy has seen it, which needs `rookery broker certificates --from-proxy`";
        return Err(Denied::BadCertificate(why.to_owned()));
    }
    accept(
        state,
        broker,
        ClientCertificate { serials: Vec::new(), until: None, client: Some(name.to_owned()), topics: None },
        now,
    )
}

fn accept(state: &State, broker: BrokerId, found: ClientCertificate, now: UnixMillis) -> Result<Certified, Denied> {
    let ClientCertificate { serials, until, client, topics } = found;
    let good = |client: &String| {
        (1..=usize::from(MAX_CLIENT_ID_BYTES)).contains(&client.len()) && !client.chars().any(char::is_control)
    };
    let name = client.filter(good).ok_or_else(|| {
        Denied::BadCertificate("it does not have exactly one name of the kind that is the client ID".to_owned())
    })?;
    let certificate = Certificate {
        id: serials.first().map(|own| serial_id(state.original_id(broker), &own.number)).unwrap_or_default().into(),
        checked: state.client_auth(broker).ok_or(Denied::NoCertificate)?.since,
        expires: until,
        chain: serials.iter().map(|it| (it.fingerprint, serial_id_at(&it.number, &it.issuer).into())).collect(),
        rules: rules_for(state, broker, &name),
        name: name.into(),
    };
    still_certified(state, broker, &certificate, now)?;
    let topics =
        topics.map(|json| read_topics(&json).ok_or(Denied::BadCertificate("its topics are not valid".to_owned())));
    Ok(Certified { certificate, topics: topics.transpose()? })
}

fn read_topics(json: &[u8]) -> Option<TopicRules> {
    let Rights { publish, subscribe } = serde_json::from_slice::<TopicAcl>(json).ok()?.into_rights();
    Some(TopicRules { publish, subscribe, deny: Vec::new() }).filter(|rules| rules.check().is_ok())
}

/// See [`Certificate::rules`].
fn rules_for(state: &State, broker: BrokerId, name: &str) -> [u64; 3] {
    let versions = state.access_versions(broker);
    match state.access_rules(broker).certificates_are_users {
        true => [versions.certificates, versions.users, state.user_version(broker, name).unwrap_or_default()],
        false => [versions.certificates, 0, 0],
    }
}

/// Whether the client may stay, given newer metadata or a later time.
///
/// # Errors
/// Why not.
pub fn still_certified(state: &State, broker: BrokerId, known: &Certificate, now: UnixMillis) -> Result<(), Denied> {
    admits(state, broker, &known.id, known.expires, now)?;
    // The serial number that another authority chose may look like one of our IDs, with any time in it.
    let authority = state.client_auth(broker).and_then(|auth| auth.authority.as_ref());
    let uploaded = authority.is_none_or(|authority| authority.sealed_key.is_empty());
    let issued = Ulid::from_string(&known.id).map_or(0, |id| id.timestamp_ms());
    let id = if uploaded && issued > now.0 + CLOCKS_DIFFER_MS { "" } else { &known.id };
    let is_listed = |fingerprint| state.revocation_lists(broker).iter().any(|list| list.revoked.contains(fingerprint));
    let has_revoked_link =
        known.chain.iter().any(|(fingerprint, id)| is_listed(fingerprint) || state.is_revoked(broker, id));
    if has_revoked_link || is_client_revoked(state, broker, &known.name, id) {
        return Err(Denied::Revoked);
    }
    match state.client_auth(broker) {
        Some(auth) if auth.since == known.checked && known.rules == rules_for(state, broker, &known.name) => Ok(()),
        _ => Err(Denied::BadCertificate("the broker's CA or its rules for certificates have changed".to_owned())),
    }
}

fn named_in(rule: ClientIdIn) -> NamedIn {
    match rule {
        ClientIdIn::CommonName => NamedIn::CommonName,
        ClientIdIn::Dns => NamedIn::Dns,
        ClientIdIn::Uri => NamedIn::Uri,
        ClientIdIn::Email => NamedIn::Email,
    }
}
