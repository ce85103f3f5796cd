//! Finds the endpoint of a request by its path.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodRouter, any};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use rookery_base::ids::BrokerId;
use rookery_base::panics::catch_in;
use rookery_edge::listeners::upgrade::HTTP_PATHS;
use rookery_metadata::AdminProtocol;

use super::body::MAX_BODY_BYTES;
use super::codes::{Failure, NO_PATH};
use super::cors::readable;
use super::{BASE, Lane, Route, envelope, openapi, route};
use crate::api::bearer::{ADDRESS, address, bearer};
use crate::api::{ApiError, ApiResult, Call, Service};

/// A path of the REST port, with all its methods.
#[derive(Clone)]
pub struct Endpoint {
    /// `{name}` stands for one part of a path, and `{*name}` for the rest. Both may be empty.
    path: Arc<str>,
    answer: Arc<dyn Fn(Routed, Body) -> BoxFuture<'static, Response> + Send + Sync>,
    refuse: fn(ApiError) -> Response,
    has_own_budget: bool,
}

/// A request that has found its endpoint.
pub struct Routed {
    pub service: Service,
    pub parts: Parts,
    path: Arc<str>,
}

/// Takes the memory for a request whose body has so many bytes. The server puts this among a request's extensions.
#[derive(Clone)]
pub struct Admission(pub Arc<dyn Fn(usize) -> ApiResult<()> + Send + Sync>);

/// The URL of a request before its slashes were corrected.
#[derive(Clone)]
pub(super) struct SentUri(pub Uri);

/// Routes everything in the catalog of `service`.
pub fn router(service: &Service) -> Router {
    let mut by_path = BTreeMap::<_, Vec<Route>>::new();
    for route in &service.0.catalog.routes {
        by_path.entry(format!("{BASE}{}", route.path)).or_default().push(route.clone());
    }
    let actions = by_path.into_iter().map(|(path, routes)| {
        let routes: Arc<[Route]> = routes.into();
        Endpoint::new(&path, move |request, body| route::respond(routes.clone(), request, body).map(readable))
            .refusing(|error| readable(envelope::refusal(error)))
    });
    let document = Endpoint::new(&format!("{BASE}/openapi.json"), |request, body| async move {
        match request.parts.method {
            Method::GET | Method::HEAD => envelope::plain(&openapi::document(&request.service.0.catalog)),
            _ => no_path(request, body).await,
        }
    });
    let endpoints = actions.chain([document]).chain(service.0.catalog.endpoints.iter().cloned());
    let router = route_all(service, endpoints, Endpoint::new("", no_path));
    // A base URL that ends with a slash makes clients send two.
    let plain = TowerToHyperService::new(router.clone());
    router.route(&format!("{BASE}//{{*rest}}"), any(move |request| plain.call(with_one_slash(request))))
}

/// Routes what WebSocket listeners serve with `listeners.serve_http`.
pub fn client_router(service: &Service) -> Router {
    let elsewhere =
        Endpoint::new("", |_, _| async { (StatusCode::NOT_FOUND, "there is no such path\n").into_response() });
    route_all(service, service.0.catalog.endpoints.iter().filter(|it| it.is_for_clients()).cloned(), elsewhere)
}

fn route_all(service: &Service, endpoints: impl Iterator<Item = Endpoint>, fallback: Endpoint) -> Router {
    let mut router = Router::new().fallback_service(fallback.handler(service));
    for endpoint in endpoints {
        let (path, handler) = (endpoint.path.clone(), endpoint.handler(service));
        // The router matches an empty part anywhere but at the end.
        if let Some(last) = path.rfind('{').filter(|_| path.ends_with('}')) {
            router = router.route(&path[..last], handler.clone());
        }
        router = router.route(&path, handler);
    }
    router
}

fn with_one_slash(mut request: Request) -> Request {
    let sent = request.uri().clone();
    let rest = sent.path_and_query().and_then(|target| target.as_str().strip_prefix(BASE)).unwrap_or_default();
    let mut corrected = sent.clone().into_parts();
    corrected.path_and_query = format!("{BASE}/{}", rest.trim_start_matches('/')).parse().ok();
    *request.uri_mut() = Uri::from_parts(corrected).unwrap_or_default();
    request.extensions_mut().insert(SentUri(sent));
    request
}

/// The answer to a request for a path that does not exist.
pub async fn no_path(request: Routed, _: Body) -> Response {
    let path = request.parts.uri.path();
    let message = match path.strip_prefix(BASE).filter(|rest| rest.starts_with('/')) {
        Some(rest) => format!("there is no path {BASE}/{}", rest.trim_start_matches('/')),
        None => format!("there is no path {path}: all paths begin with {BASE}/"),
    };
    envelope::failure(&Failure::new(NO_PATH, message))
}

impl Endpoint {
    /// An endpoint with small bodies, whose errors are envelopes.
    pub fn new<F>(path: &str, answer: impl Fn(Routed, Body) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Response> + Send + 'static,
    {
        let answer = Arc::new(move |request, body| answer(request, body).boxed());
        Self { path: path.into(), answer, refuse: envelope::refusal, has_own_budget: false }
    }

    /// Its body is read only after the credential is checked, and within a budget of its own.
    pub fn with_own_budget(self) -> Self {
        Self { has_own_budget: true, ..self }
    }

    /// How it answers if the node has no room for a request, in the same form as its other errors.
    pub fn refusing(self, refuse: fn(ApiError) -> Response) -> Self {
        Self { refuse, ..self }
    }

    fn is_for_clients(&self) -> bool {
        HTTP_PATHS.iter().any(|path| self.path.starts_with(path))
    }

    fn handler(self, service: &Service) -> MethodRouter {
        let service = service.clone();
        any(move |request: Request| async move {
            let (mut parts, body) = request.into_parts();
            let announced = body.size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
            let bytes = if self.has_own_budget { 0 } else { announced.unwrap_or(usize::MAX).min(MAX_BODY_BYTES) };
            let answered = catch_in(async {
                parts.extensions.remove::<Admission>().map_or(Ok(()), |admission| admission.0(bytes))?;
                Ok((self.answer)(Routed { service, parts, path: self.path }, body).await)
            });
            answered.await.unwrap_or_else(|| Err(ApiError::broke_off())).unwrap_or_else(self.refuse)
        })
    }
}

impl Routed {
    /// Waits behind the earlier requests in the same lane. Every endpoint for clients calls this before it does their work.
    pub async fn wait_for_turn(&self, lane: impl FnOnce() -> Lane) {
        self.service.0.turns.wait(lane).await;
    }

    /// Awaits `wait`. Meanwhile the status counts this request among the waiting ones of `broker`.
    pub async fn count_wait<T>(&self, broker: BrokerId, wait: impl Future<Output = T>) -> T {
        self.service.0.turns.count_wait(broker, wait).await
    }

    /// The parts of the path that have names, as the URL has them.
    pub fn named_parts(&self) -> impl Iterator<Item = (&str, &str)> {
        let texts = self.parts.uri.path().splitn(self.path.split('/').count(), '/');
        let named = self.path.split('/').zip(texts).filter(|(name, _)| name.starts_with('{'));
        named.map(|(name, text)| (name.trim_matches(['{', '*', '}']), text))
    }

    /// One of them.
    pub fn part(&self, name: &str) -> Option<&str> {
        self.named_parts().find(|(of, _)| *of == name).map(|(_, text)| text)
    }

    pub fn query(&self) -> &str {
        self.parts.uri.query().unwrap_or_default()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.parts.headers.get(name)?.to_str().ok()
    }

    /// The token in the header `authorization`.
    pub fn bearer(&self) -> Option<&str> {
        self.header("authorization").and_then(bearer)
    }

    /// Where the request comes from.
    pub fn address(&self) -> Option<IpAddr> {
        self.header(ADDRESS).and_then(address)
    }

    /// A call with this API token or key.
    pub fn call(&self, token: &str) -> Call {
        Call::new(&self.service, AdminProtocol::Rest, Some(token), self.address())
    }
}
