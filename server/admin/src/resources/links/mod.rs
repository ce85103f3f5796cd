//! Bridges to other brokers.

pub mod actions;
pub mod api;
