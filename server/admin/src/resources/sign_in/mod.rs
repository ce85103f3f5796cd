//! Signing in by OpenID Connect, and signing out.

pub mod actions;
pub(crate) mod api;
