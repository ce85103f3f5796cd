//! `/metrics`, `/healthz` and `/readyz`.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;

use super::Page;

/// What the monitoring port needs to know of the node.
pub trait Health: Send + Sync + 'static {
    /// Whether the node can serve clients; if not, why.
    fn ready(&self) -> Result<(), String>;
    /// The clients that a ready node cannot serve, if there are any.
    fn exception(&self) -> Option<String>;
    /// Writes the node's metrics to the page.
    fn metrics(&self, page: &mut Page);
}

/// The routes. `/healthz`: 200 if the process answers. `/readyz`: 200 if this node serves clients, otherwise 503 with
/// the reason. A node that serves only some client IDs answers 200 and says so: a shard without a leader concerns all
/// nodes, and a load balancer would otherwise turn every client away.
pub fn router(health: Arc<dyn Health>) -> Router {
    Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .with_state(health)
}

async fn ready(State(health): State<Arc<dyn Health>>) -> impl IntoResponse {
    match health.ready() {
        Ok(()) => (
            StatusCode::OK,
            health.exception().map_or_else(|| "ready\n".to_owned(), |but| format!("ready, but {but}\n")),
        ),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}\n")),
    }
}

async fn metrics(State(health): State<Arc<dyn Health>>) -> impl IntoResponse {
    let mut page = Page::default();
    health.metrics(&mut page);
    super::log::metrics(&mut page);
    super::panics::metrics(&mut page);
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], page.into_text())
}
