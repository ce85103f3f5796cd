//! The rest of the node, as the logs of ingests see it.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use rookery_base::disk::{Disk, SystemDisk};
use rookery_base::ids::{IngestId, NodeId};
use rookery_base::limits::disk_reserve;
use rookery_base::quota::Holder;
use rookery_broker::budgets::Budgets;
use rookery_config::OutboundConfig;
use rookery_edge::auth::{Sealer, bucket_purpose};
use rookery_ingest::log::Node;
use rookery_ingest::store::{Credentials, Folder, S3, Store, Variables, Web};
use rookery_metadata::{BucketAccess, Destination, Ingest, Metadata};
use rookery_net::SharedPeers;
use rookery_proto::ingest::{CopyRequest, SegmentName};

use super::{peers, web};
use crate::context::Context;

/// Made when an ingest first needs it.
type LazyWeb = OnceLock<Arc<dyn Web>>;

pub(super) struct Surroundings {
    own: NodeId,
    metadata: Metadata,
    sealer: Sealer,
    peers: SharedPeers,
    data: PathBuf,
    budgets: Arc<Budgets>,
    outbound: OutboundConfig,
    variables: Variables,
    of_tenants: LazyWeb,
    of_operators: LazyWeb,
}

impl Surroundings {
    pub fn new(context: &Context) -> Self {
        Self {
            own: context.node,
            metadata: context.metadata.clone(),
            sealer: context.sealer.clone(),
            peers: context.peers.clone(),
            data: context.config.node.data_dir.clone(),
            budgets: context.budgets.clone(),
            outbound: context.config.outbound.clone(),
            variables: Variables::of_process(),
            of_tenants: OnceLock::new(),
            of_operators: OnceLock::new(),
        }
    }
}

/// A failure is not kept: the operator may repair a file of authorities while the node runs.
fn cached(lazy: &LazyWeb, start: impl FnOnce() -> Result<Arc<dyn Web>, String>) -> Result<Arc<dyn Web>, String> {
    if let Some(web) = lazy.get() {
        return Ok(web.clone());
    }
    let web = start()?;
    Ok(lazy.get_or_init(|| web).clone())
}

impl Node for Surroundings {
    fn ingest(&self, id: IngestId) -> Option<Arc<Ingest>> {
        self.metadata.view().ingest(id).cloned()
    }

    fn namespace(&self, ingest: &Ingest) -> Holder {
        self.metadata.view().namespace_holder(ingest.broker)
    }

    fn store(&self, ingest: &Ingest) -> Result<Arc<dyn Store>, String> {
        let bucket = match &ingest.settings.destination {
            Destination::Folder(path) => return Ok(Arc::new(Folder(path.into()))),
            Destination::Bucket(bucket) => bucket,
        };
        let notes = self.data.join("ingest/uploads");
        let store = match &bucket.access {
            BucketAccess::Key { id, sealed } => {
                let secret = self.sealer.unseal(&bucket_purpose(ingest.id), sealed).map_err(|why| why.to_string())?;
                let credentials = Credentials::Key { id, secret: &String::from_utf8_lossy(&secret) };
                let web = cached(&self.of_tenants, || web::of_tenants(&self.outbound, &self.variables))?;
                S3::open(bucket, &credentials, web, notes)
            }
            BucketAccess::Node { profile } => {
                let web = cached(&self.of_operators, || web::of_operators(&self.outbound, &self.variables))?;
                S3::open(
                    bucket,
                    &Credentials::Node { profile: profile.as_deref(), variables: &self.variables },
                    web,
                    notes,
                )
            }
        };
        Ok(Arc::new(store?))
    }

    fn spare_bytes(&self) -> u64 {
        // If the system does not say, a write finds out.
        let Ok((free, size)) = SystemDisk.space(&self.data) else { return u64::MAX };
        self.budgets.free_beside_shards(free).saturating_sub(disk_reserve(size))
    }

    /// The messages of a push subscription leave a replicated queue, and must still survive the loss of a node.
    fn requires_copies(&self, ingest: &Ingest) -> bool {
        let view = self.metadata.view();
        view.push_to(ingest).is_some() && view.nodes().count() > 1
    }

    fn others(&self) -> Vec<NodeId> {
        let view = self.metadata.view();
        let mut others: Vec<NodeId> = view.live_set().keys().copied().collect();
        others.retain(|node| *node != self.own);
        // Each node prefers the next one, so that all have about the same work.
        others.sort_by_key(|node| (view.is_leaving(*node), *node < self.own, *node));
        others
    }

    fn was_removed(&self, node: NodeId) -> bool {
        self.metadata.view().was_removed(node)
    }

    fn copy(&self, to: NodeId, request: CopyRequest) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(peers::copy(self.peers.clone(), to, request))
    }

    fn release(&self, to: NodeId, through: SegmentName) -> BoxFuture<'static, ()> {
        Box::pin(peers::release(self.peers.clone(), to, through))
    }
}
