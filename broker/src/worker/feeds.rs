//! Performs the effects that concern the queues in shards.

use rookery_shard::worker_api::Holder;

use super::Shared;
use crate::core::Effect;

impl Shared {
    pub(super) fn tell_feeds(&self, effect: Effect) {
        let (Some(feeds), worker) = (self.config.services.feeds(), self.config.id) else { return };
        match effect {
            Effect::Send { to: Holder::Shard(shard), batch } => feeds.append(worker, shard, batch.seq, batch.runs),
            Effect::Feed { shard, nonce, reader, order } => feeds.order(shard, (worker, nonce), reader, order),
            Effect::Consume { shard, consumer, order } => feeds.consume(shard, worker, consumer, *order),
            Effect::ReadDropped { shard, broker, reports } => feeds.read_dropped(worker, (shard, broker), reports),
            other => tracing::error!(?other, "an effect that is not for queues was dropped: please report this"),
        }
    }
}
