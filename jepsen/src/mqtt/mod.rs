//! The suite's MQTT client. It uses mqttbytes, so that it shares no mistake with the broker's codec. It repeats nothing
//! on its own except what the standard demands of a resumed session, and records each step.

mod client;
mod link;
mod session;
pub mod wire;

pub use client::{Client, Handling, Incoming, Options};
pub use link::Stream;
pub use session::{HOOK_MARK, parse_payload};
