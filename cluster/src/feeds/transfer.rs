//! Reads a source shard for the move of a broker.

use std::time::Duration;

use rookery_base::blocking::spawn_blocking;
use rookery_base::ids::GroupId;
use rookery_shard::{Batch, DiffRequest};
use rookery_storage::retained::Lag;

use super::{Feeds, Replica};

/// The times of two cells that differ by less count as equal, so that messages keep their exact times.
const SAME_TIME: Duration = Duration::from_secs(2);

impl Feeds {
    /// The next batch for a target whose cell has this lag. `None` if this node does not lead the shard.
    /// The error is a text for people.
    pub async fn diff(&self, shard: GroupId, request: DiffRequest, target_lag: Lag) -> Option<Result<Batch, String>> {
        let replica = self.read_as_leader(shard).await?;
        let lag = self.0.config.host.lag();
        let time_shift = if lag.distance(target_lag) < SAME_TIME { 0 } else { lag.0 - target_lag.0 };
        spawn_blocking(move || diff(&replica, &request, time_shift)).await.ok()
    }

    /// Whether a replica of the shard has a disk with little room.
    pub fn is_disk_low(&self, shard: GroupId) -> bool {
        self.0.pressure.lock().is_disk_low(shard)
    }
}

/// Blocks.
fn diff(replica: &Replica, request: &DiffRequest, time_shift: i64) -> Result<Batch, String> {
    let mut scan = replica.source.store.scan();
    replica.read(|state| state.diff(request, time_shift)).fill(|from, most| {
        scan.read(from, most).or_else(|_| {
            let span = replica.machine.lock().next_stored_span_through(from, from.queue);
            match span.filter(|span| span.from == from && from.position < span.next) {
                // The store may have got it just now.
                Some(span) => scan
                    .read(from, most)
                    .map_err(|why| format!("a message for {:?} cannot be read: {why}", span.owner.client)),
                None => Ok(Vec::new()),
            }
        })
    })
}
