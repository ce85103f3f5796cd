//! Links, which carry messages between two brokers. docs/internals/links.md says how, and why so.
//!
//! A link is a client with a persistent session at both brokers, and stores nothing itself. These modules are pure:
//!
//! - [`splice`] passes each packet of one session on to the other.
//! - [`topics`] says which messages go where, and [`subscriptions`] asks the brokers for them.
//! - [`repeats`] finds the messages that a server sends back or sends twice, and [`cover`] keeps it from sending them twice.
//! - [`trial`] finds the message at which a server closes the connection.
//! - [`retained`] decides when retained messages are copied, and [`conflicts`] finds the topics that both brokers have written.
//! - [`own_values`] protects newer retained messages from a copy, and [`lookups`] finds those that a server lacks.
//! - [`restarts`] finds out whether the server may have lost them in a restart.
//! - [`addresses`] chooses among the URLs of a server.
//! - [`lag`] estimates the age of the backlog.
//!
//! [`runner`] keeps a link going, [`dial`] connects in a [`dialect`] that the server knows, [`carry`] serves a pair of
//! connections, and [`dead_letters`] keeps the rejected messages.

mod addresses;
mod carry;
mod conflicts;
mod cover;
mod dead_letters;
mod dial;
mod dialect;
pub mod feature;
mod lag;
mod lookups;
mod own_values;
mod repeats;
mod restarts;
mod retained;
mod runner;
mod splice;
mod subscriptions;
mod topics;
mod trial;
