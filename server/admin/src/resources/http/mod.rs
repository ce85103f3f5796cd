//! The HTTP API: programs publish, subscribe and ask with one request each.

pub(crate) mod api;
