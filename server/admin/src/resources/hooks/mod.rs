//! On-publish hooks of brokers.

pub mod actions;
pub mod api;
