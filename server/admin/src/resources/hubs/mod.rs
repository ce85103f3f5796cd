//! Hubs for clients of Azure Web PubSub.

pub mod actions;
pub mod api;
