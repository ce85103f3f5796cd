//! What a broker offers besides MQTT.

mod backlogs;
mod destinations;
mod events;
mod hooks;
mod http;
mod hubs;
pub mod ingest;
mod links;
mod moves;
mod push;
mod queues;
mod sinks;
