//! The administration API over gRPC and REST, the HTTP API for messages, and the web console.

pub mod api;
pub mod fuzz;
pub mod resources;
#[cfg(test)]
mod tests;
