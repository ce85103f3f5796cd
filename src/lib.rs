//! The command line of Rookery, a clustered MQTT service.
//!
//! [`cli`] has the commands. Most of them, including the import from mosquitto, are only clients of the administration API.
//! [`dev`] runs a cluster on one machine, and can delay or cut the traffic between its regions.

pub mod cli;
pub mod dev;
