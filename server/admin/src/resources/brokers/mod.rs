//! Brokers: tenants with their own host name, limits, keys and clients.

pub mod actions;
pub mod api;
