//! External authentication of clients.

pub mod actions;
pub mod api;
