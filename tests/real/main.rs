//! Tests with real processes and real clients, in a folder for each subject. Each test starts its own cluster.
//! Those that `cargo test` ignores name their tier of `scripts/test`.

mod admin;
mod chaos;
mod clients;
mod cluster;
mod console;
mod credentials;
mod dev;
mod features;
mod fleets;
mod harness;
mod mqtt;
mod operations;
mod released;
