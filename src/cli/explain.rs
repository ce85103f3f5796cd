//! Explains to the user of a command why an MQTT client failed.

use std::io;

use rookery_admin::api::rfc3339;
use rookery_base::clock::{Clock as _, SystemClock, UnixMillis};
use rookery_broker::mqtt::codec::{ReasonCode, Version};
use rookery_edge::auth::{TopicAcl, looks_like_api_token};
use rookery_edge::client::{ClientError, Options, Trust};
use rookery_jwt::Token;
use serde_json::Value;

use super::Failure;

/// Reasons that may pass without any action.
const PASSING: &[ReasonCode] = &[
    ReasonCode::UNSPECIFIED_ERROR,
    ReasonCode::IMPLEMENTATION_SPECIFIC,
    ReasonCode::SERVER_UNAVAILABLE,
    ReasonCode::SERVER_BUSY,
    ReasonCode::SERVER_SHUTTING_DOWN,
    ReasonCode::KEEP_ALIVE_TIMEOUT,
    ReasonCode::QUOTA_EXCEEDED,
    ReasonCode::USE_ANOTHER_SERVER,
    ReasonCode::CONNECTION_RATE_EXCEEDED,
    ReasonCode::MAXIMUM_CONNECT_TIME,
];

/// A server tells the reason only to administrators.
const LOOK_UP: &str = "`rookery client refusals` shows an administrator why";

/// Whether the same client may succeed later.
pub(crate) fn passes(error: &ClientError) -> bool {
    match error {
        ClientError::Closed
        | ClientError::Lost(_)
        | ClientError::Connect { .. }
        | ClientError::Tls { .. }
        | ClientError::WebSocket(_)
        | ClientError::Timeout { .. } => true,
        ClientError::Refused { reason, .. }
        | ClientError::Disconnected { reason, .. }
        | ClientError::Failed { reason, .. } => PASSING.contains(reason),
        _ => false,
    }
}

/// The error for a user who connects with `options`, with advice.
pub(crate) fn explain(error: ClientError, options: &Options) -> Failure {
    match &error {
        ClientError::Url { .. } | ClientError::Trust { .. } | ClientError::Encode(_) | ClientError::Identity(_) => Failure::usage(error),
        ClientError::Connect { .. } | ClientError::Timeout { .. } => {
            Failure::unreachable(error).hint("check the host and the port, and that the node runs")
        }
        ClientError::Tls { error: why, .. } if speaks_no_tls(why) => {
            Failure::refused(error).hint("if this port has no TLS, write mqtt:// or ws://")
        }
        ClientError::Tls { .. } if options.trust == Trust::System => {
            Failure::refused(error).hint("if the cluster signs its own certificates, set --ca to its CA (pki/ca.crt in the data directory of a node)")
        }
        ClientError::Closed if options.version == Version::V311 => {
            Failure::refused(error).hint(format!("the node may be drained, busy or unavailable; {LOOK_UP}"))
        }
        ClientError::Refused { reason, .. } if PASSING.contains(reason) => Failure::refused(error).hint(LOOK_UP),
        ClientError::Refused { .. } if options.password.is_none() && options.identity.is_none() => {
            Failure::refused(error).hint("give a credential: --token-file, --user with --password-file, or --cert")
        }
        ClientError::Refused { reason, .. } => match wrong_token(*reason, options, SystemClock.wall()) {
            Some(why) => Failure::refused(why),
            None => Failure::refused(error).hint(LOOK_UP),
        },
        ClientError::Disconnected { reason: ReasonCode::SESSION_TAKEN_OVER, .. } => {
            let client = match (options.client_id.as_str(), claims(options)) {
                ("", Some(claims)) => claims["sub"].as_str().unwrap_or_default().to_owned(),
                (given, _) => given.to_owned(),
            };
            Failure::refused(format!("another client connected with client ID {client:?}"))
                .hint("a client ID can have only one connection: issue a credential for each client")
        }
        ClientError::Disconnected { reason: ReasonCode::NOT_AUTHORIZED, .. } => {
            Failure::refused(error).hint("the credential does not allow this topic, has expired, or was revoked")
        }
        ClientError::Failed { reason: ReasonCode::NOT_AUTHORIZED, what: "publish" } => {
            Failure::refused(error).hint("the credential does not allow this topic, or the broker's hook dropped the message")
        }
        ClientError::Failed { reason: ReasonCode::NOT_AUTHORIZED, .. } => {
            Failure::refused(error).hint("the credential does not allow this topic")
        }
        _ => Failure::refused(error),
    }
}

/// As [`explain`], while the client publishes to `topic`.
pub(crate) fn explain_publish(error: ClientError, options: &Options, topic: &str) -> Failure {
    let allowed = || {
        let claims = claims(options)?;
        let rights: TopicAcl = serde_json::from_value(claims["topicAcl"].clone()).ok()?;
        Some(rights.resolve(claims["sub"].as_str()?).ok()?.may_publish(topic) && claims.get("clientIdPrefix").is_none())
    };
    match error {
        ClientError::Closed => {
            Failure::refused("the server closed the connection and did not accept the message").hint(LOOK_UP)
        }
        ClientError::Failed { reason: ReasonCode::NOT_AUTHORIZED, what: "publish" }
            if allowed() == Some(true) && !topic.starts_with('$') =>
        {
            Failure::refused(error).hint("the token allows this topic, so the broker's hook has dropped the message")
        }
        error => explain(error, options),
    }
}

fn speaks_no_tls(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::UnexpectedEof || error.to_string().contains("InvalidContentType")
}

/// What the token itself reveals about the refusal.
fn wrong_token(reason: ReasonCode, options: &Options, now: UnixMillis) -> Option<String> {
    let claims = claims(options);
    let claim = |name: &str| claims.as_ref().map(|claims| claims[name].clone()).unwrap_or_default();
    let (expires, subject) = (claim("exp").as_u64().map(|s| UnixMillis(s.saturating_mul(1000))), claim("sub"));
    let subject = subject.as_str().unwrap_or_default();
    match reason {
        _ if options.password.as_deref().is_some_and(looks_like_api_token) => Some(
            "this is an API token, not a client's credential: use it with --endpoint or a context, and without --url"
                .into(),
        ),
        ReasonCode::CLIENT_ID_INVALID
            if claim("clientIdPrefix").is_null() && !subject.is_empty() && subject != options.client_id =>
        {
            Some(format!("this token is for client ID {subject:?}, not {:?}", options.client_id))
        }
        ReasonCode::NOT_AUTHORIZED => {
            expires.filter(|it| *it <= now).map(|it| format!("the token expired on {}", rfc3339(it)))
        }
        _ => None,
    }
}

fn claims(options: &Options) -> Option<Value> {
    Token::split(options.password.as_ref()?).ok()?.claims.json().ok()
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    use super::*;

    fn options(client: &str, claims: &str) -> Options {
        let mut options = Options::new("mqtt://h".parse().unwrap());
        options.client_id = client.to_owned();
        options.password = Some(format!("e30.{}.x", URL_SAFE_NO_PAD.encode(claims)));
        options
    }

    fn refused(reason: ReasonCode, options: &Options) -> String {
        explain(ClientError::Refused { reason, text: Some("not admitted".into()) }, options).to_string()
    }

    #[test]
    fn only_a_refused_publish_may_be_the_hooks_doing() {
        let failed = |what| ClientError::Failed { what, reason: ReasonCode::NOT_AUTHORIZED };
        let names_hook = |what| explain(failed(what), &options("", "")).to_string().contains("hook");
        assert_eq!(["publish", "subscribe"].map(names_hook), [true, false]);
    }

    #[test]
    fn a_refused_token_is_explained_by_what_is_in_it() {
        let other = refused(ReasonCode::CLIENT_ID_INVALID, &options("other", r#"{"sub":"dev-7"}"#));
        assert_eq!(other, r#"this token is for client ID "dev-7", not "other""#);
        let old = refused(ReasonCode::NOT_AUTHORIZED, &options("", r#"{"sub":"a","exp":1000000000}"#));
        assert_eq!(old, "the token expired on 2001-09-09T01:46:40.000000Z");
    }

    #[test]
    fn what_the_client_cannot_know_is_not_guessed() {
        for options in [options("", r#"{"sub":"a"}"#), Options { password: Some("secret".into()), ..options("", "") }] {
            for said in [ReasonCode::NOT_AUTHORIZED, ReasonCode::BAD_CREDENTIALS].map(|it| refused(it, &options)) {
                assert!(said.ends_with(LOOK_UP) && !said.contains("token"), "{said}");
            }
        }
    }

    #[test]
    fn a_token_that_allows_the_topic_is_not_blamed_for_a_drop() {
        let options = options("", r#"{"sub":"a","topicAcl":"mine/#"}"#);
        let failed = || ClientError::Failed { what: "publish", reason: ReasonCode::NOT_AUTHORIZED };
        let is_blamed = |topic| explain_publish(failed(), &options, topic).to_string().contains("does not allow");
        assert_eq!(["mine/x", "yours/x"].map(is_blamed), [false, true]);
    }

    #[test]
    fn who_was_taken_over_does_not_connect_again() {
        let ended = |reason| ClientError::Disconnected { reason, text: None, elsewhere: None };
        let taken = ended(ReasonCode::SESSION_TAKEN_OVER);
        assert!(!passes(&taken) && passes(&ended(ReasonCode::SERVER_SHUTTING_DOWN)) && passes(&ClientError::Closed));
        assert!(!passes(&ended(ReasonCode::NOT_AUTHORIZED)));
        let said = explain(taken, &options("", r#"{"sub":"a"}"#)).to_string();
        assert!(said.starts_with(r#"another client connected with client ID "a""#), "{said}");
    }
}
