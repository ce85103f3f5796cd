//! Messages for administrators: publishing and subscribing with an API token, and retained messages.

pub mod actions;
pub(crate) mod api;
