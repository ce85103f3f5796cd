//! Access tokens: JSON Web Tokens that are signed with an access key (HS256).

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use rookery_jwt::{Part, Token};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::url;

/// Longest token, bytes.
pub const MAX_TOKEN_BYTES: usize = 16 << 10;
/// How far the clock of the token's issuer may differ, seconds.
const SKEW: f64 = 300.0;
/// How long a token is valid unless its caller says otherwise, minutes.
pub const MINUTES: u32 = 60;

/// An access key. It signs with the bytes of its text.
pub struct Key(hmac::Key);

impl Key {
    /// The key with this text.
    pub fn new(text: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, text))
    }

    /// The HMAC of `message`.
    pub fn sign(&self, message: &str) -> impl AsRef<[u8]> + use<> {
        hmac::sign(&self.0, message.as_bytes())
    }
}

/// Why a token is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadToken {
    #[error("there is no token: send it as access_token in the URL, or as `Authorization: Bearer`")]
    Missing,
    #[error("the token is not a JSON Web Token with HS256")]
    Malformed,
    #[error("tokens of Microsoft Entra ID (RS256) are not supported: use the hub's connection string or an access key")]
    EntraId,
    #[error("the token was not signed with an access key of this hub")]
    Signature,
    #[error("the token has no claim exp")]
    NoExpiry,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    Early,
    #[error("the token's claim aud does not have the host and the path of this request")]
    Audience,
}

/// A token whose signature is not checked yet.
pub struct Signed<'a> {
    token: Token<'a>,
    signature: Vec<u8>,
}

impl<'a> Signed<'a> {
    /// Splits a token.
    ///
    /// # Errors
    /// It is none, or has another algorithm.
    pub fn parse(text: &'a str) -> Result<Self, BadToken> {
        let parse = || {
            let token = Token::split(text).ok().filter(|_| text.len() <= MAX_TOKEN_BYTES)?;
            let signature = token.signature.unpadded().bytes().ok()?;
            Some((algorithm(token.header)?, Self { token, signature }))
        };
        match parse() {
            Some((algorithm, signed)) if algorithm == "HS256" => Ok(signed),
            Some((algorithm, _)) if algorithm == "RS256" => Err(BadToken::EntraId),
            _ => Err(BadToken::Malformed),
        }
    }

    /// The claims, if `key` has signed them, and they are valid at `now` (seconds) for `path` at `host`. Ports and
    /// schemes are not compared, because a load balancer may change them.
    ///
    /// # Errors
    /// [`BadToken::Signature`] for another key, whatever else is wrong.
    pub fn verify(&self, key: &Key, now: u64, host: &str, path: &str) -> Result<Claims, BadToken> {
        hmac::verify(&key.0, self.token.signed.as_bytes(), &self.signature).map_err(|_| BadToken::Signature)?;
        let claims = Claims(self.token.claims.unpadded().json().map_err(|_| BadToken::Malformed)?);
        let (time, now) = (|name| claims.0.get(name).and_then(Value::as_f64), now as f64);
        if time("exp").ok_or(BadToken::NoExpiry)? + SKEW <= now {
            return Err(BadToken::Expired);
        }
        if time("nbf").is_some_and(|from| from - SKEW > now) {
            return Err(BadToken::Early);
        }
        let fits = claims.texts("aud").iter().any(|audience| is_for(audience, host, path));
        if fits { Ok(claims) } else { Err(BadToken::Audience) }
    }
}

/// What the first part of a token names.
fn algorithm(header: Part<'_>) -> Option<String> {
    #[derive(Deserialize)]
    struct Header {
        alg: String,
    }
    header.unpadded().json::<Header>().ok().map(|header| header.alg)
}

/// Whether the signature of this connection ID would complete a token. `ce-signature` shows that signature, so no client
/// may choose such an ID.
pub fn is_unsigned_token(id: &str) -> bool {
    id.contains('\0') || id.split_once('.').is_some_and(|(header, _)| algorithm(Part(header)).is_some())
}

fn is_for(audience: &str, host: &str, path: &str) -> bool {
    let Some((scheme, authority, own)) = url::split(audience) else { return false };
    let (own, path) = (own.trim_end_matches('/'), path.trim_end_matches('/'));
    // A client's path has no other name than the hub's, which may be in any case.
    let is_client = || path.starts_with("/client") && url::decoded(own).eq_ignore_ascii_case(path);
    ["http", "https", "ws", "wss"].iter().any(|known| known.eq_ignore_ascii_case(scheme))
        && url::host_of(authority).eq_ignore_ascii_case(url::host_of(host))
        && (own == path || own == url::decoded(path) || is_client())
}

/// What a correctly signed token says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claims(Map<String, Value>);

impl Claims {
    /// The values of a claim, which may be one or a list.
    pub fn texts(&self, name: &str) -> Vec<String> {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        match self.0.get(name) {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::Array(all)) => all.iter().map(text).collect(),
            Some(one) => vec![text(one)],
        }
    }

    /// All claims, as a connect handler gets them.
    pub fn all(&self) -> BTreeMap<String, Vec<String>> {
        self.0.keys().map(|name| (name.clone(), self.texts(name))).collect()
    }

    /// Who the client is, and what it may do.
    pub fn identity(&self) -> Identity {
        let groups = [self.texts("webpubsub.group"), self.texts("group")].concat();
        Identity { user: self.texts("sub").into_iter().next(), roles: self.texts("role"), groups }
    }
}

/// What a token or a connect handler says about a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// Its user.
    pub user: Option<String>,
    /// Its roles.
    pub roles: Vec<String>,
    /// The groups that it is in from the start.
    pub groups: Vec<String>,
}

/// The path at which clients of a hub connect.
pub fn client_path(hub: &str, mqtt: bool) -> String {
    if mqtt { format!("/clients/mqtt/hubs/{hub}") } else { format!("/client/hubs/{hub}") }
}

/// A token for the URL `audience` that is valid from `now` (seconds) for `minutes`.
pub fn issue(key: &Key, audience: &str, identity: &Identity, now: u64, minutes: u32) -> String {
    let mut claims = json!({"aud": audience, "iat": now, "exp": now + 60 * u64::from(minutes)});
    if let Some(user) = &identity.user {
        claims["sub"] = user.as_str().into();
    }
    for (name, all) in [("role", &identity.roles), ("webpubsub.group", &identity.groups)] {
        if !all.is_empty() {
            claims[name] = all.as_slice().into();
        }
    }
    rookery_jwt::write(&json!({"alg": "HS256", "typ": "JWT"}), &claims, |signed| key.sign(signed))
}

/// What the service SDKs are configured with.
pub fn connection_string(endpoint: &str, key: &str) -> String {
    format!("Endpoint={endpoint};AccessKey={key};Version=1.0;")
}

/// What is signed for the recovery of a connection. No ID in `ce-signature` has a null character, so no event shows it.
fn recovery(connection: &str) -> String {
    format!("\0recovery {connection}")
}

/// The token with which a reliable client recovers its connection. Any node can check it before it asks another.
pub fn recovery_token(key: &Key, connection: &str) -> String {
    URL_SAFE_NO_PAD.encode(key.sign(&recovery(connection)))
}

/// Whether `key` has made this token for the connection.
pub fn is_recovery_token(key: &Key, connection: &str, token: &str) -> bool {
    Part(token).unpadded().bytes().is_ok_and(|tag| hmac::verify(&key.0, recovery(connection).as_bytes(), &tag).is_ok())
}
