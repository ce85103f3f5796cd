//! The protocols of Azure Web PubSub: tokens and roles, the subprotocols, CloudEvents, and the REST API with its
//! filters. PURE. It knows neither MQTT nor the cluster. docs/guides/hubs.md describes what users see.

pub mod data;
pub mod events;
pub mod filter;
pub mod frames;
pub mod ids;
pub mod json;
pub mod names;
pub mod profile;
pub mod protobuf;
pub mod reliable;
pub mod rest;
pub mod roles;
pub mod streams;
pub mod token;
pub mod url;

#[cfg(test)]
mod tests;
