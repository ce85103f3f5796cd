//! Messages for administrators: publishing and subscribing with an API token, and retained messages.

pub(crate) mod actions;
pub(crate) mod api;
pub(crate) mod cli;
