//! Starting a node, its listeners and its log, and backups.

pub mod backup;
pub mod bad_start;
mod bench;
mod broker_backup;
mod certificates;
mod dev_folder;
mod flood;
mod listeners;
mod log;
mod manual;
mod memory;
mod proxies;
mod refusals;
mod scheduled_backups;
mod setup;
mod threads;
