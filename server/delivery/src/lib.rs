//! Sends messages out of the cluster: on-publish hooks, push subscriptions, bridges and ingests.

pub mod context;
pub mod dead_letter;
pub mod hooks;
pub mod ingest;
pub mod links;
pub mod push;

pub use self::context::Context;
