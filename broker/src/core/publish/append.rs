//! Sends messages of QoS 1 and 2 to the shards that queue them for their sessions.

use rookery_cluster::clock::Moment;
use rookery_cluster::handle::Holder;
use rookery_cluster::ids::GroupId;
use rookery_cluster::sessions::Receivers;

use super::pipeline::Origin;
use super::{Core, DropReason};
use crate::core::keys::RouteIndex;
use crate::core::tenants::Matches;
use crate::mqtt::codec::QoS;
use crate::mqtt::session::{Dropped, Message};

impl Core {
    /// The routes to the shards that get a message, unless these are just those of `matches`.
    #[inline]
    pub(super) fn other_shards(&self, matches: &Matches, qos: QoS) -> Option<Vec<RouteIndex>> {
        let unknown = self.feeds.unknown_shards();
        match qos {
            QoS::AtMostOnce => Some(Vec::new()),
            // A shard has no filters here until they are known, so no route comes twice.
            _ => (!unknown.is_empty()).then(|| [&matches.shards, unknown].concat()),
        }
    }

    /// Queues a message on the routes to `shards`. Returns how many acceptances its acknowledgement waits for.
    pub(super) fn append(&mut self, now: Moment, origin: &Origin, shards: &[RouteIndex], message: &Message<'_>) -> u16 {
        let broker = self.tenants[origin.tenant].broker();
        let waiter = self.waiter_for(now, origin.source, true);
        let client = origin.session.and_then(|key| self.clients.client(key));
        let own = client.and_then(|it| Some((Holder::Shard(it.session().feed()?.shard()), it.durable()?.id)));
        for &route in shards {
            let publisher = own.filter(|(shard, _)| *shard == self.routes.holder(route)).map(|(_, session)| session);
            let appended =
                self.routes.append(route, broker, |to| to.put_queued(message, Receivers::Subscribers { publisher }));
            if let Some(waiter) = waiter {
                self.routes.await_appended(route, appended, waiter, false);
            }
        }
        self.stats.publishes_forwarded += shards.len() as u64;
        waiter.map_or(0, |_| shards.len() as u16)
    }

    /// The shard has committed this worker's batches up to `through`. Full queues have `dropped` so many messages.
    pub(in crate::core) fn on_appended(&mut self, shard: GroupId, through: u64, dropped: u64) {
        if dropped > 0 {
            self.stats.drop(DropReason::Subscriber(Dropped::QueueFull), dropped);
        }
        self.on_accepted(Holder::Shard(shard), through);
    }
}
