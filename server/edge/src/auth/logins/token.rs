//! Tokens of another issuer.

use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use rookery_base::topics::Variables;
use rookery_jwt::{Malformed, Token};
use rookery_metadata::{LoginFrom, LoginKey, OriginalId, State, TokenRules};
use serde_json::{Map, Value};

use super::keys::{has_name, verifies};
use super::{LoginRequest, client_id, rights, time};
use crate::auth::ClientIds;
use crate::auth::admits::{Denied, Verified};
use crate::auth::jwt::sha256;
use crate::auth::revoking::id_of;

/// How far the issuer's clock may be ahead, milliseconds.
const CLOCK_AHEAD_MS: u64 = 60_000;
/// The largest time in an ID.
const MAX_ID_TIME: u64 = (1 << 48) - 1;
/// Keys that are tried for one token. If it names its key, usually only one fits.
const MOST_TRIED: usize = 8;

/// The client of a token that another issuer signed.
///
/// # Errors
/// Why the token is refused. [`Denied::UnknownLoginKey`]: newer keys could change that.
pub fn check_token(rules: &TokenRules, asked: &LoginRequest<'_>, now: UnixMillis) -> Result<Verified, Denied> {
    let bad = |why: String| Denied::BadClaims(why);
    let (key, claims) = check_signature(rules, asked.password)?;
    let is_trusted = |issuer: &str| issuer == rules.issuer || rules.other_issuers.iter().any(|it| it == issuer);
    if !rules.issuer.is_empty() && !claims.get("iss").and_then(Value::as_str).is_some_and(is_trusted) {
        return Err(bad("iss is not the issuer that the broker trusts".into()));
    }
    let is_for_us = |audience: &Value| audience.as_str() == Some(rules.audience.as_str());
    let for_us = match claims.get("aud") {
        Some(Value::Array(all)) => all.iter().any(is_for_us),
        one => one.is_some_and(is_for_us),
    };
    if !rules.audience.is_empty() && !for_us {
        return Err(bad("aud does not contain the broker's audience".into()));
    }
    let moment = |name: &str| match claims.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(value) => time(value).map(Some).ok_or_else(|| bad(format!("{name} is not a time"))),
    };
    if moment("nbf")?.is_some_and(|begins| begins.0 > now.0.saturating_add(CLOCK_AHEAD_MS)) {
        return Err(Denied::NotYetValid);
    }
    let name = match rules.client_claim.as_str() {
        "" => None,
        name => match claims.get(name) {
            Some(Value::String(client)) if !client.is_empty() => Some(client_id(client)?),
            _ => return Err(bad(format!("{name}, which is the client ID, is missing or not a string"))),
        },
    };
    let (client, ids) = match name {
        Some(name) if asked.login.rules.any_client_id => {
            (client_id(asked.client_id)?, ClientIds::ChosenBy(name.into()))
        }
        Some(name) => (name, ClientIds::One),
        None => (client_id(asked.client_id)?, ClientIds::Unproven),
    };
    let claim = |name: &str| claim_text(&claims, name);
    let values = Variables { client, name, certificate: None, claims: Some(&claim) };
    Ok(Verified {
        ids,
        broker: asked.broker,
        client_id: client.into(),
        jti: id(asked.original, asked.password, moment("iat")?).into(),
        principal: asked.principal(Some(key)),
        expires: moment("exp")?,
        acl: Arc::new(rights(claims.get(&rules.topics_claim), &asked.login.rules, &values)?),
    })
}

/// The ID of a token that the broker's issuer signed, even if the token is no longer valid.
pub(in crate::auth) fn id_of_token(state: &State, broker: BrokerId, token: &str) -> Option<String> {
    let LoginFrom::Tokens(rules) = &state.login(broker)?.rules.from else { return None };
    let (_, claims) = check_signature(rules, token).ok()?;
    Some(id(state.original_id(broker), token, claims.get("iat").and_then(time)))
}

/// The ID of a token contains when it was issued, so that the revocation of a client covers it. The rest is a hash of
/// what the issuer signed, without the signature: whoever has an ES256 token can make a second valid signature for it.
fn id(broker: OriginalId, token: &str, issued: Option<UnixMillis>) -> String {
    let issued = UnixMillis(issued.unwrap_or_default().0.min(MAX_ID_TIME));
    let signed = Token::split(token).map_or(token, |token| token.signed);
    let hash = sha256(signed.as_bytes());
    id_of(broker, issued, hash.iter().take(16).fold(0, |all, byte| all << 8 | u128::from(*byte)))
}

/// The value of a claim. Dots lead into objects, unless a claim has that very name.
pub(crate) fn claim<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    let mut path = name.split('.');
    let first = path.next().and_then(|first| claims.get(first));
    claims.get(name).or_else(|| path.try_fold(first?, |value, member| value.get(member)))
}

/// A claim that is a text or a number.
fn claim_text(claims: &Map<String, Value>, name: &str) -> Option<String> {
    match claim(claims, name)? {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

impl From<Malformed> for Denied {
    fn from(why: Malformed) -> Self {
        Self::Malformed(why.to_string())
    }
}

/// The claims of a token that one of `keys` has signed. No claim is checked.
pub(crate) fn signed_claims(keys: &[LoginKey], token: &str) -> Result<Map<String, Value>, Denied> {
    let rules = TokenRules { keys: keys.to_vec(), ..TokenRules::default() };
    check_signature(&rules, token).map(|(_, claims)| claims)
}

/// The key that signed the token, and the token's claims.
fn check_signature<'a>(rules: &'a TokenRules, token: &str) -> Result<(&'a LoginKey, Map<String, Value>), Denied> {
    let token = Token::split(token)?;
    let header: Map<String, Value> = token.header.json()?;
    if header.contains_key("crit") {
        return Err(Denied::Malformed("its header has `crit`, which is not supported".into()));
    }
    let text = |name: &str| header.get(name).and_then(Value::as_str);
    let algorithm = text("alg").unwrap_or_default();
    // The key decides the algorithm. The token can only name the same one.
    let fits = |key: &&LoginKey| {
        let named = text("kid").is_none_or(|id| key.id.is_empty() || key.id == id);
        named && has_name(key.algorithm, algorithm)
    };
    let mut fitting = rules.keys.iter().filter(fits).take(MOST_TRIED).peekable();
    // The issuer may have new keys, even under the IDs of old ones.
    let denied =
        if rules.url.is_some() || fitting.peek().is_none() { Denied::UnknownLoginKey } else { Denied::BadSignature };
    let signature = token.signature.bytes()?;
    let key = fitting.find(|key| verifies(key, algorithm, token.signed.as_bytes(), &signature)).ok_or(denied)?;
    Ok((key, token.claims.json()?))
}
