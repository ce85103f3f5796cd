//! Sessions whose queues are in their shards ([why](../../../docs/internals/feeds.md)). Messages of QoS 1 and 2 reach
//! such a session only through its shard, and this worker keeps nothing of it once its connection has ended.

use std::collections::BTreeSet;
use std::time::Duration;

use rookery_cluster::clock::Moment;
use rookery_cluster::handle::{FeedOrder, Holder, QueueState, Reader, Sharding};
use rookery_cluster::ids::ClientId;
use rookery_cluster::sessions::Receivers;

use super::clients::Client;
use super::dropped::Missed;
use super::keys::{RouteIndex, TenantIndex};
use super::{ConnKey, Core, DropReason, Effect};
use crate::mqtt::codec::QoS;
use crate::mqtt::session::Message;

/// How often a worker tells the shards what its clients have acknowledged, unless a feed cannot wait. After a crash,
/// the QoS 1 messages of this time come again.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// The feeds of a worker's connections.
#[derive(Debug, Default)]
pub(super) struct Feeds {
    /// Set if shards have the queues.
    sharding: Option<Box<dyn Sharding>>,
    /// The routes to the shards whose filters have not come yet. They get every message of QoS 1 and 2.
    unknown: Vec<RouteIndex>,
    /// The connections that the next flush must look at, and those that have something for the next timed report.
    due: BTreeSet<ConnKey>,
    unreported: BTreeSet<ConnKey>,
    next_report: Moment,
}

impl Feeds {
    pub fn are_on(&self) -> bool {
        self.sharding.is_some()
    }

    pub fn are_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub fn unknown_shards(&self) -> &[RouteIndex] {
        &self.unknown
    }

    /// The filters of the shard at the end of `route` have come.
    pub fn know(&mut self, route: RouteIndex) {
        self.unknown.retain(|unknown| *unknown != route);
    }

    /// Gives a client with a session the feed of `queue`, if shards have the queues.
    pub fn begin(&self, client: &mut Client, queue: QueueState) {
        if let Some(sharding) = self.sharding.as_ref().filter(|_| client.durable().is_some()) {
            let shard = sharding.shard_of(client.broker(), client.id());
            client.session_mut().begin_feed(shard, queue);
        }
    }
}

/// The effect that sends an order of the client's feed.
fn order(client: &Client, order: FeedOrder) -> Option<Effect> {
    let reader = Reader { queue: client.durable()?.id.into(), epoch: client.epoch() };
    Some(Effect::Feed { shard: client.session().feed()?.shard(), nonce: client.nonce(), reader, order })
}

impl Core {
    /// Leaves the queues of sessions to their shards. Must be called before the first connection.
    pub fn use_shard_queues(&mut self, sharding: Box<dyn Sharding>) {
        self.feeds.unknown = sharding.shards().into_iter().map(|shard| self.routes.to(Holder::Shard(shard))).collect();
        self.feeds.sharding = Some(sharding);
    }

    /// Asks for the messages of a client that is served from now on.
    pub(super) fn open_feed(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        if let Some(client) = self.clients.active(key)
            && let Some(open) = client.session_mut().feed_mut().map(|feed| feed.open())
        {
            out.extend(order(client, open));
        }
    }

    /// The client's connection has ended. `is_kept`: its session goes on, so the shard must know what was done.
    pub(super) fn close_feed(client: &mut Client, is_kept: bool, out: &mut Vec<Effect>) {
        out.extend(order(client, FeedOrder::Close));
        let (nonce, epoch) = (client.nonce(), client.epoch());
        if let Some(feed) = client.session_mut().feed_mut().filter(|_| is_kept) {
            out.extend(feed.last_reports().into_iter().map(|it| Effect::Progress {
                nonce,
                epoch,
                progress: it.into(),
            }));
        }
    }

    /// Queues a message for those of the named clients that are connected here and get it from their shards.
    pub(super) fn append_for(&mut self, tenant: TenantIndex, to: &[(ClientId, QoS)], message: &Message<'_>) {
        let (now, broker) = (self.clock, self.tenants[tenant].broker());
        for (client, qos) in to.iter().filter(|(_, qos)| message.qos.min(*qos) != QoS::AtMostOnce) {
            let served =
                self.clients.serving_or_parked(&(broker, client.clone())).and_then(|key| self.clients.client(key));
            let Some((shard, id)) = served.and_then(|it| Some((it.session().feed()?.shard(), it.durable()?.id))) else {
                continue;
            };
            let (route, to) = (
                self.routes.to(Holder::Shard(shard)),
                Receivers::Session { client, id: Some(id), options: *qos as u64 },
            );
            if self.routes.is_crowded(route, broker, now) || self.routes.is_stuck(route, now) {
                self.drop_message(tenant, DropReason::DestinationStuck, Missed::By(client), message);
            } else {
                self.routes.append(route, broker, |body| body.put_queued(message, to));
            }
        }
    }

    /// The connection's feed may have something for its shard.
    pub(super) fn note_feed(&mut self, key: ConnKey) {
        if self.feeds.are_on()
            && let Some(feed) = self.clients.served(key).and_then(|client| client.session().feed())
        {
            if feed.is_due() {
                self.feeds.due.insert(key);
            }
            if feed.has_unreported() {
                self.feeds.unreported.insert(key);
            }
        }
    }

    /// Sends the credit and the reports that cannot wait.
    pub(super) fn flush_feeds(&mut self, out: &mut Vec<Effect>) {
        std::mem::take(&mut self.feeds.due).into_iter().for_each(|key| self.tell_shard(key, false, out));
    }

    /// Once a second, sends the reports that could wait. Sending them together saves commits.
    pub(super) fn tick_feeds(&mut self, now: Moment, out: &mut Vec<Effect>) {
        if now >= self.feeds.next_report {
            self.feeds.next_report = now.next(REPORT_EVERY);
            std::mem::take(&mut self.feeds.unreported).into_iter().for_each(|key| self.tell_shard(key, true, out));
        }
    }

    fn tell_shard(&mut self, key: ConnKey, timed: bool, out: &mut Vec<Effect>) {
        let Some(client) = self.clients.active(key) else { return };
        let (nonce, epoch) = (client.nonce(), client.epoch());
        let is_limited = self.tenants[client.tenant()].memory_limit().is_some();
        let Some(feed) = client.session_mut().feed_mut() else { return };
        while let Some(progress) = feed.take_report(timed) {
            out.push(Effect::Progress { nonce, epoch, progress: progress.into() });
        }
        out.extend(feed.take_credit(is_limited).and_then(|credit| order(client, credit)));
    }
}
