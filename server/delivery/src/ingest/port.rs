//! What the administration API needs from the ingests.

use std::path::PathBuf;
use std::sync::Arc;

use rookery_base::consensus::BoxFuture;
use rookery_base::ids::{IngestId, NodeId};
use rookery_ingest::log::Log;
use rookery_ingest::status::RebuildOrder;
use rookery_metadata::Ingest;

/// The ingests on this node.
pub trait IngestPort: Send + Sync {
    /// The node's setting `ingest.folder`, as an absolute path.
    fn folder(&self) -> Option<PathBuf>;
    /// Whether this node may accept data. Without a lease, it may not know that a key was deleted (P2).
    fn serves(&self) -> bool;
    /// Has `node` start the rebuild of a view, or says why it may not have.
    fn rebuild(&self, node: NodeId, order: RebuildOrder) -> BoxFuture<'_, Result<(), String>>;
    /// This node's log of an ingest. `None` if the ingest was deleted, or the node stops.
    fn log(&self, id: IngestId) -> Option<Arc<Log>>;
    /// Tries the destination of `record` from this node, within a time limit. The ingest need not exist.
    fn try_destination(&self, record: Arc<Ingest>) -> BoxFuture<'_, Result<(), String>>;
}
