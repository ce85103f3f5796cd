//! Nodes that join, stop, die and are removed.

mod broker_move;
mod dev_regions;
mod every_shard;
mod home_region;
mod joining;
mod kubernetes;
mod leader_killed;
mod rebalance;
mod region_lost;
mod removed_node;
mod restart;
mod stale_copy;
mod stopped_nodes;
