//! Push subscriptions.

pub mod actions;
pub mod api;
