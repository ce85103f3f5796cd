//! What a node keeps on its disk: the replicas of its Raft groups, and the retained messages.

pub mod disk_space;
mod disk_watch;
pub mod shards;
pub mod stores;
