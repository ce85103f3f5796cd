//! The messages in the queues of shards ([why](../../../../docs/internals/message-store.md)).
//!
//! Raft's state says which messages a queue has. Each replica keeps the messages themselves in a [`MessageStore`]: the
//! recent ones in memory, the others in files. `rookery_cluster::message_stores` ties these stores to Raft's snapshots, frees the space
//! of finished messages, and copies what a replica lacks from the others.

mod budget;
mod changes;
mod file;
mod keys;
mod recent;
mod rewrite;
mod store;

pub use self::budget::Budget;
pub use self::keys::{Key, Keys, Positions, Ranges, Retention};
pub use self::recent::Message;
pub use self::store::{Amount, CopyCursor, MessageStore, QueueReader, ReadError, StorePin};
