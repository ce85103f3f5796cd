//! Administration by command line, gRPC and REST.

mod long_lists;
pub mod rest;
mod schema;
mod who_is_connected;
mod wrangler;
