//! Rookery: a clustered MQTT pub/sub service.

pub mod api;
pub mod auth;
pub mod bench;
pub mod cli;
pub mod client;
pub mod config;
pub mod dev;
pub mod hooks;
pub mod hubs;
pub mod listeners;
pub mod logins;
pub mod messages;
pub mod node;
pub mod outbound;
mod plain;
pub mod push;
mod read_buffer;
pub mod telemetry;
mod text;
