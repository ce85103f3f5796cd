//! Logins from elsewhere: what the tokens of another issuer, or the answers of a login server, say about a client.
//!
//! Such a login has an ID in the form of a credential's, so it is revoked in the same way. Its principal says under
//! which rules it was accepted: when these or the key are gone, the client's connection ends.

mod answer;
mod keys;
mod memory;
mod token;

use std::net::IpAddr;

pub use answer::{ServerAnswer, question, read_answer};
pub use keys::{algorithm_name, login_keys};
pub use memory::LoginMemory;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, LogIndex};
use rookery_base::topics::{Acl, Variables};
use rookery_broker::core::Principal;
use rookery_metadata::{Login, LoginFrom, LoginKey, LoginRules, MAX_CLIENT_ID_BYTES, OriginalId, State};
use serde_json::Value;
pub use token::check_token;
pub(super) use token::id_of_token;
pub(crate) use token::{claim, signed_claims};

use super::admits::Denied;

/// The credentials of a client that logs in to `broker`.
#[derive(Clone, Copy)]
pub struct LoginRequest<'a> {
    /// The broker, which the client named by its host name.
    pub broker: BrokerId,
    /// The same broker, as the IDs of its logins name it.
    pub original: OriginalId,
    /// The rules of that broker.
    pub login: &'a Login,
    /// The client ID in CONNECT; may be empty.
    pub client_id: &'a str,
    /// The user name there.
    pub user_name: Option<&'a str>,
    /// The password there; may be empty.
    pub password: &'a str,
    /// The subject of the client's certificate, if the broker wants one.
    pub certificate: Option<&'a str>,
    /// The client's address.
    pub address: IpAddr,
}

impl LoginRequest<'_> {
    /// The principal of the login, if its token was signed with `key`, or if a login server has admitted it.
    fn principal(&self, key: Option<&LoginKey>) -> Principal {
        Principal::Login { rules: self.login.since, key: key.map(fingerprint) }
    }

    /// The hash of everything that the answer depends on.
    fn hash(&self) -> [u8; 32] {
        let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
        let mut add = |part: &[u8]| {
            hash.update(&(part.len() as u64).to_be_bytes());
            hash.update(part);
        };
        add(&self.broker.0.to_be_bytes());
        add(&self.login.since.0.to_be_bytes());
        add(self.client_id.as_bytes());
        add(self.password.as_bytes());
        // Only a login server gets to know the rest.
        if matches!(self.login.rules.from, LoginFrom::Url(_)) {
            add(&[u8::from(self.user_name.is_some())]);
            add(self.user_name.unwrap_or_default().as_bytes());
            add(self.certificate.unwrap_or_default().as_bytes());
            add(self.address.to_string().as_bytes());
        }
        hash.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}

/// Tells the keys of one issuer apart: the last eight bytes of the key.
fn fingerprint(key: &LoginKey) -> u64 {
    key.public.iter().rev().take(8).fold(0, |all, byte| all << 8 | u64::from(*byte))
}

/// Whether the broker still has the `rules` and the `key` of a [`Principal::Login`].
pub(super) fn is_current(state: &State, broker: BrokerId, rules: LogIndex, key: Option<u64>) -> bool {
    state.login(broker).filter(|login| login.since == rules).is_some_and(|login| match &login.rules.from {
        LoginFrom::Url(_) => key.is_none(),
        LoginFrom::Tokens(rules) => rules.keys.iter().any(|known| Some(fingerprint(known)) == key),
    })
}

/// The client ID if it is valid.
fn client_id(text: &str) -> Result<&str, Denied> {
    let good = text.len() <= usize::from(MAX_CLIENT_ID_BYTES) && !text.chars().any(char::is_control);
    match text {
        "" => Err(Denied::NoClientId),
        text if good => Ok(text),
        _ => Err(Denied::BadClaims("the client ID is too long or has control characters".into())),
    }
}

/// The rights of a client: `topics`, or what the rules say if there are none. `topics` has one of these forms:
/// - a filter, or a list of filters, to publish and to subscribe to
/// - an object with such filters as `publish`, `subscribe` or `all`; `pub` and `sub` mean the same
fn rights(topics: Option<&Value>, rules: &LoginRules, values: &Variables<'_>) -> Result<Acl, Denied> {
    let bad = |why: String| Denied::BadClaims(format!("topics: {why}"));
    let (mut publish, mut subscribe) = (Vec::new(), Vec::new());
    match topics {
        None | Some(Value::Null) => (publish, subscribe) = (rules.publish.clone(), rules.subscribe.clone()),
        Some(Value::Object(rights)) => {
            for (name, filters) in rights {
                let filters = filters_of(filters).ok_or_else(|| bad(format!("{name} is not a list of filters")))?;
                match name.as_str() {
                    "publish" | "pub" => publish.extend(filters),
                    "subscribe" | "sub" => subscribe.extend(filters),
                    "all" => {
                        publish.extend(filters.clone());
                        subscribe.extend(filters);
                    }
                    _ => return Err(bad(format!("{name:?} is none of publish, subscribe and all"))),
                }
            }
        }
        Some(both) => {
            publish = filters_of(both).ok_or_else(|| bad("neither a filter nor a list nor an object".into()))?;
            subscribe = publish.clone();
        }
    }
    Acl::with(&publish, &subscribe, values).map_err(|why| bad(why.to_string()))
}

fn filters_of(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::String(filter) => Some(vec![filter.clone()]),
        Value::Array(all) => all.iter().map(|filter| filter.as_str().map(str::to_owned)).collect(),
        _ => None,
    }
}

/// A time in seconds since 1970, as tokens have it (RFC 7519 §2). `None` if it is not one.
fn time(value: &Value) -> Option<UnixMillis> {
    let seconds = value.as_f64().filter(|seconds| *seconds >= 0.0)?;
    Some(UnixMillis((seconds * 1000.0) as u64))
}
