//! The credentials of clients: tokens, passwords and certificates, and their revocations.

pub(crate) mod actions;
pub(crate) mod api;
pub(crate) mod cli;
