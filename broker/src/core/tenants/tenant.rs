//! One tenant on one worker: the subscriptions of clients, and the interest of other workers and nodes.

mod counters;
mod subscriptions;
mod work;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::topics::{FilterWithExceptions, Fingerprints, Index, Seeded, ShareStrategy, validate_filter};
use rookery_shard::worker_api::{Holder, Need};

pub use self::subscriptions::Interest;
use self::subscriptions::Untold;
use super::account::Account;
use super::delivered::Delivered;
use super::elsewhere::Elsewhere;
use super::fanouts::{Fanout, Fanouts};
use super::groups::{Group, Groups};
use super::kept_bytes::{self, KeptBytes};
use super::redelivery::Redelivery;
use super::{Counts, GroupId, Matches, Options, Receiver, Traffic};
use crate::core::keys::{ConnKey, RouteIndex, TO_FANOUT, TO_FULL_QUEUES, TO_SHARD};
use crate::mqtt::codec::QoS;
use crate::mqtt::session::Settings;

/// The first level of the topics that report dropped messages.
pub const DROPPED: &str = "$dropped";
/// The beginning of the topics with the node's figures. (`#` and `+` do not match them.)
pub const SYS: &str = "$SYS/";
/// Topics whose matches are cached. A full cache is emptied, because active topics return at once.
const REMEMBERED_TOPICS: usize = 16_384;
/// Approximate size of the cache, bytes. Without this limit, a client could fill the memory with topics of 64 KiB, or
/// with topics that match very many subscribers.
const REMEMBERED_BYTES: usize = 16 << 20;
/// What a cached topic takes besides its text and its matches, bytes: its slot in a half-empty table, and their counts.
const REMEMBERED_OVERHEAD: usize = 80;
/// Larger matches are not cached: delivering to so many receivers costs more than finding them.
const REMEMBERED_MATCH_BYTES: usize = 1 << 20;
/// Comparing a topic with so many bytes of exceptions counts as one step of a look-up.
const EXCEPTION_STEP_BYTES: usize = 16;

/// A subscriber in the index. Under each filter, connections come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Subscriber {
    /// A connection of this worker.
    Connection(Need, ConnKey),
    /// Subscribers at the end of a route.
    Route(Need, RouteIndex),
    /// The members of a shared subscription, here or elsewhere.
    Group(GroupId),
}

/// One tenant on one worker.
#[derive(Debug)]
pub struct Tenant {
    broker: BrokerId,
    index: Index<Subscriber, Options>,
    /// The filters of other workers, nodes and shards that have fingerprints. The others are in `index`.
    elsewhere: Option<Elsewhere>,
    /// The filters of full queues that have exceptions, each with its route and its whole text.
    full_queues: Index<(RouteIndex, Arc<str>), ()>,
    fanouts: Fanouts,
    /// The filters that each route has in `index`, `full_queues` and `fanouts`. Removing a route then needs no scan of these.
    texts: BTreeMap<RouteIndex, BTreeSet<Arc<str>>>,
    groups: Groups,
    /// By need and filter, with the `$share` prefix of shared ones.
    untold: [BTreeMap<Arc<str>, Untold>; Need::ALL.len()],
    remembered: HashMap<Box<str>, Arc<Matches>, Seeded>,
    remembered_bytes: usize,
    /// Steps of costly look-ups that no tick has repaid yet.
    debt: usize,
    /// Rises with every change of the index. Matches that are cached elsewhere are valid for one generation.
    generation: u64,
    /// Whether the index has a filter below [`DROPPED`].
    wants_dropped: bool,
    connections: u32,
    /// Subscriptions of connections and sessions.
    subscriptions: u64,
    /// Those among them whose filter begins with [`SYS`].
    to_figures: u64,
    shared_subscriptions: u64,
    delivered: Delivered,
    pub(super) redelivery: Redelivery,
    pub(super) account: Account,
    pub(super) kept_bytes: KeptBytes,
    counts: Counts,
    /// The part of `counts` that the node's meter has, or is about to get.
    metered: Traffic,
    /// The strategy for choosing members of shared subscriptions, for messages without a publishing client.
    strategy: ShareStrategy,
    /// The settings of the client that connected last.
    settings: Option<Arc<Settings>>,
}

impl Tenant {
    /// A tenant without subscribers. Its counters continue from `counts`.
    pub(super) fn new(broker: BrokerId, seed: u64, counts: Counts) -> Self {
        Self {
            broker,
            index: Index::new(seed),
            elsewhere: None,
            full_queues: Index::new(seed),
            fanouts: Fanouts::new(seed),
            texts: BTreeMap::new(),
            groups: Groups::default(),
            untold: Default::default(),
            remembered: HashMap::with_hasher(Seeded::new(seed)),
            remembered_bytes: 0,
            debt: 0,
            generation: 0,
            wants_dropped: false,
            connections: 0,
            subscriptions: 0,
            to_figures: 0,
            shared_subscriptions: 0,
            delivered: Delivered::default(),
            redelivery: Redelivery::default(),
            account: Account::default(),
            kept_bytes: KeptBytes::default(),
            metered: counts.traffic(),
            counts,
            strategy: ShareStrategy::default(),
            settings: None,
        }
    }

    /// The tenant's ID in the cluster.
    pub fn broker(&self) -> BrokerId {
        self.broker
    }

    /// Whether it has no clients, subscriptions or messages on this worker.
    pub(super) fn is_idle(&self) -> bool {
        let has_filters = !self.index.is_empty() || self.elsewhere.is_some() || !self.full_queues.is_empty();
        self.connections == 0 && !has_filters && !self.fanouts.has_routes() && self.redelivery.is_empty()
    }

    /// Whether a client here is subscribed to a filter that begins with [`SYS`].
    pub fn wants_figures(&self) -> bool {
        self.to_figures > 0
    }

    /// Whether anybody in the cluster is subscribed to reports of dropped messages.
    pub fn wants_dropped(&self) -> bool {
        self.wants_dropped
    }

    /// The same settings, in memory that the tenant's clients share.
    pub fn shared(&mut self, settings: Arc<Settings>) -> Arc<Settings> {
        let shared = self.settings.take().filter(|known| *known == settings).unwrap_or(settings);
        self.settings.insert(shared).clone()
    }

    /// Changes with every change of the subscriptions.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The QoS 2 messages that its subscribers here have got.
    pub fn delivered(&mut self) -> &mut Delivered {
        &mut self.delivered
    }

    /// The receivers of messages on `topic`.
    pub fn matches(&mut self, topic: &str) -> Arc<Matches> {
        if let Some(known) = self.remembered.get(topic) {
            return known.clone();
        }
        let found = Arc::new(self.find(topic));
        let bytes = REMEMBERED_OVERHEAD + topic.len() + found.bytes();
        if bytes > REMEMBERED_MATCH_BYTES {
            return found;
        }
        if self.remembered.len() >= REMEMBERED_TOPICS || self.remembered_bytes + bytes > REMEMBERED_BYTES {
            self.forget_matches();
        }
        self.remembered.insert(topic.into(), found.clone());
        self.remembered_bytes += bytes;
        found
    }

    pub(super) fn forget_matches(&mut self) {
        self.remembered.clear();
        self.remembered.shrink_to_fit();
        self.remembered_bytes = 0;
    }

    fn find(&mut self, topic: &str) -> Matches {
        let mut receivers: Vec<Receiver> = Vec::new();
        let (mut by_need, mut groups) = (Need::ALL.map(|_| Vec::new()), Vec::new());
        let steps = self.index.for_each_match(topic, |subscriber, options| match subscriber {
            Subscriber::Route(need, route) => by_need[*need as usize].push(*route),
            Subscriber::Group(group) => groups.push(*group),
            Subscriber::Connection(_, conn) => receivers.push(Receiver {
                conn: *conn,
                qos: options.qos,
                no_local: options.no_local,
                retain_as_published: options.retain_as_published,
                ids: options.id.into_iter().collect(),
                own: None,
            }),
        });
        let hashed = self.elsewhere.as_ref().map_or(0, |elsewhere| elsewhere.find(topic, &mut by_need));
        let (broadcasts, announced) = self.fanouts.find(topic);
        self.count_steps(topic, steps + hashed + announced);
        let [mut routes, copies, unqueued] = by_need;
        let named = self.groups.take_partitions(&mut groups, topic);
        routes.extend(&named);
        routes.extend(groups.iter().filter_map(|group| self.groups.get(*group)).flat_map(|group| &group.queues));
        routes.sort_unstable();
        routes.dedup();
        receivers.sort_by_key(|m| m.conn);
        receivers.dedup_by(|next, first| {
            let same = next.conn == first.conn;
            if same {
                first.merge(next);
            }
            same
        });
        let mut split = |kind| routes.split_off(routes.partition_point(|route| *route < kind));
        let (fanouts, shards, mut full_queues) = (split(TO_FANOUT), split(TO_SHARD), split(TO_FULL_QUEUES));
        let (awaited, for_all) = (add_new(&mut routes, copies), add_new(&mut routes, unqueued));
        self.add_full_queues_with_exceptions(topic, &mut full_queues);
        Matches { receivers, routes, awaited, for_all, broadcasts, shards, named, fanouts, full_queues, groups }
    }

    /// Adds the routes of the full queues that would get `topic` despite the exceptions of their filters.
    fn add_full_queues_with_exceptions(&mut self, topic: &str, routes: &mut Vec<RouteIndex>) {
        if self.full_queues.is_empty() {
            return;
        }
        let mut compared = 0;
        let steps = self.full_queues.for_each_match(topic, |(route, text), ()| {
            if !routes.contains(route) {
                compared += text.len();
                if FilterWithExceptions::parse(text).is_some_and(|filter| !filter.excepts(topic)) {
                    routes.push(*route);
                }
            }
        });
        self.count_steps(topic, steps + compared / EXCEPTION_STEP_BYTES);
    }

    fn changed(&mut self) {
        self.generation += 1;
        self.wants_dropped = self.index.has_first_level(DROPPED);
        self.forget_matches();
    }

    /// The group of a shared subscription. `filter` includes the `$share` prefix.
    pub fn find_group(&self, filter: &str) -> Option<GroupId> {
        self.groups.find(filter)
    }

    /// The group with this index.
    pub fn group_at(&self, group: GroupId) -> Option<&Group> {
        self.groups.get(group)
    }

    /// The member got a message. The next one goes to another member.
    pub fn delivered_to(&mut self, group: GroupId, conn: ConnKey) {
        self.groups.delivered_to(group, conn);
    }

    /// Notes that a message was sent to the group's members at `route`.
    pub fn sent_to(&mut self, group: GroupId, route: RouteIndex, now: Moment) {
        self.groups.sent_to(group, route, now);
    }

    /// The group of a shared filter, created if there is none.
    fn group(&mut self, filter: &Arc<str>) -> GroupId {
        if let Some(known) = self.groups.find(filter) {
            return known;
        }
        let group = self.groups.add(filter.clone());
        self.index.insert(inner(filter).into(), Subscriber::Group(group), ELSEWHERE);
        self.kept_bytes.filters += kept_bytes::of_entry(filter);
        self.changed();
        group
    }

    /// A group has got `route`, or has lost it. Matches name only the route to its queue.
    fn queue_changed(&mut self, route: RouteIndex) {
        if route >= TO_SHARD {
            self.changed();
        }
    }

    /// Removes a group without members.
    fn forget_group(&mut self, group: GroupId) {
        if let Some(filter) = self.groups.remove_idle(group) {
            self.index.remove(inner(&filter), &Subscriber::Group(group));
            self.kept_bytes.filters -= kept_bytes::of_entry(&filter);
            self.changed();
        }
    }

    /// Replaces the fingerprints. `route_to` gives `None` for this worker.
    pub fn set_fingerprints(
        &mut self,
        filters: &Fingerprints<(Holder, Need)>,
        route_to: impl FnMut(Holder) -> Option<RouteIndex>,
    ) {
        self.elsewhere = Elsewhere::next(self.elsewhere.take(), filters, route_to);
        self.changed();
    }

    /// The worker or node at the end of `route` has subscribers of `filter`, or members if it is shared.
    pub fn add_route(&mut self, route: RouteIndex, filter: &Arc<str>, need: Need) {
        if is_shared(filter) {
            let group = self.group(filter);
            self.groups.add_route(group, route);
            return self.queue_changed(route);
        }
        self.remove_route(route, filter);
        let is_new = if let Some(parsed) = FilterWithExceptions::parse(filter) {
            self.full_queues.insert(parsed.filter.into(), (route, filter.clone()), ()).is_none()
        } else if let Some(fanout) = Fanout::parse(filter) {
            self.fanouts.add_route(route, fanout)
        } else {
            self.index.insert(filter.clone(), Subscriber::Route(need, route), ELSEWHERE).is_none()
        };
        if is_new {
            self.texts.entry(route).or_default().insert(filter.clone());
            self.kept_bytes.filters += kept_bytes::of_entry(filter);
        }
        self.changed();
    }

    /// Removes the filters of `route` that are kept as text.
    pub(super) fn clear_route(&mut self, route: RouteIndex) {
        let filters = self.texts.remove(&route).unwrap_or_default();
        for filter in filters.iter().chain(&self.groups.on_route(route)) {
            self.remove_route(route, filter);
        }
    }

    /// The worker or node at the end of `route` has no subscribers of `filter` any more.
    pub fn remove_route(&mut self, route: RouteIndex, filter: &str) {
        if let Some(group) = self.groups.find(filter) {
            self.groups.remove_route(group, route);
            self.forget_group(group);
            return self.queue_changed(route);
        }
        let was_known = if let Some(parsed) = FilterWithExceptions::parse(filter) {
            self.full_queues.remove(parsed.filter, &(route, filter.into())).is_some()
        } else if let Some(fanout) = Fanout::parse(filter) {
            self.fanouts.remove_route(route, fanout)
        } else {
            Need::ALL.iter().any(|need| self.index.remove(filter, &Subscriber::Route(*need, route)).is_some())
        };
        if was_known {
            self.texts.entry(route).and_modify(|texts| _ = texts.remove(filter));
            self.kept_bytes.filters -= kept_bytes::of_entry(filter);
        }
        self.changed();
    }
}

/// Appends those of `more` that `routes` lacks. Returns how many routes there were before.
fn add_new(routes: &mut Vec<RouteIndex>, mut more: Vec<RouteIndex>) -> usize {
    more.retain(|route| !routes.contains(route));
    more.sort_unstable();
    more.dedup();
    let before = routes.len();
    match before {
        0 => *routes = more,
        _ => routes.append(&mut more),
    }
    before
}

/// Options for subscriptions at other workers and nodes, which apply the real options themselves.
const ELSEWHERE: Options = Options { qos: QoS::ExactlyOnce, no_local: false, retain_as_published: true, id: None };

/// Whether a valid filter belongs to a shared subscription.
pub fn is_shared(filter: &str) -> bool {
    filter.starts_with("$share/")
}

/// The filter without its `$share` prefix.
fn inner(filter: &str) -> &str {
    validate_filter(filter).map_or(filter, |parsed| parsed.filter)
}

#[cfg(test)]
mod tests;
