//! Sessions whose queues are in their shards ([why](../../../docs/internals/feeds.md)). Messages of QoS 1 and 2 reach
//! such a session only through its shard, and this worker keeps nothing of it once its connection has ended.

mod readers;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::{BrokerId, ClientId, GroupId, SessionName};
use rookery_base::level::Level;
use rookery_base::limits::PUBLISH_TIMEOUT;
use rookery_shard::worker_api::{FeedOrder, Holder, QueueState, Reader, Refusals, Sharding, Stretch};
use rookery_shard::{Addressed, Progress, RETAIN_AS_PUBLISHED, Receivers};

use self::readers::Readers;
use super::clients::Client;
use super::keys::RouteIndex;
use super::room::WaitList;
use super::routes::{Routes, Waiter};
use super::{ConnKey, Core, Effect};
use crate::mqtt::codec::{QoS, ReasonCode};
use crate::mqtt::session::{CreditTerms, KEPT_OVERHEAD, LARGE_BYTES, Marks, Message, Pause};

/// How often a worker tells the shards what its clients have acknowledged, unless a feed cannot wait. After a crash,
/// the QoS 1 messages of this time come again.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// Most sessions that one item for a shard names.
const SESSIONS_PER_ITEM: usize = 8192;

/// The route to a client's shard, the client, and the highest QoS that it gets.
type Addressee<'a> = (RouteIndex, &'a (ClientId, u8));

/// The feeds of a worker's connections.
#[derive(Debug)]
pub(super) struct Feeds {
    sharding: Arc<dyn Sharding + Send + Sync>,
    /// The routes to the shards whose filters have not come yet. They get every message of QoS 1 and 2.
    unknown: Vec<RouteIndex>,
    /// The connections that the next flush must look at, and those that have something for the next timed report.
    due: BTreeSet<ConnKey>,
    unreported: BTreeSet<ConnKey>,
    next_report: Moment,
    /// The connections whose deliveries have deadlines.
    timed: BTreeSet<ConnKey>,
    /// When this worker began to wait for the shards' filters.
    began: Option<Moment>,
    refusals: Arc<Refusals>,
    /// The feeds with [`Pause::Room`].
    without_room: WaitList,
    readers: Readers,
}

impl Feeds {
    /// Adds a route to each shard.
    pub fn new(sharding: Arc<dyn Sharding + Send + Sync>, routes: &mut Routes) -> Self {
        let unknown = sharding.shards().into_iter().map(|shard| routes.to(Holder::Shard(shard))).collect();
        Self {
            sharding,
            unknown,
            due: BTreeSet::new(),
            unreported: BTreeSet::new(),
            next_report: Moment::default(),
            timed: BTreeSet::new(),
            began: None,
            refusals: Arc::default(),
            without_room: WaitList::default(),
            readers: Readers::default(),
        }
    }

    pub fn are_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// The connections whose deliveries have deadlines. [`Core::note_feed`] adds them again.
    pub fn take_timed(&mut self) -> BTreeSet<ConnKey> {
        std::mem::take(&mut self.timed)
    }

    pub fn unknown_shards(&self) -> &[RouteIndex] {
        &self.unknown
    }

    /// Whether publishers have waited for the shards' filters for as long as they do.
    pub fn has_waited_too_long(&self, now: Moment) -> bool {
        self.began.is_some_and(|began| now.since(began) >= PUBLISH_TIMEOUT)
    }

    pub fn shards(&self) -> Vec<GroupId> {
        self.sharding.shards()
    }

    /// The shard of a client or of a shared subscription.
    pub fn shard_of(&self, broker: BrokerId, name: &str) -> GroupId {
        self.sharding.shard_of(broker, name)
    }

    pub fn time(&self) -> Option<UnixMillis> {
        self.sharding.time()
    }

    /// Whether the shards make links wait for slow clients.
    pub fn paces_links(&self) -> bool {
        self.sharding.level() >= Level::WORK_QUEUES
    }

    /// Whether all nodes and shards know birth messages.
    pub fn queues_births(&self) -> bool {
        self.sharding.level() >= Level::BIRTH_MESSAGES
    }

    /// Whether shards can refuse a will for which its broker has no room.
    pub fn bounds_wills(&self) -> bool {
        self.sharding.level() >= Level::BOUNDED_WILLS
    }

    pub fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    pub fn refuse(&mut self, refusals: Arc<Refusals>) {
        self.refusals = refusals;
    }

    /// The filters of the shard at the end of `route` have come.
    pub fn know(&mut self, route: RouteIndex) {
        self.unknown.retain(|unknown| *unknown != route);
    }

    /// Gives a client with a session the feed of `queue`.
    pub fn begin(&self, client: &mut Client, queue: QueueState) {
        if client.durable().is_some() {
            let shard = self.shard_of(client.broker(), client.id());
            client.session_mut().begin_feed(shard, queue);
        }
    }
}

/// The effect that sends an order of the client's feed.
fn order(client: &Client, order: FeedOrder) -> Option<Effect> {
    let reader = Reader { queue: client.durable()?.id.into(), epoch: client.epoch() };
    Some(Effect::Feed { shard: client.session().feed()?.shard(), nonce: client.nonce(), reader, order })
}

fn reports_early(client: &Client) -> bool {
    client.settings().ceilings.has_small_queues && client.session().feed().is_some_and(|feed| feed.has_early_report())
}

/// The memory of the messages that are too small for the node's pool of bodies.
fn copied_bytes(stretch: &Stretch) -> usize {
    let sizes = stretch.messages.iter().map(|(_, body)| body.len());
    sizes.filter(|bytes| *bytes <= LARGE_BYTES).map(|bytes| bytes + KEPT_OVERHEAD).sum()
}

impl Core {
    /// Asks for the messages of a client that is served from now on.
    pub(super) fn open_feed(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        if let Some(client) = self.clients.active(key)
            && let Some(open) = client.session_mut().feed_mut().map(|feed| feed.open())
        {
            out.extend(order(client, open));
        }
    }

    /// The client's connection has ended. `is_kept`: its session goes on, so the shard must know what was done. Returns a
    /// further report, which holds once all have accepted the client's publishes.
    pub(super) fn close_feed(&self, client: &mut Client, is_kept: bool, out: &mut Vec<Effect>) -> Option<Effect> {
        out.extend(order(client, FeedOrder::Close));
        let (nonce, epoch, at) = (client.nonce(), client.epoch(), self.calendar.at(self.clock));
        let (session, report) =
            (client.session(), |progress: Progress| Effect::Progress { nonce, epoch, progress: progress.into() });
        let feed = session.feed().filter(|_| is_kept)?;
        // The log of an ingest is no route, so nobody waits for it here.
        let [now, later] =
            [false, client.admitted().ingest().is_none()].map(|it| feed.stop(at, session.open_publishes(it)));
        let later = (later != now).then(|| report(Progress { stop: Some(later), ..Progress::default() }));
        out.extend(client.session_mut().last_reports(self.clock, now).into_iter().map(report));
        later
    }

    /// Those of the named clients that get a message of this QoS through their shards, with the routes to these.
    ///
    /// # Errors
    /// The message cannot be queued now.
    pub(super) fn queued_for<'a>(
        &mut self,
        broker: BrokerId,
        to: &'a [(ClientId, u8)],
        qos: QoS,
    ) -> Result<Vec<Addressee<'a>>, ReasonCode> {
        let mut queued = Vec::new();
        for receiver @ (client, _) in to.iter().filter(|(_, most)| qos != QoS::AtMostOnce && *most > 0) {
            let served = self.clients.serving(&(broker, client.clone())).and_then(|key| self.clients.served(key));
            if served.is_some_and(|served| served.session().feed().is_none()) {
                continue;
            }
            let shard = self.feeds.shard_of(broker, client);
            queued.push((self.route_with_room(broker, shard)?, receiver));
        }
        Ok(queued)
    }

    /// The route to a shard, if that takes a message of the broker now.
    fn route_with_room(&mut self, broker: BrokerId, shard: GroupId) -> Result<RouteIndex, ReasonCode> {
        let route = self.routes.to(Holder::Shard(shard));
        if self.feeds.refusals.brokers.contains(&broker) || self.feeds.refusals.lacks_disk(broker, shard) {
            return Err(ReasonCode::QUOTA_EXCEEDED);
        }
        if self.routes.is_congested(route) && self.routes.is_crowded(route, broker, self.clock)
            || self.routes.is_stuck(route, self.clock)
        {
            return Err(ReasonCode::SERVER_BUSY);
        }
        Ok(route)
    }

    /// Sends each shard one copy of a message for these sessions. Returns for how many commits `waiter` waits.
    ///
    /// # Errors
    /// The message cannot be queued now. No session gets it.
    pub(super) fn append_for_sessions(
        &mut self,
        broker: BrokerId,
        to: &[SessionName],
        message: &Message<'_>,
        waiter: Waiter,
    ) -> Result<u16, ReasonCode> {
        let by_shard = to.chunk_by(|one, next| one.shard == next.shard);
        let routes: Vec<_> =
            by_shard.clone().map(|same| self.route_with_room(broker, same[0].shard)).collect::<Result<_, _>>()?;
        for (route, sessions) in routes.iter().zip(by_shard) {
            for some in sessions.chunks(SESSIONS_PER_ITEM) {
                let ids = Vec::from_iter(some.iter().flat_map(|session| session.id.0.to_be_bytes()));
                self.routes.append(*route, broker, |body| {
                    body.put_queued(message, Marks::default(), Receivers::Sessions(&ids))
                });
            }
            self.routes.weigh_queues(*route, broker, sessions.len());
        }
        Ok(routes.into_iter().filter(|route| self.routes.await_all(*route, broker, waiter)).count() as u16)
    }

    /// Sends a message to the shards of these clients. Returns for how many commits `waiter` waits.
    pub(super) fn append_for(
        &mut self,
        broker: BrokerId,
        to: &[Addressee<'_>],
        message: &Message<'_>,
        waiter: Waiter,
    ) -> u16 {
        for (route, (client, qos)) in to {
            let options = u64::from(*qos) | if message.retain { RETAIN_AS_PUBLISHED } else { 0 };
            let to = Receivers::Session { client, options, reason: Addressed::Private };
            self.routes.append(*route, broker, |body| body.put_queued(message, Marks::default(), to));
        }
        let routes = BTreeSet::from_iter(to.iter().map(|(route, _)| *route));
        routes.into_iter().filter(|route| self.routes.await_all(*route, broker, waiter)).count() as u16
    }

    /// Whether the client gets these messages now. If they do not fit, they stay in the queue, and its feed pauses.
    pub(super) fn admit_stretch(&mut self, key: ConnKey, stretch: &Stretch, out: &mut Vec<Effect>) -> bool {
        let is_behind = self.is_behind(key);
        let Some(client) = self.clients.active(key) else { return false };
        let (broker, is_limited) = (client.broker(), self.tenants[client.tenant()].memory_limit().is_some());
        let Some(feed) = client.session_mut().feed_mut() else { return false };
        if !feed.expects(stretch.first) {
            return false;
        }
        let pause = if is_behind {
            Pause::Client
        } else if !stretch.messages.iter().all(|(_, body)| self.room.fits_queued(broker, body)) {
            self.feeds.without_room.push(broker, key, stretch.cost() as usize);
            Pause::Room
        } else if is_limited && !self.overdrafts.admit(self.clock, broker, key, copied_bytes(stretch)) {
            Pause::Room
        } else {
            return true;
        };
        self.stats.memory_waits += 1;
        let rewind = feed.rewind(stretch.first, pause);
        out.extend(order(client, rewind));
        false
    }

    /// Whether the client must take its messages before it gets more, because its broker is short of memory.
    pub(super) fn is_behind(&mut self, key: ConnKey) -> bool {
        self.clients.connected(key).is_some_and(|(client, output)| {
            self.tenants[client.tenant()].memory_limit().is_some()
                && output.len() + client.session().queue_memory() >= LARGE_BYTES
        })
    }

    /// Resumes the feeds for whose next messages the node has room now.
    fn resume_feeds(&mut self, out: &mut Vec<Effect>) {
        self.feeds.without_room.retain(|key| self.clients.served(key).is_some());
        let overdrawn = self.overdrafts.take_waiting(|key| self.clients.served(key).is_some());
        for key in self.feeds.without_room.take(|broker| self.room.left(broker)).into_iter().chain(overdrawn) {
            if let Some(client) = self.clients.active(key)
                && let Some(resume) = client.session_mut().feed_mut().and_then(|feed| feed.resume(Pause::Room))
            {
                out.extend(order(client, resume));
            }
        }
    }

    /// The connection may have something for a shard.
    pub(super) fn note_feed(&mut self, key: ConnKey) {
        if let Some(client) = self.clients.served(key) {
            let session = client.session();
            if session.are_jobs_due() || session.feed().is_some_and(|feed| feed.is_due() || reports_early(client)) {
                self.feeds.due.insert(key);
            }
            if session.feed().is_some_and(|feed| feed.has_unreported()) {
                self.feeds.unreported.insert(key);
            }
            if session.has_deadlines() {
                self.feeds.timed.insert(key);
            }
        }
    }

    /// Sends the credit and the reports that cannot wait.
    pub(super) fn flush_feeds(&mut self, now: Moment, out: &mut Vec<Effect>) {
        std::mem::take(&mut self.feeds.due).into_iter().for_each(|key| self.tell_shard(now, key, false, out));
    }

    /// Once a second, sends the reports that could wait. Sending them together saves commits.
    pub(super) fn tick_feeds(&mut self, now: Moment, out: &mut Vec<Effect>) {
        self.feeds.began.get_or_insert(now);
        self.resume_feeds(out);
        if now >= self.feeds.next_report {
            self.feeds.next_report = now.next(REPORT_EVERY);
            self.feeds.readers.tick();
            std::mem::take(&mut self.feeds.unreported).into_iter().for_each(|key| self.tell_shard(now, key, true, out));
        }
    }

    fn tell_shard(&mut self, now: Moment, key: ConnKey, timed: bool, out: &mut Vec<Effect>) {
        self.settle_jobs(key, out);
        let is_behind = self.is_behind(key);
        let Some(client) = self.clients.active(key) else { return };
        let (nonce, epoch, broker) = (client.nonce(), client.epoch(), client.broker());
        let is_limited = self.tenants[client.tenant()].memory_limit().is_some();
        let timed = timed || reports_early(client);
        while let Some(progress) = client.session_mut().take_report(now, timed) {
            out.push(Effect::Progress { nonce, epoch, progress: progress.into() });
        }
        let Some(feed) = client.session_mut().feed_mut() else { return };
        let shard = feed.shard();
        let terms = || CreditTerms {
            now,
            target: self.gates.feed_target(self.feeds.sharding.round_trip(shard)),
            commit_target: self.gates.report_target(),
            floor: self.feeds.readers.floor_of(broker, key),
            is_limited,
        };
        if !is_behind && let Some(more) = feed.resume(Pause::Client).or_else(|| feed.take_credit(terms)) {
            out.extend(order(client, more));
        }
    }
}
