//! The web console. `web/` has its pages, which call the REST API like any other client.

pub(crate) mod actions;
pub(crate) mod api;
