//! `$SYS` topics: figures about a broker on this node, and about the cluster, for the broker's own clients. Workers
//! report figures only of brokers that have a subscriber to such topics.

mod load;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, NodeId, WorkerId};
use rookery_base::topics::matches;
use rookery_shard::QueueSize;
use rookery_shard::worker_api::Counters;

use self::load::Load;
use super::clients::{Answer, Client};
use super::keys::TenantIndex;
use super::tenants::{Figures, Receiver, SYS};
use super::{ConnKey, Core, DropReason};
use crate::mqtt::codec::{PublishProperties, PublishRef, QoS};
use crate::mqtt::session::{Delivery, Message};

/// Workers report the figures of a broker until this long after the last request. Several ticks.
const WATCHED_FOR: Duration = Duration::from_secs(2);
/// All workers and shards have reported after this time, unless one is stuck.
const REPORTED_WITHIN: Duration = Duration::from_millis(500);

/// Figures that the node knows, and its workers do not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// Time since the node began to serve.
    pub uptime: Duration,
    /// The broker's retained messages.
    pub retained: usize,
    /// Its retained messages and those in its queues on disk, in the whole cluster.
    pub stored: QueueSize,
    /// This node.
    pub node: NodeId,
    /// Nodes whose lease is live.
    pub live: usize,
    /// All nodes.
    pub members: usize,
}

/// Where the workers of a node exchange their figures. All calls are short.
pub trait Bulletin: Send + std::fmt::Debug {
    /// How often figures are published.
    fn interval(&self) -> Duration;
    /// How many workers report.
    fn workers(&self) -> usize;
    /// The node's own figures.
    fn facts(&self, broker: BrokerId) -> Facts;
    /// Requests reports of the broker's figures until `until`.
    fn watch(&mut self, broker: BrokerId, until: Moment);
    /// The brokers whose figures are requested.
    fn watched(&mut self, now: Moment) -> Vec<BrokerId>;
    /// Reports a worker's figures of a broker.
    fn report(&mut self, broker: BrokerId, worker: WorkerId, figures: Figures);
    /// What is known of a requested broker.
    fn overview(&self, broker: BrokerId) -> Overview;
}

/// The figures of a broker.
#[derive(Clone, Debug, Default)]
pub struct Overview {
    /// The sums of the reports of this node's workers.
    pub figures: Figures,
    load: Load,
    /// The sums of all live nodes, if each has responded.
    totals: Option<Counters>,
    /// The sessions without a connection in the whole cluster, if each shard has counted them. They belong to no node.
    pub offline: Option<u64>,
}

/// The requested brokers.
#[derive(Debug, Default)]
pub struct Watched(BTreeMap<BrokerId, Watch>);

#[derive(Debug, Default)]
struct Watch {
    /// The end of the request.
    until: Moment,
    reports: BTreeMap<WorkerId, Figures>,
    load: Load,
    totals: Option<Counters>,
    offline: Option<u64>,
    /// When the other nodes are asked next.
    totals_due: Moment,
}

fn sum(reports: &BTreeMap<WorkerId, Figures>) -> Figures {
    reports.values().fold(Figures::default(), Figures::and)
}

/// The core's state for `$SYS` topics.
#[derive(Debug, Default)]
pub(super) struct System {
    bulletin: Option<Box<dyn Bulletin>>,
    /// New subscriptions that wait for their first figures. Bounded by the number of subscriptions.
    fresh: BTreeSet<(ConnKey, Arc<str>)>,
    /// Schedules of the brokers that have subscribers.
    schedules: BTreeMap<BrokerId, Schedule>,
}

/// When a broker's subscribers get figures.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    /// When all workers have reported.
    ready: Moment,
    /// When the figures are published next.
    next: Moment,
}

impl Watched {
    /// See [`Bulletin::watch`].
    pub fn watch(&mut self, broker: BrokerId, until: Moment) {
        self.0.entry(broker).or_default().until = until;
    }

    /// See [`Bulletin::watched`].
    pub fn watched(&mut self, now: Moment) -> Vec<BrokerId> {
        self.0.retain(|_, watch| watch.until >= now);
        for Watch { load, reports, .. } in self.0.values_mut() {
            load.sample(now, || sum(reports));
        }
        self.0.keys().copied().collect()
    }

    /// See [`Bulletin::report`].
    pub fn report(&mut self, broker: BrokerId, worker: WorkerId, figures: Figures) {
        if let Some(watch) = self.0.get_mut(&broker) {
            watch.reports.insert(worker, figures);
        }
    }

    /// See [`Bulletin::overview`].
    pub fn overview(&self, broker: BrokerId) -> Overview {
        let Some(watch) = self.0.get(&broker) else { return Overview::default() };
        Overview {
            figures: sum(&watch.reports),
            load: watch.load.clone(),
            totals: watch.totals,
            offline: watch.offline,
        }
    }

    /// The brokers whose totals of all nodes are due, sorted. They are due again after `every`.
    pub fn take_due_totals(&mut self, now: Moment, every: Duration) -> Vec<BrokerId> {
        let mut due = Vec::new();
        for (broker, watch) in self.0.iter_mut().filter(|(_, watch)| watch.totals_due <= now) {
            watch.totals_due = now + every;
            due.push(*broker);
        }
        due
    }

    /// Stores the sums of all nodes' counters, and the number of offline sessions. `None`: a part is missing.
    pub fn set_totals(&mut self, broker: BrokerId, totals: Option<Counters>, offline: Option<u64>) {
        if let Some(watch) = self.0.get_mut(&broker) {
            watch.totals = totals;
            watch.offline = offline;
        }
    }
}

impl Core {
    /// Publishes figures from now on. Must be called before the first connection.
    pub fn publish_figures(&mut self, bulletin: Box<dyn Bulletin>) {
        self.system.bulletin = Some(bulletin);
    }

    /// SUBACK was sent. The subscriber now gets the current figures, like retained messages.
    pub(super) fn send_first_figures(&mut self, key: ConnKey, answer: &Answer) {
        let now = self.clock;
        let filters = answer.reads.iter().filter(|(slot, filter)| answer.grants(*slot) && filter.starts_with(SYS));
        let fresh: Vec<_> = filters.map(|(_, filter)| (key, filter.clone())).collect();
        let Some(tenant) = self.clients.served(key).map(Client::tenant) else { return };
        if fresh.is_empty() {
            return;
        }
        let Some(mut bulletin) = self.system.bulletin.take() else { return };
        let broker = self.tenants[tenant].broker();
        let lacks_reports = bulletin.workers() > 1 || bulletin.overview(broker).offline.is_none();
        let wait = if lacks_reports { REPORTED_WITHIN } else { Duration::ZERO };
        let schedule = Schedule { ready: now + wait, next: now + bulletin.interval() };
        self.system.schedules.entry(broker).or_insert(schedule);
        bulletin.watch(broker, now + WATCHED_FOR);
        bulletin.report(broker, self.worker, self.tenants.figures(broker));
        self.system.fresh.extend(fresh);
        self.publish_to_fresh(now, bulletin.as_ref());
        self.system.bulletin = Some(bulletin);
    }

    /// At each tick: reports requested figures, and publishes figures that are due.
    pub(super) fn tick_system(&mut self, now: Moment) {
        let Some(mut bulletin) = self.system.bulletin.take() else { return };
        for broker in bulletin.watched(now) {
            bulletin.report(broker, self.worker, self.tenants.figures(broker));
        }
        let (every, mut due, mut schedules) = (bulletin.interval(), Vec::new(), BTreeMap::new());
        // Members of shared subscriptions get no figures.
        for (index, tenant) in self.tenants.iter().filter(|(_, tenant)| tenant.wants_figures()) {
            let broker = tenant.broker();
            let mut schedule =
                self.system.schedules.get(&broker).copied().unwrap_or(Schedule { ready: now, next: now + every });
            bulletin.watch(broker, now + WATCHED_FOR);
            if now >= schedule.next {
                schedule.next = now + every;
                due.push(index);
            }
            schedules.insert(broker, schedule);
        }
        self.system.schedules = schedules;
        for tenant in due {
            self.publish_to_all(now, tenant, bulletin.as_ref());
        }
        self.publish_to_fresh(now, bulletin.as_ref());
        self.system.bulletin = Some(bulletin);
    }

    fn publish_to_all(&mut self, now: Moment, tenant: TenantIndex, bulletin: &dyn Bulletin) {
        for (topic, value) in values(self.tenants[tenant].broker(), bulletin) {
            let found = self.tenants[tenant].matches(&topic);
            for matched in &found.receivers {
                self.publish_figure(now, matched, &topic, &value, matched.retain_as_published);
            }
        }
    }

    fn publish_to_fresh(&mut self, now: Moment, bulletin: &dyn Bulletin) {
        let mut waiting = BTreeSet::new();
        for (key, filter) in std::mem::take(&mut self.system.fresh) {
            let Some(tenant) = self.clients.served(key).map(Client::tenant) else { continue };
            let tenant = &self.tenants[tenant];
            // The client may have unsubscribed.
            let Some(options) = tenant.options(key, &filter) else { continue };
            if self.system.schedules.get(&tenant.broker()).is_some_and(|schedule| now < schedule.ready) {
                waiting.insert((key, filter));
                continue;
            }
            let (qos, ids) = (options.qos, options.id.into_iter().collect());
            let matched = Receiver { conn: key, qos, no_local: false, retain_as_published: true, ids, own: None };
            for (topic, value) in values(tenant.broker(), bulletin) {
                if matches(&filter, &topic) {
                    self.publish_figure(now, &matched, &topic, &value, true);
                }
            }
        }
        self.system.fresh = waiting;
    }

    /// Sends a figure to a client, if it is connected: later the figure would be outdated.
    fn publish_figure(&mut self, now: Moment, to: &Receiver, topic: &str, value: &str, retain: bool) {
        let Some(tenant) = self.clients.served(to.conn).map(Client::tenant) else { return };
        let publish = PublishRef {
            dup: false,
            qos: QoS::AtMostOnce,
            retain: true,
            topic,
            packet_id: None,
            properties: PublishProperties::default(),
            payload: value.as_bytes(),
        };
        let mut message = Message::new(topic, &publish);
        match self.clients.deliver_own(now, to.conn, &mut message, to.qos, retain, &to.ids) {
            Some(Delivery::Written | Delivery::Queued) => {
                self.stats.publishes_delivered += 1;
                self.tenants[tenant].count_delivered(1, value.len() as u64);
            }
            Some(Delivery::Dropped(why)) => self.count_dropped(tenant, DropReason::Subscriber(why), 1),
            None => {}
        }
        self.clients.mark_dirty(to.conn);
    }
}

/// All topics with their current values.
fn values(broker: BrokerId, bulletin: &dyn Bulletin) -> Vec<(String, String)> {
    let facts = bulletin.facts(broker);
    let Overview { figures, load, totals, offline } = bulletin.overview(broker);
    let Figures { counts, connected, subscriptions, shared_subscriptions } = figures;
    let own = [
        ("version", concat!("rookery version ", env!("CARGO_PKG_VERSION")).to_owned()),
        ("uptime", format!("{} seconds", facts.uptime.as_secs())),
        ("clients/connected", connected.to_string()),
        ("clients/active", connected.to_string()),
        ("clients/maximum", load.peak.max(connected).to_string()),
        ("subscriptions/count", subscriptions.to_string()),
        ("shared_subscriptions/count", shared_subscriptions.to_string()),
        ("retained messages/count", facts.retained.to_string()),
        ("messages/stored", facts.stored.messages.to_string()),
        ("store/messages/count", facts.stored.messages.to_string()),
        ("store/messages/bytes", facts.stored.bytes.to_string()),
        ("messages/received", counts.received.to_string()),
        ("messages/sent", counts.sent.to_string()),
        ("bytes/received", counts.bytes_received.to_string()),
        ("bytes/sent", counts.bytes_sent.to_string()),
        ("publish/bytes/received", counts.payload_received.to_string()),
        ("publish/bytes/sent", counts.payload_sent.to_string()),
        ("publish/messages/received", counts.received.to_string()),
        ("publish/messages/sent", counts.sent.to_string()),
        ("publish/messages/dropped", counts.dropped.values().sum::<u64>().to_string()),
    ];
    let cluster = [
        ("node", facts.node.0.to_string()),
        ("nodes/live", facts.live.to_string()),
        ("nodes/total", facts.members.to_string()),
    ];
    let named = |below: &str, name: &str| format!("{SYS}{below}/{name}");
    let mut all: Vec<_> = own.into_iter().map(|(name, value)| (named("broker", name), value)).collect();
    for (reason, n) in counts.dropped {
        all.push((named("broker/publish/messages/dropped", reason.label()), n.to_string()));
    }
    all.extend(cluster.into_iter().map(|(name, value)| (named("cluster", name), value)));
    all.extend(load.values().into_iter().map(|(name, value)| (named("broker/load", &name), value)));
    if let Some(offline) = offline {
        let clients = [("disconnected", offline), ("inactive", offline), ("total", offline + connected)];
        all.extend(clients.map(|(name, value)| (named("broker/clients", name), value.to_string())));
        all.extend(totals.map(|it| (named("cluster", "clients/total"), (it.connections + offline).to_string())));
    }
    if let Some(totals) = totals {
        let sums = [
            ("clients/connected", totals.connections),
            ("messages/received", totals.received),
            ("messages/sent", totals.sent),
            ("publish/messages/dropped", totals.dropped),
            ("bytes/received", totals.bytes_received),
            ("bytes/sent", totals.bytes_sent),
        ];
        all.extend(sums.map(|(name, value)| (named("cluster", name), value.to_string())));
    }
    all
}
