//! Reading the audit log. [`crate::api`] writes it.

pub(crate) mod actions;
pub(crate) mod api;
