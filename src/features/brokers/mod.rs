//! Brokers: tenants with their own host name, limits, keys and clients.

pub(crate) mod actions;
pub(crate) mod api;
pub(crate) mod cli;
