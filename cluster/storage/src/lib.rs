//! What a node stores on its disk: Raft logs, queued messages and retained messages.

pub mod log;
pub mod messages;
pub mod retained;
