//! A node among the other nodes: what it tells them about itself, and whether and how quickly it reaches them.

pub mod card;
pub mod datagrams;
pub mod latency_warning;
pub mod links;
