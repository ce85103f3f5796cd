//! Ceilings, which the operator sets on the limits of a tenant's brokers.

pub(crate) mod actions;
pub(crate) mod api;
