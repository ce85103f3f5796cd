//! Definitions: the settings of resources, for `rookery export`, `diff` and `apply`.
//!
//! A resource's settings are the body fields of its REST routes, and their present values come from its view. Changes go
//! through those routes. `kinds` has the rules that are specific to each kind of resource.

pub mod actions;
pub mod api;
mod destinations;
mod export;
mod guesses;
mod kinds;
mod model;
mod pem;
mod plan;
mod reconcile;
mod resource;

pub use model::{Model, Settings};
pub use pem::public_parts;
pub use resource::Spec;

pub use crate::api::rest::fields::{Field, Kind};
