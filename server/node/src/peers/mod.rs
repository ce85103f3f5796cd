//! Tells the peers about this node, and watches the links to them: reachability and round trips.

pub mod card;
pub mod datagrams;
pub mod latency_warning;
pub mod links;
