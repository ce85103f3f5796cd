//! What the queues in shards need from the rest of the node.

use std::path::PathBuf;

use rookery_cluster::claims::Claims;
use rookery_cluster::clock::UnixMillis;
use rookery_cluster::consensus::BoxFuture;
use rookery_cluster::disk::SharedDisk;
use rookery_cluster::feeds::{BrokerQueueLimits, FeedsHost};
use rookery_cluster::ids::{BrokerId, GroupId, SessionId};
use rookery_cluster::limits::{DISK_RESERVE_BYTES, QUEUED_BYTES};
use rookery_cluster::metadata::Metadata;
use rookery_cluster::retained::store::Store;
use rookery_cluster::sessions::{QueueLimits, QueueSize};

use super::services::NodeServices;

pub(super) struct QueueHost {
    pub metadata: Metadata,
    /// Has the cluster time.
    pub retained: Store,
    /// Weak, because the services keep the feeds.
    pub services: std::sync::Weak<NodeServices>,
    pub disk: SharedDisk,
    pub data: PathBuf,
}

impl FeedsHost for QueueHost {
    fn limits(&self, broker: BrokerId) -> BrokerQueueLimits {
        let view = self.metadata.view();
        let Some(limits) = view.broker(broker).map(|broker| &broker.settings.limits) else { return <_>::default() };
        let most = QueueSize { messages: limits.queue_messages.into(), bytes: limits.queue_bytes };
        let or = |limit: u64, otherwise: u64| if limit == 0 { otherwise } else { limit };
        BrokerQueueLimits {
            each: QueueLimits { most, age: limits.queue_age_s, when_full: limits.queue_full },
            total: QueueSize {
                messages: or(limits.queued_messages, u64::MAX),
                bytes: or(limits.queued_bytes, QUEUED_BYTES),
            },
        }
    }

    fn time(&self) -> Option<UnixMillis> {
        self.retained.shared_time()
    }

    fn is_disk_full(&self) -> bool {
        self.disk.space(&self.data).is_ok_and(|(free, size)| free < DISK_RESERVE_BYTES.min(size / 4))
    }

    fn ended(&self, shard: GroupId, sessions: Vec<SessionId>) -> BoxFuture<'_, Option<Vec<SessionId>>> {
        let claims: Option<Claims> = self.services.upgrade().map(|services| services.sessions.clone());
        Box::pin(async move { claims?.ask_ended(shard, sessions).await })
    }
}
