//! The settings of single sign-on: the provider, and the roles of its groups.

pub mod actions;
pub(crate) mod api;
