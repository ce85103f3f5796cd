//! Revocations: of one credential, or of all credentials that were issued for a client until now.
//!
//! The cluster keeps no list of tokens. The ID of a credential ends with a checksum ([`credential_id`]), so a
//! mistyped ID is noticed. The revocation of a client is stored in the same list as revoked credentials, as
//! `client:ID@TIME`. It revokes the client's credentials whose ID has an earlier time.

use std::borrow::Cow;
use std::collections::BTreeSet;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, is_generated_client_id};
use rookery_base::rng::Rng;
use rookery_metadata::{MAX_CLIENT_ID_BYTES, MAX_JTI_BYTES, OriginalId, State};
use ulid::Ulid;

use super::admits::Denied;
use super::jwt::{identify, sha256};
use super::logins::id_of_token;
use super::passwords::{id_of_text, is_password_of_any};
use super::sealing::hex;

/// The beginning of a stored revocation of a client. IDs of credentials have no lower-case letters.
const CLIENT: &str = "client:";
/// The beginning of the ID of a certificate that another authority signed. Its serial number follows.
const SERIAL: &str = "serial:";
/// Digits of the time in such a revocation: milliseconds, hexadecimal.
const TIME_DIGITS: usize = 12;
/// Longest serial number, hexadecimal digits (RFC 5280, 4.1.2.2).
const MAX_SERIAL_DIGITS: usize = 40;
/// Longest client ID that is stored as text; of a longer one, the hash is stored.
const PLAIN_BYTES: usize = MAX_JTI_BYTES - CLIENT.len() - 1 - TIME_DIGITS;
/// The revocation of a client reaches so many milliseconds ahead, for credentials from clocks that are a little ahead.
const CLOCKS_DIFFER_MS: u64 = 3_600_000;

/// What to revoke.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Revoked {
    /// The credential with this ID.
    Credential(String),
    /// Every credential that was issued for this client ID until now. If the client ID looks like a credential's ID,
    /// the credential of an earlier release with this ID is revoked too.
    Client(String),
}

/// Why a text does not name anything that can be revoked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unrevocable {
    /// The token belongs to another issuer.
    #[error("this token was not issued by the broker: {0}")]
    Token(Denied),
    /// No client can have this ID.
    #[error("{0:?} is neither the ID of a credential nor a token nor a client ID")]
    Nothing(String),
}

/// Finds out what `text` means for `broker`: a credential's ID in any letter case, a token, or a client ID.
///
/// # Errors
/// It is none of these.
pub fn revocable(state: &State, broker: BrokerId, text: &str) -> Result<Revoked, Unrevocable> {
    let text = text.trim();
    if let Some(id) = id_of_token(state, broker, text) {
        return Ok(Revoked::Credential(id));
    }
    if is_token(text) {
        let known = identify(state, text).map_err(Unrevocable::Token)?;
        if known.broker != broker {
            return Err(Unrevocable::Token(Denied::OtherBroker));
        }
        return Ok(Revoked::Credential(known.jti.to_string()));
    }
    if let Some(id) = typed_serial(state.original_id(broker), text).or_else(|| id_of_text(state, broker, text)) {
        return Ok(Revoked::Credential(id));
    }
    if is_password_of_any(state, text) {
        // It must not be taken for a client ID: those are stored and shown.
        return Err(Unrevocable::Token(Denied::OtherBroker));
    }
    if let Some(id) = as_id(text).filter(|id| is_issued(state.original_id(broker), id)) {
        return Ok(Revoked::Credential(id));
    }
    if text.is_empty() || text.len() > usize::from(MAX_CLIENT_ID_BYTES) || text.chars().any(char::is_control) {
        return Err(Unrevocable::Nothing(text.chars().take(MAX_JTI_BYTES).collect()));
    }
    Ok(Revoked::Client(text.to_owned()))
}

impl Revoked {
    /// The entries to store.
    pub fn entries(&self, state: &State, broker: BrokerId, now: UnixMillis) -> Vec<String> {
        match self {
            Self::Credential(id) => vec![id.clone()],
            Self::Client(client) => {
                let clients = spellings(client).into_iter().map(|client| client_entry(state, broker, &client, now));
                as_id(client).into_iter().chain(clients).collect()
            }
        }
    }

    /// Whether an earlier release may have issued the revoked credential.
    pub fn as_older(&self) -> bool {
        match self {
            Self::Credential(_) => false,
            Self::Client(client) => as_id(client).is_some(),
        }
    }

    /// The stored entries that [`Revoked::entries`] make unnecessary.
    pub fn replaces(&self, state: &State, broker: BrokerId) -> Vec<String> {
        let Self::Client(client) = self else { return Vec::new() };
        let stored = |client: String| {
            let start = start_of(&client);
            times(state, broker, &start).map(|(entry, _)| entry.to_owned()).collect::<Vec<_>>()
        };
        spellings(client).into_iter().flat_map(stored).collect()
    }
}

fn client_entry(state: &State, broker: BrokerId, client: &str, now: UnixMillis) -> String {
    // Later than the IDs of all credentials that were issued after the last revocation.
    let again = client_revoked_until(state, broker, client).map_or(0, |until| until.0 + 1);
    let until = now.0.saturating_add(CLOCKS_DIFFER_MS).max(again);
    format!("{}{until:0TIME_DIGITS$x}", start_of(client))
}

/// A client ID as it was typed, and in the spelling of generated ones.
fn spellings(client: &str) -> BTreeSet<String> {
    as_id(client).into_iter().chain([client.to_owned()]).collect()
}

/// The stored entries for `text`, which may have any form that [`revocable`] accepts; none if it is not revoked.
pub fn stored(state: &State, broker: BrokerId, text: &str) -> BTreeSet<String> {
    let text = text.trim();
    let token = if is_token(text) { identify(state, text).ok() } else { None };
    // It may have been revoked in another letter case.
    let lower = as_id(text).map(|id| id.to_ascii_lowercase());
    let typed = || spellings(text).into_iter().chain(lower).collect();
    let token = token.map(|token| token.jti.to_string()).or_else(|| id_of_token(state, broker, text));
    let id =
        token.or_else(|| typed_serial(state.original_id(broker), text)).or_else(|| id_of_text(state, broker, text));
    let names = id.map_or_else(typed, |id| BTreeSet::from([id]));
    let mut stored = BTreeSet::new();
    for name in names {
        stored.extend(times(state, broker, &start_of(&name)).map(|(entry, _)| entry.to_owned()));
        stored.extend(Some(name).filter(|name| state.is_revoked(broker, name)));
    }
    stored
}

/// The client of a stored revocation, if it revokes a client.
pub fn revoked_client(stored: &str) -> Option<&str> {
    let (client, time) = stored.strip_prefix(CLIENT)?.rsplit_once('@')?;
    time_of(time).map(|_| client)
}

/// Whether the credential `jti` is revoked because all credentials of its client were.
pub fn is_client_revoked(state: &State, broker: BrokerId, client: &str, jti: &str) -> bool {
    let issued = || Ulid::from_string(jti).map_or(0, |id| id.timestamp_ms());
    client_revoked_until(state, broker, client).is_some_and(|until| issued() <= until.0)
}

/// An ID for a new credential: a ULID whose last 16 bits are a checksum. Its time is after the last revocation of the
/// client.
pub(super) fn credential_id(state: &State, broker: BrokerId, client: &str, now: UnixMillis, rng: &dyn Rng) -> String {
    id_of(state.original_id(broker), issue_time(state, broker, client, now), rng.u128())
}

/// The time in the ID of a new credential: now, or later if the client's credentials were revoked.
pub(super) fn issue_time(state: &State, broker: BrokerId, client: &str, now: UnixMillis) -> UnixMillis {
    let after = client_revoked_until(state, broker, client).map_or(0, |until| until.0 + 1);
    UnixMillis(now.0.max(after))
}

/// The ID with this time. Bits 16 to 79 of `random` are part of it.
pub(super) fn id_of(broker: OriginalId, time: UnixMillis, random: u128) -> String {
    let id = Ulid::from_parts(time.0, random).0 & !0xffff;
    Ulid(id | u128::from(check_sum(broker, id))).to_string()
}

/// The ID of the certificate with this serial number (hexadecimal, in lower case, without zeros in front). If the broker's
/// own authority signed it, the number is the ID of a credential.
pub(super) fn serial_id(broker: OriginalId, serial: &str) -> String {
    let own = u128::from_str_radix(serial, 16).ok().map(|number| Ulid(number).to_string());
    own.filter(|id| is_issued(broker, id)).unwrap_or_else(|| format!("{SERIAL}{serial}"))
}

/// The ID of a certificate that somebody names by its serial number: `serial:01:AB`, or `serial:01:AB@ISSUER`.
fn typed_serial(broker: OriginalId, text: &str) -> Option<String> {
    let (text, issuer) = text.split_once('@').map_or((text, None), |(serial, issuer)| (serial, Some(issuer)));
    let digits = text.strip_prefix(SERIAL)?.replace(':', "").to_ascii_lowercase();
    let digits = digits.trim_start_matches('0');
    let good = (1..=MAX_SERIAL_DIGITS).contains(&digits.len()) && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    good.then(|| issuer.map_or_else(|| serial_id(broker, digits), |issuer| serial_id_at(digits, issuer)))
}

/// The ID of the certificate with this serial number from the issuer with this common name.
pub(super) fn serial_id_at(serial: &str, issuer: &str) -> String {
    let whole = format!("{SERIAL}{serial}@{}", issuer.trim().to_lowercase());
    whole
        .char_indices()
        .take_while(|(at, letter)| at + letter.len_utf8() <= MAX_JTI_BYTES)
        .map(|(_, letter)| letter)
        .collect()
}

fn is_issued(broker: OriginalId, id: &str) -> bool {
    Ulid::from_string(id).is_ok_and(|id| id.0 & 0xffff == u128::from(check_sum(broker, id.0 & !0xffff)))
}

fn check_sum(broker: OriginalId, id: u128) -> u16 {
    let hash = sha256(&[&b"rookery credential 1\0"[..], &broker.0.0.to_be_bytes(), &id.to_be_bytes()].concat());
    u16::from_be_bytes([hash[0], hash[1]])
}

/// The text in the spelling of credentials' IDs, if it has their form.
fn as_id(text: &str) -> Option<String> {
    let upper = text.to_ascii_uppercase();
    is_generated_client_id(&upper).then_some(upper)
}

fn is_token(text: &str) -> bool {
    text.starts_with("eyJ") && text.bytes().filter(|byte| *byte == b'.').count() == 2
}

/// The latest time in the IDs of those credentials that were revoked with their client.
pub(super) fn client_revoked_until(state: &State, broker: BrokerId, client: &str) -> Option<UnixMillis> {
    // This runs for each connection. Usually there is no such revocation.
    state.revocations_with(broker, CLIENT).next()?;
    times(state, broker, &start_of(client)).map(|(_, until)| until).max()
}

/// The stored revocations that consist of `start` and a time. A client ID that contains `@` may begin in the same way.
fn times<'a>(state: &'a State, broker: BrokerId, start: &'a str) -> impl Iterator<Item = (&'a str, UnixMillis)> {
    state.revocations_with(broker, start).filter_map(|entry| Some((entry, time_of(&entry[start.len()..])?)))
}

fn time_of(digits: &str) -> Option<UnixMillis> {
    let all = digits.len() == TIME_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    u64::from_str_radix(digits, 16).ok().filter(|_| all).map(UnixMillis)
}

fn start_of(client: &str) -> String {
    let name = match client.len() {
        ..=PLAIN_BYTES => Cow::Borrowed(client),
        _ => Cow::Owned(format!("sha256:{}", hex(&sha256(client.as_bytes())))),
    };
    format!("{CLIENT}{name}@")
}
