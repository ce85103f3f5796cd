//! Backups of one broker, and its restore into the running cluster.

pub(crate) mod actions;
pub(crate) mod api;
