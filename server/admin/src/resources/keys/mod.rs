//! The keys that sign credentials, and the key that encrypts all stored secrets.

pub(crate) mod actions;
pub(crate) mod api;
