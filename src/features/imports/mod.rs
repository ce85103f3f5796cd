//! Carries over the settings of another broker. It is only a client of the administration API.

pub mod cli;
