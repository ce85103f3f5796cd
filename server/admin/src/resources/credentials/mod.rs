//! The credentials of clients: tokens, passwords and certificates, and their revocations.

pub mod actions;
pub(crate) mod api;
