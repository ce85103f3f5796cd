//! `founding.json`, which `rookery cluster init` leaves for the first start.

use std::io;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{AccountId, RequestId, TokenId};
use rookery_metadata::MAX_SHARDS;
use serde::{Deserialize, Serialize};

/// The version of the file.
pub(super) const FORMAT: u32 = 1;
/// The version if the metadata of a backup is in a file beside it. A program that does not know this version must not
/// found an empty cluster.
pub(super) const RESTORED: u32 = 2;

/// What the first start proposes, together with the node's other files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    pub(super) format: u32,
    pub(super) sealed_ca_key: Vec<u8>,
    pub(super) shards: u32,
    pub(super) node_name: String,
    pub(super) node_key_hash: [u8; 32],
    pub(super) join_hash: [u8; 32],
    pub(super) join_expires: UnixMillis,
    pub(super) api_token: TokenId,
    pub(super) api_hash: [u8; 32],
    pub(super) account: AccountId,
    /// The request ID of the first proposal; those of the others follow.
    pub(super) request: RequestId,
}

impl Founding {
    /// The file's content.
    ///
    /// # Errors
    /// The types allow for none.
    pub fn to_json(&self) -> io::Result<Vec<u8>> {
        serde_json::to_vec(self).map_err(io::Error::other)
    }

    /// Reads the file's content.
    ///
    /// # Errors
    /// It is damaged, or this program does not know its version.
    pub fn parse(json: &[u8]) -> io::Result<Self> {
        let founding: Self = serde_json::from_slice(json).map_err(io::Error::other)?;
        if !(FORMAT..=RESTORED).contains(&founding.format) {
            return Err(io::Error::other(format!(
                "founding.json has format {}, but this binary knows only up to {RESTORED}: use the version of Rookery that wrote it",
                founding.format
            )));
        }
        // Each shard becomes a Raft group.
        if !(1..=MAX_SHARDS).contains(&founding.shards) {
            return Err(io::Error::other(format!(
                "founding.json has {} session shards; 1 to {MAX_SHARDS} are possible",
                founding.shards
            )));
        }
        Ok(founding)
    }
}
