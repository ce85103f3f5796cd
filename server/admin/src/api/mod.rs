//! What all resources of the administration API share: authentication, rights, the audit log, pages, errors, and the
//! servers. The resources themselves are in [`crate::resources`], and each enters itself in a [`Catalog`].
//!
//! An action is a function from a [`Call`] and a request message to a reply. gRPC and REST call the same function. It
//! parses the request, and then trades the call for a [`Caller`], who can read, or for a [`Writer`], who can change the
//! metadata. Both need an [`Access`], and a writer needs an audit record.

pub(crate) mod audit;
mod authenticate;
pub(crate) mod bearer;
mod call;
mod caller;
mod catalog;
pub(crate) mod connections;
mod dry_run;
mod error;
pub mod filters;
pub mod grpc;
pub(crate) mod headers;
pub mod health;
pub(crate) mod idle;
pub mod migrate;
mod page;
pub(crate) mod parse;
mod ports;
mod refused;
pub(crate) mod rest;
mod rights;
pub(crate) mod search;
pub mod serve;
mod service;
mod sign_ins;
pub mod time;
mod uses;
pub mod view;
mod writer;

pub(crate) use authenticate::{KeyRule, invalid_key, lacks_scope};
pub use call::Call;
pub use caller::Caller;
pub(crate) use caller::{broker_by_id, broker_gone};
pub use catalog::Catalog;
pub use connections::Crowding;
pub use error::{ApiError, ApiErrorKind, ApiResult};
pub use grpc::{RETRY, routes as grpc_routes};
pub use health::shards_named;
pub use page::{Listed, Page};
pub use ports::{BackupAsked, BackupFailure, BackupPart, ClusterView, Everywhere, Readiness, RestoredData};
pub use rights::Access;
pub use serve::{Port, Protocol, serve, serve_monitoring, serve_visits};
pub(crate) use service::GuessTarget;
pub use service::{BrokerEndpoint, Service, Tools};
pub use time::{from_rfc3339, rfc3339};
pub use writer::Writer;
