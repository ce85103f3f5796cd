//! Users: a name and a password that an administrator has chosen, for any client ID.

pub mod actions;
pub mod api;
