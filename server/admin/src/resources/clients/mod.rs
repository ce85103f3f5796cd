//! The clients of brokers, as administrators see them: lists, disconnections and traces of messages.

pub(crate) mod actions;
pub mod api;
