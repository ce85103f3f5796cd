//! Retained messages (P9, R15). Each topic of a broker has one; the last write wins, by a hybrid clock. PURE, except
//! for `store`, the driver that keeps the table on disk.
//!
//! Every node has every record. A record is a message or a *tombstone*, which marks a deletion. Of two records of a
//! topic, the one with the later stamp wins, on every node and in any order of arrival. So tables that have seen the
//! same writes are equal.
//!
//! Records arrive in two ways. The publisher's node sends each one to all live nodes on its forwarding streams. And
//! each node compares its table with every live peer, at its start and regularly. It asks for the digests of
//! each broker. Where they differ, it narrows the difference down by the sums of ever smaller [`Range`]s of topics
//! ([`Comparison`]).
//!
//! Digests cover messages and no tombstones, so that removing a tombstone changes no digest. A tombstone may be removed
//! once no other member has a message that it deletes. Equal digests prove that, and so do the records where digests
//! differ ([`Table::effect_of`], [`CatchUp::confirmed`], [`Table::forget_tombstones`]).

mod catch_up;
mod comparison;
mod digest;
mod publisher;
mod ranges;
mod record;
mod replication;
mod scan;
mod slot;
pub mod store;
mod table;
#[cfg(test)]
mod tests;
mod timekeeping;
mod tree;

pub use catch_up::CatchUp;
pub use comparison::{Ask, Comparison, Copied, CopyEffect, Next};
pub use digest::{BUCKETS, Digests};
pub use publisher::Publisher;
pub use ranges::{Difference, Part, Range, Search};
pub use record::{Record, Stamp, Time};
pub use replication::{Members, Replication};
pub use table::{AnonymousLimit, Bounds, Cursor, Found, Page, Pages, RetainedFull, Source, Table, Totals};
pub use timekeeping::{CLOCK_NOISE, Estimate, Lag};
