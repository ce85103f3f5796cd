//! Links to the console in gRPC and REST, and the paths below `/console/`.

mod files;
mod nodes;

use axum::body::Body;
use axum::http::Method;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::response::{IntoResponse as _, Redirect, Response};
use rookery_proto::admin;
use serde_json::json;

use self::nodes::Directory;
use super::actions::{MAX_LINK_S, create_link, redeem};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::cors::readable;
use crate::api::rest::fields::{Kind, body};
use crate::api::rest::{Endpoint, ROOT, Routed, envelope, no_path, routes};
use crate::api::view::{Time, view};

view!(admin::ConsoleLink, |it| {
    /// Secret until it expires.
    url,
    expires_on: Time,
});

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::console_server::{Console, ConsoleServer} {
        create_link(CreateConsoleLinkRequest) -> ConsoleLink;
    });
    routes! { catalog, admin:
        /// Makes a link that signs in to the console with the rights of this request.
        POST ROOT "/console_links", createConsoleLink: create_link(CreateConsoleLinkRequest {
            expiration: body("expiration", Kind::Number { min: 1, max: MAX_LINK_S },
                "How long it works, seconds; 300 if it is not given."),
            person: body("person", Kind::Text,
                "Who will use it. They get a session with this name instead of your API token. Needs the role `admin`."),
        });
    }
    catalog.endpoints.extend(["/", "/console", "/console/{*file}"].map(|path| Endpoint::new(path, respond)));
}

async fn respond(request: Routed, body: Body) -> Response {
    match request.service.tools().endpoint.console.as_ref().and_then(|_| answer(&request)) {
        Some(response) => response,
        None => no_path(request, body).await,
    }
}

fn answer(request: &Routed) -> Option<Response> {
    let is_browser = request.header("accept").is_some_and(|types| types.contains("text/html"));
    match (&request.parts.method, request.part("file")) {
        (&Method::POST, Some("login")) => {
            let token = redeem(request.service.tools(), request.bearer().unwrap_or_default());
            Some(token.map_or_else(envelope::refusal, |token| envelope::result(json!({"token": token}))))
        }
        (&Method::GET, Some("nodes")) => Some(readable(envelope::result(json!(Directory::of(&request.service))))),
        (&Method::GET | &Method::HEAD, Some(name)) => file(request, name),
        // Relative, because a proxy may have removed a prefix from the path.
        (&Method::GET, None) if is_browser => Some(Redirect::temporary("console/").into_response()),
        _ => None,
    }
}

fn file(request: &Routed, name: &str) -> Option<Response> {
    let (kind, text) = files::find(name)?;
    let host = request.parts.uri.authority().cloned().or_else(|| request.header("host")?.parse().ok());
    let policy = Directory::of(&request.service).policy(host.as_ref().map_or("", |it| it.host()));
    let headers = [
        (CONTENT_TYPE, kind),
        (CONTENT_SECURITY_POLICY, &policy),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        (CACHE_CONTROL, "no-cache"),
    ];
    Some((headers, text).into_response())
}
