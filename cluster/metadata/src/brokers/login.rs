//! External logins of a broker: clients show a token of another issuer, or the node asks a login server at CONNECT.

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::ids::{BrokerId, LogIndex};
use rookery_base::limits::MAX_COMMAND_BYTES;
use rookery_base::topics::{Acl, Variables};
use serde::{Deserialize, Serialize};

use super::headers::SecretHeaders;
use crate::apply::{Answer, Cx};
use crate::brokers;
use crate::brokers::MAX_URL_BYTES;
use crate::outcome::{Outcome, Refused};
use crate::state::State;

/// Most keys of one issuer.
pub const MAX_LOGIN_KEYS: usize = 32;
/// Longest public key, bytes: RSA with 4096 bits.
const MAX_KEY_BYTES: usize = 512;
/// Longest exponent of an RSA key, bytes.
const MAX_EXPONENT_BYTES: usize = 3;
/// Most bytes of all keys of an issuer, with their IDs and exponents.
const MAX_SET_BYTES: usize = 24 << 10;
/// Longest issuer, audience, key ID, or name of a claim, bytes.
const MAX_TEXT_BYTES: usize = 512;
/// Most issuers of one key set.
const MAX_ISSUERS: usize = 16;
/// Most bytes of the topic filters.
const MAX_FILTER_BYTES: usize = 4096;

// One command sets the rules or restores them: URL, issuers, three more texts, keys and filters, and 1 KiB for their lengths.
const _: () = assert!(
    MAX_URL_BYTES + (MAX_ISSUERS + 3) * MAX_TEXT_BYTES + MAX_SET_BYTES + MAX_FILTER_BYTES + 1024 < MAX_COMMAND_BYTES,
    "the largest rules must fit into a command"
);

/// How a key signs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoginAlgorithm {
    /// Ed25519. The key has 32 bytes.
    EdDsa,
    /// ECDSA with P-256 and SHA-256. The key is a point of 65 bytes, not compressed.
    Es256,
    /// RSASSA-PKCS1-v1_5 with SHA-256. The key is the modulus.
    Rs256,
    /// ECDSA with P-384 and SHA-384. The key is a point of 97 bytes, not compressed.
    Es384,
    /// RSASSA-PSS with SHA-256. The key is the modulus.
    Ps256,
    /// An RSA key that names no algorithm. It verifies both RS256 and PS256.
    Rsa,
}

/// A public key that verifies clients' tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginKey {
    /// Its ID; empty if it has none.
    pub id: String,
    /// How it signs.
    pub algorithm: LoginAlgorithm,
    /// The key.
    pub public: Bytes,
    /// The exponent of an RSA key, else empty.
    pub exponent: Bytes,
}

/// Which tokens of another issuer are good.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRules {
    /// Where the nodes fetch the keys; `None`: the owner of the broker gave them.
    pub url: Option<String>,
    /// The keys.
    pub keys: Vec<LoginKey>,
    /// The `iss` that tokens must have; empty: any.
    pub issuer: String,
    /// What the `aud` of tokens must contain; empty: anything.
    pub audience: String,
    /// The claim that is the client ID; empty: clients choose their client IDs.
    pub client_claim: String,
    /// The claim with the topics that a token allows.
    pub topics_claim: String,
    /// Further values that `iss` may have.
    pub other_issuers: Vec<String>,
}

/// Who decides about a login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoginFrom {
    /// The signature of the client's token.
    Tokens(TokenRules),
    /// The server at this URL.
    Url(String),
}

/// Where clients can log in besides the cluster, and what they may do then.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginRules {
    /// Who decides.
    pub from: LoginFrom,
    /// Filters to publish to, if the token or the answer has no topics.
    pub publish: Vec<String>,
    /// Filters to subscribe to, in the same case.
    pub subscribe: Vec<String>,
    /// The login proves a name, and the client chooses its ID.
    pub any_client_id: bool,
    /// Further headers in requests to the login server.
    pub headers: Option<SecretHeaders>,
}

/// The rules of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// The rules.
    pub rules: LoginRules,
    /// Log index of the last change. It makes earlier logins void, but for a change of the keys alone: then those are
    /// void whose key is gone.
    pub since: LogIndex,
}

impl LoginRules {
    pub(super) fn check(&self) -> Result<(), Refused> {
        let invalid = |text: String| Err(Refused::invalid(text));
        let url = match &self.from {
            LoginFrom::Url(url) => Some(url),
            LoginFrom::Tokens(rules) => {
                check_keys(&rules.keys)?;
                if rules.keys.is_empty() {
                    return invalid("the key set has no usable key".to_owned());
                }
                let texts = [&rules.issuer, &rules.audience, &rules.client_claim, &rules.topics_claim];
                if rules.other_issuers.len() >= MAX_ISSUERS {
                    return invalid(format!("a broker can trust at most {MAX_ISSUERS} issuers"));
                }
                if texts.into_iter().chain(&rules.other_issuers).any(|text| text.len() > MAX_TEXT_BYTES) {
                    return invalid(format!("issuer, audience and claims have at most {MAX_TEXT_BYTES} bytes each"));
                }
                if rules.url.is_some() && rules.issuer.is_empty() && rules.audience.is_empty() {
                    return invalid(
                        "say which issuer or audience the tokens must have: others may get tokens that the same keys sign"
                            .to_owned(),
                    );
                }
                rules.url.as_ref()
            }
        };
        if url.is_some_and(|url| url.is_empty() || url.len() > MAX_URL_BYTES) {
            return invalid(format!("the URL of a login has 1 to {MAX_URL_BYTES} bytes"));
        }
        if self.publish.iter().chain(&self.subscribe).map(String::len).sum::<usize>() > MAX_FILTER_BYTES {
            return invalid(format!("the topic filters have more than {MAX_FILTER_BYTES} bytes: name fewer"));
        }
        let acl = Acl::with(&self.publish, &self.subscribe, &Variables { certificate: None, ..Variables::SAMPLE });
        acl.map(drop).map_err(|error| Refused::invalid(error.to_string()))
    }
}

/// Checks the size of a key set. An issuer that withdraws its last key has an empty one.
pub(crate) fn check_keys(keys: &[LoginKey]) -> Result<(), Refused> {
    let fits = |key: &LoginKey| {
        key.id.len() <= MAX_TEXT_BYTES && key.public.len() <= MAX_KEY_BYTES && key.exponent.len() <= MAX_EXPONENT_BYTES
    };
    if keys.len() > MAX_LOGIN_KEYS || !keys.iter().all(fits) {
        return Err(Refused::invalid(format!(
            "a key set has at most {MAX_LOGIN_KEYS} keys, each of at most 4096 bits, with an ID of at most \
             {MAX_TEXT_BYTES} bytes"
        )));
    }
    if keys.iter().map(|key| key.id.len() + key.public.len() + key.exponent.len()).sum::<usize>() > MAX_SET_BYTES {
        return Err(Refused::invalid(format!("the keys of a set and their IDs have at most {MAX_SET_BYTES} bytes")));
    }
    Ok(())
}

impl State {
    /// Where the clients of a broker can log in besides the cluster.
    pub fn login(&self, broker: BrokerId) -> Option<&Arc<Login>> {
        self.broker(broker)?.settings.login.as_ref()
    }

    /// The same of all brokers.
    pub fn logins(&self) -> impl Iterator<Item = (BrokerId, &Arc<Login>)> {
        self.brokers().filter_map(|broker| Some((broker.id, broker.settings.login.as_ref()?)))
    }
}

pub(super) fn set(state: &mut State, cx: Cx, id: BrokerId, rules: Option<&LoginRules>) -> Answer {
    let mut broker = brokers::existing(state, id)?.as_ref().clone();
    if state.login(id).map(|login| &login.rules) == rules {
        return Ok(Outcome::Done);
    }
    rules.map_or(Ok(()), LoginRules::check)?;
    // New headers alone disconnect nobody.
    let old = state
        .login(id)
        .zip(rules)
        .filter(|(old, new)| LoginRules { headers: new.headers.clone(), ..old.rules.clone() } == **new);
    let since = old.map_or(cx.index, |(old, _)| old.since);
    broker.settings.login = rules.map(|rules| Arc::new(Login { rules: rules.clone(), since }));
    brokers::store(state, cx, broker, true);
    Ok(Outcome::Done)
}

/// Replaces the keys, if the broker still has them from `url`.
pub(super) fn set_keys(state: &mut State, cx: Cx, id: BrokerId, url: &str, keys: &[LoginKey]) -> Answer {
    let mut broker = brokers::existing(state, id)?.as_ref().clone();
    check_keys(keys)?;
    let Some(login) = state.login(id) else { return Ok(Outcome::Done) };
    let mut login = login.as_ref().clone();
    match &mut login.rules.from {
        LoginFrom::Tokens(rules) if rules.url.as_deref() == Some(url) && rules.keys != keys => {
            let lost = rules.keys.iter().any(|key| !keys.contains(key));
            rules.keys = keys.to_vec();
            broker.settings.login = Some(Arc::new(login));
            brokers::store(state, cx, broker, lost);
        }
        _ => {}
    }
    Ok(Outcome::Done)
}
