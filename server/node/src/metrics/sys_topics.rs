//! The figures that workers publish below `$SYS`. The workers of a node add up their figures here.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::ids::{BrokerId, NodeId, WorkerId};
use rookery_broker::core::{Bulletin, Facts, Figures, Overview, Watched};
use rookery_cluster::feeds::Feeds;
use rookery_metadata::Metadata;
use rookery_shard::QueueSize;
use rookery_storage::retained::store::Store;
use tokio::sync::Notify;

/// One for each worker; the clones share their data. The lock is held only for a look-up.
#[derive(Clone)]
pub struct NodeFigures {
    pub interval: Duration,
    pub workers: usize,
    pub node: NodeId,
    pub clock: SharedClock,
    pub since: Moment,
    pub metadata: Metadata,
    pub store: Store,
    /// Set for the workers, which start after it.
    pub feeds: Option<Feeds>,
    pub watched: Arc<Mutex<Watched>>,
    /// Notified at each tick of a worker that has a subscriber.
    pub demand: Arc<Notify>,
}

impl std::fmt::Debug for NodeFigures {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeFigures").field("watched", &self.watched).finish_non_exhaustive()
    }
}

impl Bulletin for NodeFigures {
    fn interval(&self) -> Duration {
        self.interval
    }

    fn workers(&self) -> usize {
        self.workers
    }

    fn facts(&self, broker: BrokerId) -> Facts {
        let view = self.metadata.view();
        let retained = self.store.totals_of(broker);
        let queued = self.feeds.as_ref().map(|feeds| feeds.queued_of(broker)).unwrap_or_default();
        Facts {
            uptime: self.clock.now().since(self.since),
            retained: retained.messages,
            stored: queued + QueueSize { messages: retained.messages as u64, bytes: retained.bytes as u64 },
            node: self.node,
            live: view.live_set().len(),
            members: view.nodes().count(),
        }
    }

    fn watch(&mut self, broker: BrokerId, until: Moment) {
        self.watched.lock().watch(broker, until);
        self.demand.notify_one();
    }

    fn watched(&mut self, now: Moment) -> Vec<BrokerId> {
        self.watched.lock().watched(now)
    }

    fn report(&mut self, broker: BrokerId, worker: WorkerId, figures: Figures) {
        self.watched.lock().report(broker, worker, figures);
    }

    fn overview(&self, broker: BrokerId) -> Overview {
        self.watched.lock().overview(broker)
    }
}
