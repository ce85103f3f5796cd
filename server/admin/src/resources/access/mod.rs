//! A broker's rules for users, anonymous clients and certificates, and its revocation lists.

pub mod actions;
pub mod api;
