//! What a node has refused, for administrators.

use std::net::SocketAddr;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use serde::{Deserialize, Serialize};

/// Most refusals in one answer.
pub const REFUSALS_PER_ANSWER: usize = 1000;

/// Which refusals are listed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusalsWanted {
    /// Their brokers, sorted. `None`: all, and those whose broker is not known.
    pub brokers: Option<Vec<BrokerId>>,
    /// Their client ID. Empty: any.
    pub client: String,
    /// How many of the latest ones.
    pub most: usize,
}

/// Refusals of one client ID at one IP address, for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenRefusal {
    /// The broker, if it is known.
    pub broker: Option<BrokerId>,
    /// Empty if it is not known.
    pub client: String,
    /// The address of the last attempt.
    pub from: SocketAddr,
    /// What was refused, as one word.
    pub what: String,
    /// The kind of reason, as one word.
    pub kind: String,
    /// The reason, for people.
    pub why: String,
    /// The topic, filter or host name of the last attempt.
    pub detail: String,
    /// What an operator can do.
    pub advice: String,
    /// How often.
    pub times: u64,
    /// When it happened first.
    pub first: UnixMillis,
    /// When it happened last.
    pub last: UnixMillis,
}
