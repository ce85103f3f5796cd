//! Logins from elsewhere, as far as they need the network: fetches the key sets of issuers, and asks login servers.
//!
//! The keys are part of the metadata, so all nodes have the same ones, and keep them while the issuer is silent.

mod ask;
pub mod fetch;
mod quotas;
mod refresh;

#[cfg(test)]
mod tests;

pub use ask::{LONGEST_ASK, ask};
pub use fetch::{KeyOwner, KeySets, fetch_keys};
pub use quotas::{LoginQuotas, TURN, Waiting};
pub use refresh::refresh_regularly;
