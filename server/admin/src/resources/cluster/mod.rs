//! The cluster itself: its health, its nodes, and backups.

pub(crate) mod actions;
pub(crate) mod api;
