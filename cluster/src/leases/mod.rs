//! Node leases (R1 to R4). [`Holder`] is a node's own lease, and [`LeaseTable`] is the metadata leader's table of all
//! leases. Both are PURE. [`driver`] gives them a clock, the network and group 0.
//!
//! A node stops serving before its claims become free:
//! - The holder counts [`limits::LEASE`] from before it sends a request, less a margin.
//! - The leader counts it from the arrival of the request, plus a margin.
//! - A new leader starts to count when it has applied everything that earlier leaders committed.
//!
//! [`limits::LEASE`]: rookery_base::limits::LEASE

pub mod driver;
mod holder;
mod quarantine;
mod table;

pub use holder::{Ask, Holder};
pub use table::{Duty, LeaseTable, Renewal, Request, Verdict};
