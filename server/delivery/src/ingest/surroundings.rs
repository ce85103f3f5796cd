//! The rest of the node, as the logs of ingests see it.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use rookery_base::disk::{Disk, SystemDisk};
use rookery_base::ids::{IngestId, NodeId};
use rookery_base::limits::disk_reserve;
use rookery_base::quota::Holder;
use rookery_config::OutboundConfig;
use rookery_edge::auth::{Sealer, bucket_purpose};
use rookery_edge::outbound::{Request, Response, SystemNames, Transfers};
use rookery_ingest::log::Node;
use rookery_ingest::store::{Credentials, Folder, S3, Store, Variables, Web, WebAnswer, WebRequest};
use rookery_metadata::{BucketAccess, Destination, Ingest, Metadata};
use rookery_net::SharedPeers;
use rookery_proto::ingest::{CopyRequest, SegmentName};

use super::peers;
use crate::context::Context;

/// How long a request to a store may make no progress.
const NO_PROGRESS: Duration = Duration::from_secs(60);
/// The variable with further authorities for the certificates of stores.
const CA_BUNDLE: &str = "AWS_CA_BUNDLE";

/// Made when an ingest first needs it.
type LazyWeb = OnceLock<Arc<dyn Web>>;

pub(super) struct Surroundings {
    own: NodeId,
    metadata: Metadata,
    sealer: Sealer,
    peers: SharedPeers,
    data: PathBuf,
    outbound: OutboundConfig,
    variables: Variables,
    /// For buckets that tenants chose: it follows `outbound.allow`.
    of_tenants: LazyWeb,
    /// For buckets with the node's own credentials. Only operators choose them, and a role's credentials come from
    /// addresses that are not public.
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
            outbound: context.config.outbound.clone(),
            variables: Variables::of_process(),
            of_tenants: OnceLock::new(),
            of_operators: OnceLock::new(),
        }
    }

    /// A failure is not kept: the operator may repair a file of authorities while the node runs.
    fn web(&self, lazy: &LazyWeb, config: &OutboundConfig) -> Result<Arc<dyn Web>, String> {
        if let Some(web) = lazy.get() {
            return Ok(web.clone());
        }
        let bundle = self.variables.get(CA_BUNDLE).map(|file| (CA_BUNDLE, file.as_ref()));
        let web = Transfers::start(config, Arc::new(SystemNames::default()), bundle)?;
        Ok(lazy.get_or_init(|| Arc::new(OutboundWeb(web))).clone())
    }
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
                S3::open(bucket, &credentials, self.web(&self.of_tenants, &self.outbound)?, notes)
            }
            BucketAccess::Node { profile } => {
                let allow = ["0.0.0.0/0", "::/0"].iter().filter_map(|all| all.parse().ok()).collect();
                let web = self.web(&self.of_operators, &OutboundConfig { allow, ..self.outbound.clone() })?;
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
        SystemDisk.space(&self.data).map_or(u64::MAX, |(free, size)| free.saturating_sub(disk_reserve(size)))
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

/// Sends an ingest's requests under the rules for outgoing connections.
struct OutboundWeb(Transfers);

impl Web for OutboundWeb {
    fn send(
        &self,
        WebRequest { method, url, headers, body, most }: WebRequest,
    ) -> BoxFuture<'_, Result<WebAnswer, String>> {
        Box::pin(async move {
            let request = Request { url, method, headers, body, timeout: NO_PROGRESS, most, holder: None };
            let Response { status, headers, body } =
                self.0.transfer(request).await.map_err(|error| error.to_string())?;
            Ok(WebAnswer { status, headers, body })
        })
    }
}
