//! The claims protocol as state machines without I/O (PURE). They take events, with the time, and return the actions
//! that their driver must carry out.
//!
//! The drivers in `claims` carry them out with Raft, the network and the workers of a node.

pub mod flush;
pub mod leader;
pub mod notices;
pub mod permits;
pub mod query;
pub mod registry;
mod sizes;
pub mod stream;
pub mod views;
