//! Rookery: a clustered MQTT pub/sub service.

mod admission;
pub mod api;
pub mod auth;
pub mod bench;
pub mod cli;
pub mod client;
mod client_tls;
pub mod config;
pub mod dev;
pub mod features;
mod homes;
mod housekeeping;
pub mod lifecycle;
pub mod listeners;
pub mod local;
mod metrics;
pub mod node;
pub mod outbound;
mod peers;
mod plain;
mod read_buffer;
pub mod refusals;
mod replicas;
pub mod telemetry;
mod text;
mod units;
