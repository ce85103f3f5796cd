//! Connections into and out of a node: listeners, authentication, and MQTT and HTTP clients.

pub mod admission;
pub mod auth;
pub mod client;
pub mod listeners;
pub mod local;
pub mod logins;
pub mod outbound;
pub mod pauses;
pub mod read_buffer;
pub mod refusals;
pub mod revocation_lists;
pub mod sso;
pub mod throttle;
