//! Links, which carry messages between two brokers. docs/internals/links.md says how, and why so.
//!
//! A link is a client with a persistent session at both brokers, and stores nothing itself. [`splice`] passes each packet
//! of one session on to the other, [`topics`] says which messages go where, and [`lag`] estimates their age. These three
//! are pure. [`runner`] keeps a link going, [`dial`] connects, and [`carry`] serves a pair of connections.

mod carry;
mod dial;
pub mod feature;
mod lag;
mod runner;
mod splice;
mod topics;
