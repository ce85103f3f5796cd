//! What a login server is asked, and what it answers. The names are those that servers for EMQX use.

use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::topics::Variables;
use serde_json::{Value, json};

use super::{LoginRequest, client_id, rights, time};
use crate::auth::ClientIds;
use crate::auth::admits::{Denied, Verified};
use crate::auth::revoking::id_of;

/// What a login server decided.
pub type ServerAnswer = Result<Verified, Denied>;

/// The body of the request to the login server.
pub fn question(asked: &LoginRequest<'_>, broker: &str) -> Value {
    json!({
        "broker": broker,
        "clientid": asked.client_id,
        "username": asked.user_name,
        "password": asked.password,
        "peerhost": asked.address.to_string(),
        "cert_subject": asked.certificate,
    })
}

/// Reads the server's answer.
///
/// # Errors
/// Why it is none.
pub fn read_answer(asked: &LoginRequest<'_>, body: &[u8]) -> Result<ServerAnswer, String> {
    let answer: Value = serde_json::from_slice(body).map_err(|_| "the response is not JSON".to_owned())?;
    match answer.get("result").and_then(Value::as_str) {
        Some("allow") => {}
        Some("deny" | "ignore") => return Ok(Err(Denied::LoginRefused)),
        _ => return Err("the response's `result` is neither \"allow\" nor \"deny\"".to_owned()),
    }
    let expires = match answer.get("expire_at") {
        None | Some(Value::Null) => None,
        Some(value) => Some(time(value).ok_or("`expire_at` in the response is not a time in seconds since 1970")?),
    };
    let named = answer.get("clientid").and_then(Value::as_str).unwrap_or(asked.client_id);
    let verified = client_id(named).and_then(|client| {
        let topics = answer.get("topicAcl").or_else(|| answer.get("acl"));
        let name = answer.get("username").and_then(Value::as_str).or(asked.user_name).filter(|name| !name.is_empty());
        let ids = match name {
            _ if !asked.login.rules.any_client_id && answer["clientid"].is_string() => ClientIds::One,
            _ if !asked.login.rules.any_client_id => ClientIds::Unproven,
            Some(name) => ClientIds::ChosenBy(client_id(name)?.into()),
            None => {
                return Err(Denied::User("the client sent no user name, and the authentication server has named none"));
            }
        };
        Ok(Verified {
            ids,
            broker: asked.broker,
            client_id: client.into(),
            jti: id(asked, client).into(),
            principal: asked.principal(None),
            expires,
            acl: Arc::new(rights(topics, &asked.login.rules, &Variables { name, ..Variables::of(client) })?),
        })
    });
    match verified {
        Err(Denied::BadClaims(why)) => Err(format!("the response cannot be used: {why}")),
        known => Ok(known),
    }
}

/// The ID of a login is that of the client and its user name, because administrators see it: it must tell nothing about the
/// password. The time in it is 0, so a revocation of the client holds until it is withdrawn.
fn id(asked: &LoginRequest<'_>, client: &str) -> String {
    let user = asked.user_name.unwrap_or_default();
    let hash = crate::auth::jwt::sha256(format!("{}:{client}{user}", client.len()).as_bytes());
    id_of(asked.original, UnixMillis(0), hash.iter().take(16).fold(0, |all, byte| all << 8 | u128::from(*byte)))
}
