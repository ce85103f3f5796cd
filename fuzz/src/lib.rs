//! Feeds mutated inputs to all code that reads bytes from others: from clients, from other nodes, and from files on
//! disk.
//!
//! A [target](targets::Target) is a function that reads an input and returns an error if something is wrong.
//! [`run::check`] calls it. A panic counts as an error too, and so does using more than [`run::TIME`] of CPU time. The
//! inputs come from [`corpus`] (files under `fuzz/corpus` and inputs that targets generate) and are changed by
//! [`mutate`]. The same seed always gives the same inputs.

pub mod corpus;
pub mod mutate;
pub mod rng;
pub mod run;
pub mod targets;
mod words;

/// Longest input, bytes. What targets allocate for it is a small multiple of that.
pub const MAX_INPUT: usize = 64 << 10;
