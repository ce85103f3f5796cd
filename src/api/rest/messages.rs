//! Publish, subscribe, and ask for an answer, each with one HTTP request. Each path has a long form, below
//! the broker's path in the administration API, and a short one for devices. There, the credential or the host name
//! says which broker is meant.

mod ask;
mod body;
mod document;
mod fields;
mod note;
mod publish;
mod subscribe;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use axum::body::Body;
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_MAX_AGE,
    HOST,
};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
pub use document::describe;
use percent_encoding::percent_decode_str;
use rookery_broker::budgets::Payer;
use rookery_broker::core::Admitted;
use rookery_broker::mqtt::codec::ReasonCode;

use super::codes::{
    CREDENTIAL, Code, Failure, INVALID, MAYBE_PUBLISHED, NO_MESSAGE, NO_METHOD, NO_TOKEN, TOO_FAST, TOO_LARGE, TOPIC,
    UNAVAILABLE,
};
use super::given::Given;
use super::{BASE, envelope, text};
use crate::api::action::{BrokerRef, account};
use crate::api::bearer::{ADDRESS, address, bearer};
use crate::api::connections::Connection;
use crate::api::service::{Barred, Call, Service, Shown};
use crate::auth::Denied;
use crate::local::Refused;

/// What a request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deed {
    /// Publishes messages.
    Publish,
    /// Gets messages.
    Subscribe,
    /// Publishes a message and gets the answer to it.
    Ask,
}

/// The last part of a path before the topic.
const DEEDS: [(&str, Deed); 3] = [("publish", Deed::Publish), ("subscribe", Deed::Subscribe), ("request", Deed::Ask)];

/// A path of this module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Way<'a> {
    deed: Deed,
    /// The topic or filter, as the URL has it.
    topic: &'a str,
    /// The account, the namespace and the broker, if the path names them.
    broker: Option<[&'a str; 3]>,
}

/// The meaning of `path`, if it is one of this module.
pub fn find(path: &str) -> Option<Way<'_>> {
    let Some(inside) = path.strip_prefix(BASE) else { return way(path.strip_prefix('/')?, None) };
    let mut rest = inside.trim_start_matches('/').splitn(8, '/');
    let mut next = || rest.next().unwrap_or_default();
    let (fixed, named) = ([next(), next()], [next(), next(), next(), next(), next()]);
    let [account, pubsub, namespaces, namespace, brokers] = [fixed[1], named[0], named[1], named[2], named[3]];
    let broker = named[4];
    let fits = (fixed[0], pubsub, namespaces, brokers) == ("accounts", "pubsub", "namespaces", "brokers");
    if fits { way(rest.next()?, Some([account, namespace, broker])) } else { None }
}

fn way<'a>(rest: &'a str, broker: Option<[&'a str; 3]>) -> Option<Way<'a>> {
    let (name, topic) = rest.split_once('/').unwrap_or((rest, ""));
    let (_, deed) = DEEDS.into_iter().find(|(known, _)| *known == name)?;
    Some(Way { deed, topic, broker })
}

/// The answer to a request. Scripts of any web page may read it: a browser sends no credential by itself.
pub async fn respond(service: &Service, way: &Way<'_>, parts: &Parts, body: Body) -> Response {
    let mut response = match parts.method {
        Method::OPTIONS => preflight(),
        _ => answer(service, way, parts, body).await.unwrap_or_else(|failure| match way.deed {
            Deed::Subscribe => subscribe::refusal(parts, &failure),
            Deed::Publish | Deed::Ask => envelope::failure(&failure),
        }),
    };
    response.headers_mut().insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    response
}

/// Tells a browser that it may send the request itself.
fn preflight() -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let allowed = [
        (ACCESS_CONTROL_ALLOW_METHODS, "GET, POST"),
        (ACCESS_CONTROL_ALLOW_HEADERS, "authorization, content-type, last-event-id, cache-control"),
        (ACCESS_CONTROL_MAX_AGE, "86400"),
    ];
    response.headers_mut().extend(allowed.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

/// A request whose sender may publish or subscribe.
struct Visit<'a> {
    service: &'a Service,
    by: Admitted,
    /// The topic or filter of the path; maybe empty.
    topic: String,
    given: Given,
    parts: &'a Parts,
    from: SocketAddr,
}

async fn answer(service: &Service, way: &Way<'_>, parts: &Parts, body: Body) -> Result<Response, Failure> {
    let (method, fields) = match way.deed {
        Deed::Publish => (Method::POST, fields::PUBLISH),
        Deed::Subscribe => (Method::GET, fields::SUBSCRIBE),
        Deed::Ask => (Method::POST, fields::ASK),
    };
    if parts.method != method {
        let message = format!("the method must be {method}, not {}", parts.method);
        return Err(Failure { allow: Some(format!("{method}, OPTIONS")), ..Failure::new(NO_METHOD, message) });
    }
    let given = Given::read(fields, Vec::new(), parts.uri.query().unwrap_or_default(), b"")?;
    let topic = percent_decode_str(way.topic).decode_utf8();
    let topic = topic.map_err(|_| Failure::new(INVALID, "the topic in the URL is not UTF-8"))?.into_owned();
    let by = admit(service, way, parts, &given).await?;
    if let Some(connection) = parts.extensions.get::<Arc<Connection>>() {
        connection.admit(Some(Payer::Broker(by.broker)))?;
    }
    let address = text(&parts.headers, ADDRESS).and_then(address).unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let visit = Visit { service, by, topic, given, parts, from: SocketAddr::new(address, 0) };
    match way.deed {
        Deed::Publish => publish::publish(visit, body).await,
        Deed::Subscribe => subscribe::subscribe(visit).await,
        Deed::Ask => ask::ask(visit, body).await,
    }
}

/// Checks what the request shows.
async fn admit(service: &Service, way: &Way<'_>, parts: &Parts, given: &Given) -> Result<Admitted, Failure> {
    let header = text(&parts.headers, "authorization").unwrap_or_default();
    let basic = basic(header);
    let (client, secret) = match &basic {
        Some((client, secret)) => (client.as_str(), secret.as_str()),
        None => ("", bearer(header).unwrap_or_else(|| given.text("access_token"))),
    };
    if secret.is_empty() {
        let message =
            "no credential: send an API token, or the token or password of a client, as `authorization: Bearer ...`";
        return Err(Failure::new(NO_TOKEN, message));
    }
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (of_account, broker) = match way.broker {
        Some([id, namespace, broker]) => {
            (account(&decoded(id))?, Some(BrokerRef::parse(&decoded(namespace), &decoded(broker))?))
        }
        None => (None, None),
    };
    let call = Call {
        token: Some(secret),
        account: of_account,
        address: text(&parts.headers, ADDRESS).and_then(address),
        ..Call::default()
    };
    let host = parts.uri.host().or_else(|| text(&parts.headers, HOST.as_str())).unwrap_or_default();
    let admitted = service.admit(call, Shown { secret, client, broker: broker.as_ref(), host }).await;
    admitted.map_err(|barred| match barred {
        Barred::Api(error) => error.into(),
        Barred::Client(Denied::NoAnswer(why)) => Failure::new(UNAVAILABLE, why),
        // The reason is only for the log, as for clients that connect.
        Barred::Client(denied) => {
            tracing::debug!(%denied, "a client's credential was refused over HTTP");
            Failure::new(CREDENTIAL, "the credential is not valid, or belongs to another broker or client ID")
        }
    })
}

/// The client ID and the credential in `Basic ...`. Client IDs may have colons, as hardware addresses do. Credentials
/// have none.
fn basic(header: &str) -> Option<(String, String)> {
    let (scheme, encoded) = header.trim().split_once(' ')?;
    let both = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let both = String::from_utf8(both).ok()?;
    let (client, secret) = both.rsplit_once(':')?;
    Some((client.to_owned(), secret.to_owned()))
}

impl From<Refused> for Failure {
    fn from(refused: Refused) -> Self {
        Failure::new(code(refused.reason), refused.what)
    }
}

fn code(reason: ReasonCode) -> Code {
    match reason {
        ReasonCode::BAD_CREDENTIALS => CREDENTIAL,
        ReasonCode::NOT_AUTHORIZED => TOPIC,
        ReasonCode::PACKET_TOO_LARGE => TOO_LARGE,
        ReasonCode::QUOTA_EXCEEDED | ReasonCode::MESSAGE_RATE_TOO_HIGH | ReasonCode::CONNECTION_RATE_EXCEEDED => {
            TOO_FAST
        }
        ReasonCode::SERVER_BUSY
        | ReasonCode::SERVER_UNAVAILABLE
        | ReasonCode::SERVER_SHUTTING_DOWN
        | ReasonCode::USE_ANOTHER_SERVER => UNAVAILABLE,
        ReasonCode::UNSPECIFIED_ERROR | ReasonCode::IMPLEMENTATION_SPECIFIC => MAYBE_PUBLISHED,
        _ => NO_MESSAGE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_with_and_without_a_broker() {
        let long = "/client/v4/accounts/a/pubsub/namespaces/n/brokers/b";
        let of = |path: &'static str| find(path).map(|way| (way.deed, way.topic, way.broker.is_some()));
        assert_eq!(of("/publish/a/b%2Fc"), Some((Deed::Publish, "a/b%2Fc", false)));
        assert_eq!(of("/publish//a/"), Some((Deed::Publish, "/a/", false)));
        assert_eq!(of("/subscribe"), Some((Deed::Subscribe, "", false)));
        assert_eq!(of("/published/a"), None);
        assert_eq!(of("/client/v4/publish/a"), None);
        let way = format!("{long}/request/a/b");
        assert_eq!(find(&way), Some(Way { deed: Deed::Ask, topic: "a/b", broker: Some(["a", "n", "b"]) }));
        assert_eq!((find(long), find(&format!("{long}/clients/publish"))), (None, None));
    }

    #[test]
    fn a_name_and_a_password() {
        let of = |header: &str| basic(header).map(|(client, secret)| format!("{client}|{secret}"));
        assert_eq!(of("Basic dGlsbDpwdw==").as_deref(), Some("till|pw"));
        assert_eq!(of("Basic MGE6MWI6cHc=").as_deref(), Some("0a:1b|pw"));
        assert_eq!((of("Bearer dGlsbDpwdw=="), of("basic x")), (None, None));
    }
}
