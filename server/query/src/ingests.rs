//! The queries for the undelivered data of deleted ingests.

use std::time::Duration;

use rookery_base::ids::{BrokerId, IngestId};
use serde::{Deserialize, Serialize};

use crate::{Numbered, PROMPT};

/// Asks what the node still has of deleted ingests.
#[derive(Clone, Serialize, Deserialize)]
pub struct DeletedIngests;

impl Numbered for DeletedIngests {
    const NUMBER: u8 = 94;
    const DEADLINE: Duration = PROMPT;
    type Response = Vec<DeletedIngest>;
}

/// What a node has of one deleted ingest.
#[derive(Clone, Serialize, Deserialize)]
pub struct DeletedIngest {
    pub id: IngestId,
    /// Its broker and its name, unless the node cannot read its saved settings.
    pub origin: Option<(BrokerId, String)>,
    /// With the copies for other nodes.
    pub bytes: u64,
    /// Why the delivery fails.
    pub error: Option<String>,
}

/// Has the node remove its data of a deleted ingest. The response has the bytes that it had, if any, or why some may be
/// left.
#[derive(Clone, Serialize, Deserialize)]
pub struct DiscardIngest(pub IngestId);

impl Numbered for DiscardIngest {
    const NUMBER: u8 = 95;
    const DEADLINE: Duration = Duration::from_secs(10);
    type Response = Result<Option<u64>, String>;
}
