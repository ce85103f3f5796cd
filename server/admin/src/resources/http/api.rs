//! Publish, subscribe, and ask for an answer, each with one HTTP request. Each path has a long form, below
//! the broker's path in the administration API, and a short one for devices. There, the credential or the host name
//! says which broker is meant.

mod admit;
mod ask;
mod document;
mod fields;
pub(crate) mod note;
mod publish;
mod subscribe;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use axum::body::Body;
use axum::http::Method;
use axum::response::Response;
use percent_encoding::percent_decode_str;
use rookery_broker::budgets::Payer;
use rookery_broker::core::Admitted;
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_edge::local::{Local, Refused};

use crate::api::Catalog;
use crate::api::connections::Connection;
use crate::api::rest::codes::{
    CREDENTIAL, Code, Failure, INVALID, MAYBE_PUBLISHED, NO_MESSAGE, NO_METHOD, TOO_FAST, TOO_LARGE, TOPIC, UNAVAILABLE,
};
use crate::api::rest::cors::{preflight, readable};
use crate::api::rest::given::Given;
use crate::api::rest::{BASE, BROKER_PATH, Endpoint, Lane, Routed, envelope};

/// What a request does.
#[derive(Clone, Copy)]
enum Operation {
    Publish,
    Subscribe,
    /// Publishes a message and gets the answer to it.
    Ask,
}

pub fn register(catalog: &mut Catalog) {
    let all = [("publish", Operation::Publish), ("subscribe", Operation::Subscribe), ("request", Operation::Ask)];
    for (name, operation) in all {
        for base in [String::new(), format!("{BASE}{BROKER_PATH}")] {
            for path in [format!("{base}/{name}"), format!("{base}/{name}/{{*topic}}")] {
                let endpoint = Endpoint::new(&path, move |request, body| respond(operation, request, body));
                catalog.endpoints.push(endpoint.with_own_budget().refusing(|error| readable(envelope::refusal(error))));
            }
        }
    }
    document::describe(&mut catalog.documented);
}

async fn respond(operation: Operation, request: Routed, body: Body) -> Response {
    readable(match request.parts.method {
        Method::OPTIONS => {
            request.wait_for_turn(|| Lane::Unauthenticated).await;
            preflight("GET, POST")
        }
        _ => answer(operation, &request, body).await.unwrap_or_else(|failure| match operation {
            Operation::Subscribe => subscribe::refusal(&request, &failure),
            Operation::Publish | Operation::Ask => envelope::failure(&failure),
        }),
    })
}

/// A request whose sender may publish or subscribe.
struct AdmittedRequest<'a> {
    request: &'a Routed,
    messages: &'a Local,
    by: Admitted,
    /// The topic or filter of the path; maybe empty.
    topic: String,
    given: Given,
    from: SocketAddr,
}

async fn answer(operation: Operation, request: &Routed, body: Body) -> Result<Response, Failure> {
    let admitted = match check(operation, request).await {
        Ok(admitted) => admitted,
        Err(failure) => {
            request.wait_for_turn(|| Lane::Unauthenticated).await;
            return Err(failure);
        }
    };
    // This refusal does not wait, because the port is short of connections.
    if let Some(connection) = request.parts.extensions.get::<Arc<Connection>>() {
        connection.admit(Some(Payer::Broker(admitted.by.broker)))?;
    }
    request.wait_for_turn(|| Lane::Requests(admitted.by.broker)).await;
    match operation {
        Operation::Publish => publish::publish(admitted, body).await,
        Operation::Subscribe => subscribe::subscribe(admitted).await,
        Operation::Ask => ask::ask(admitted, body).await,
    }
}

/// Checks the method, the URL and the credential.
async fn check(operation: Operation, request: &Routed) -> Result<AdmittedRequest<'_>, Failure> {
    let (method, fields) = match operation {
        Operation::Publish => (Method::POST, fields::PUBLISH),
        Operation::Subscribe => (Method::GET, fields::SUBSCRIBE),
        Operation::Ask => (Method::POST, fields::ASK),
    };
    if request.parts.method != method {
        let message = format!("the method must be {method}, not {}", request.parts.method);
        return Err(Failure { allow: Some(format!("{method}, OPTIONS")), ..Failure::new(NO_METHOD, message) });
    }
    let given = Given::read(fields, [], request.query(), b"")?;
    let topic = percent_decode_str(request.part("topic").unwrap_or_default()).decode_utf8();
    let topic = topic.map_err(|_| Failure::new(INVALID, "the topic in the URL is not UTF-8"))?.into_owned();
    let from = SocketAddr::new(request.address().unwrap_or(Ipv4Addr::UNSPECIFIED.into()), 0);
    let by = admit::admit(request, &given, from).await?;
    Ok(AdmittedRequest { request, messages: &request.service.tools().messages, by, topic, given, from })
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
