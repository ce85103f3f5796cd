//! The REST protocol of the API, which the clients of Cloudflare Pub/Sub speak, and the router of its port. A [`Route`]
//! turns a request into the message of an action, and the action's reply into an envelope. An [`Endpoint`] answers by
//! itself.

pub mod body;
pub mod codes;
pub mod cors;
pub mod envelope;
pub mod fields;
pub mod given;
pub mod openapi;
mod route;
mod router;
mod turns;

pub(crate) use route::routes;
pub use route::{ACCOUNT_PATH, BROKER_PATH, NAMESPACE_PATH, ROOT, Route};
pub use router::{Admission, Endpoint, Routed, client_router, no_path, router};
pub use turns::Lane;
pub(super) use turns::Turns;

/// What the paths of all routes begin with.
pub const BASE: &str = "/client/v4";
