//! An empty crate that depends on every third-party crate of the workspace.
//!
//! Cargo chooses the features of a dependency from the packages that a command selects, and compiles it again for each
//! new combination. This crate is a default member and a dev-dependency of the other crates, so `cargo run`, `cargo test`
//! and `cargo test -p CRATE` all choose the same features. `cargo install` and `cargo build -p rookery` leave it out.
