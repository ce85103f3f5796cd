//! Namespaces: groups of brokers.

pub(crate) mod actions;
pub(crate) mod api;
