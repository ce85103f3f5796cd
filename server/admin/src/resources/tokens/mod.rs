//! API tokens.

pub mod actions;
pub(crate) mod api;
