//! Accounts, which own namespaces.

pub(crate) mod actions;
pub(crate) mod api;
