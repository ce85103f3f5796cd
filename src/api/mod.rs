//! The administration API. Each protocol (gRPC and REST) turns a request into an [`Action`] and calls
//! [`Service::run`]. That function authenticates the caller, checks what the token allows, and then uses the metadata
//! and `auth`. It returns a [`Reply`] or an [`ApiError`], which the protocol converts.
//!
//! A new action is a variant of [`Action`], which the service carries out, and has an entrance in each protocol: a call in
//! `admin.proto` with its method in `grpc`, and a row in the table of `rest/routes.rs`. Ingests have `ingest.proto`, and
//! paths of their own in `rest/ingest.rs`.

mod action;
mod awake;
mod bearer;
mod client_auth;
mod connections;
mod error;
mod filters;
mod grpc;
mod guesses;
mod hooks;
mod keys;
mod limits;
mod logins;
mod page;
mod refused;
mod reply;
mod rest;
mod rights;
mod serve;
mod service;
mod time;
mod uses;

#[cfg(test)]
mod tests;

pub use action::{AccountAction, Action, BackupAsked, BrokerRef, StoredPage, Target};
pub use client_auth::{AuthChange, NewAuthority, Wanted};
pub use connections::Crowding;
pub use error::{ApiError, ApiErrorKind};
pub use grpc::{RETRY, routes};
pub use hooks::HookChange;
pub use keys::{KeyView, Rotation};
pub use limits::preset_limits;
pub use page::{Listed, Page};
pub use reply::{
    AccountView, AuditPage, AuditView, BackupPart, BrokerView, GroupView, LeaseView, MemberView, NamespaceView, Reply,
    RevocationView, StatusView, StoredList, StoredView, TokenView,
};
pub use serve::{Port, Protocol, serve, serve_monitoring};
pub use service::{
    BrokerEndpoint, ClusterView, Everywhere, IngestPort, Readiness, Service, Tools, administered_until, shards_named,
};
pub use time::rfc3339;
