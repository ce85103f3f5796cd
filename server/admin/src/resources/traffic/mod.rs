//! What flows through the brokers: counters, and samples by topic and by client.

pub(crate) mod actions;
pub(crate) mod api;
pub mod history;
