//! The drivers that make several nodes one cluster: claims, feeds, forwarding, leases and placement.

pub mod backup;
pub mod claims;
mod commit_limits;
pub mod control;
pub mod feeds;
pub mod filter_table;
pub mod forward;
pub mod interest;
pub mod join;
pub mod leases;
pub mod message_stores;
pub mod migrate;
pub mod placement;
