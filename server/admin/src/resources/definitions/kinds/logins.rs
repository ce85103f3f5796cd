//! A broker's login with tokens of another issuer, or at an authentication server.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rookery_edge::auth::algorithm_name;
use rookery_metadata::{LoginAlgorithm, LoginFrom, LoginKey};
use serde_json::{Value, json};

use super::header_lines;
use crate::api::view::View as _;
use crate::api::{ApiError, ApiResult};
use crate::resources::definitions::resource::{Edit, Place, Request, Resource};
use crate::resources::definitions::{Settings, Spec};
use crate::resources::logins::actions::{CLIENT_CLAIM, TOPICS_CLAIM, message};

pub struct Logins;

impl Resource for Logins {
    fn spec(&self) -> Spec {
        Spec {
            kind: "login",
            parent: "broker",
            section: "login",
            create: "setLogin",
            update: "setLogin",
            delete: "removeLogin",
            secrets: &["headers"],
            defaults: json!({"client_id_claim": CLIENT_CLAIM, "topics_claim": TOPICS_CLAIM}),
            ..Spec::default()
        }
    }

    fn read(&self, at: Place<'_>) -> ApiResult<Value> {
        let rules = &at.caller.state.login(at.broker()?.id).ok_or_else(|| at.missing())?.rules;
        let mut view = message(at.caller, &at.broker_ref()?)?.value();
        view["headers"] = header_lines(at, rules.headers.as_ref())?;
        view["keys"] = Value::Null;
        match &rules.from {
            LoginFrom::Tokens(tokens) if tokens.url.is_none() => {
                view["keys"] = format!("{:#}", json!({"keys": Value::from_iter(tokens.keys.iter().map(jwk))})).into();
            }
            LoginFrom::Tokens(_) => {}
            LoginFrom::Url(_) => {
                view["client_id_claim"] = Value::Null;
                view["topics_claim"] = Value::Null;
            }
        }
        Ok(view)
    }

    fn normalize(&self, _: Place<'_>, given: &mut Settings) -> ApiResult<()> {
        let rights = ["publish", "subscribe"];
        if rights.iter().all(|name| given.get(*name).is_none_or(|it| *it == json!([]))) {
            if let Some(name) = rights.into_iter().find(|name| given.contains_key(*name)) {
                let why =
                    "a login without any filter allows every topic: list the allowed ones in publish or subscribe";
                return Err(ApiError::invalid(why).in_field(name));
            }
            given.extend(rights.map(|name| (name.to_owned(), json!(["#"]))));
        }
        Ok(())
    }

    fn update(&self, edit: Edit<'_>) -> ApiResult<Vec<Request>> {
        Ok(vec![Request { route: "setLogin", values: edit.given.clone() }])
    }
}

/// The key as in RFC 7517.
fn jwk(key: &LoginKey) -> Value {
    let encoded = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
    let on_curve = |curve: &str| {
        let point = key.public.get(1..).unwrap_or_default();
        let (x, y) = point.split_at(point.len() / 2);
        json!({"kty": "EC", "crv": curve, "x": encoded(x), "y": encoded(y)})
    };
    let mut jwk = match key.algorithm {
        LoginAlgorithm::EdDsa => json!({"kty": "OKP", "crv": "Ed25519", "x": encoded(&key.public)}),
        LoginAlgorithm::Es256 => on_curve("P-256"),
        LoginAlgorithm::Es384 => on_curve("P-384"),
        LoginAlgorithm::Rs256 | LoginAlgorithm::Ps256 | LoginAlgorithm::Rsa => {
            json!({"kty": "RSA", "n": encoded(&key.public), "e": encoded(&key.exponent)})
        }
    };
    if key.algorithm != LoginAlgorithm::Rsa {
        jwk["alg"] = algorithm_name(key.algorithm).into();
    }
    if !key.id.is_empty() {
        jwk["kid"] = key.id.as_str().into();
    }
    jwk
}

#[cfg(test)]
mod tests {
    use LoginAlgorithm::{EdDsa, Es256, Es384, Ps256, Rs256, Rsa};
    use rookery_edge::auth::login_keys;

    use super::*;

    #[test]
    fn an_exported_key_is_read_as_the_same_key() {
        for (algorithm, bytes) in [(EdDsa, 32), (Es256, 65), (Es384, 97), (Rs256, 256), (Ps256, 256), (Rsa, 256)] {
            let exponent = if bytes == 256 { vec![1, 0, 1] } else { Vec::new() };
            let public = (4..=u8::MAX).cycle().take(bytes).collect();
            let key = LoginKey { id: "k".into(), algorithm, public, exponent: exponent.into() };
            assert_eq!(login_keys(&jwk(&key).to_string()), Ok(vec![key]));
        }
    }
}
