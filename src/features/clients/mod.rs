//! The clients of brokers, as administrators see them: lists, disconnections and traces of messages.

pub(crate) mod actions;
pub(crate) mod api;
pub(crate) mod cli;
