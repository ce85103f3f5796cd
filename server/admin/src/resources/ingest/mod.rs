//! Ingests, with their keys, destinations and views.

pub mod actions;
pub mod api;
