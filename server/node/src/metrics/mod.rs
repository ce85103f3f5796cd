//! Turns the counters of a node's parts into metrics.

mod load;
mod memory;
pub mod moves;
pub mod queues;
pub mod sys_topics;
pub mod usage;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rookery_base::ids::{BrokerId, NodeId};
use rookery_broker::core::{DropReason, Dropped};
use rookery_broker::{Accountant, WorkerStats};
use rookery_cluster::forward::Forward;
use rookery_edge::listeners::{Counters, ListenerStats};
use rookery_metadata::State;
use rookery_net::TlsPeerChannels;
use rookery_storage::retained::store::Store;
use rookery_telemetry::Page;

pub use self::load::load;
pub use self::memory::budgets;

/// Every reason is reported from 0 on. Prometheus sees no increase in a counter that appears with its first value.
const DROP_REASONS: [DropReason; 24] = [
    DropReason::Subscriber(Dropped::TooLarge),
    DropReason::Subscriber(Dropped::SlowSubscriber),
    DropReason::Subscriber(Dropped::QueueFull),
    DropReason::Subscriber(Dropped::Expired),
    DropReason::Subscriber(Dropped::Offline),
    DropReason::Subscriber(Dropped::Forbidden),
    DropReason::Subscriber(Dropped::SessionEnded),
    DropReason::Displaced,
    DropReason::QueuesFull,
    DropReason::Removed,
    DropReason::BrokerMemory,
    DropReason::NodeMemory,
    DropReason::DestinationStuck,
    DropReason::DestinationExpired,
    DropReason::NoShareMember,
    DropReason::ShareUnfinished,
    DropReason::RetainedFull,
    DropReason::DiskFull,
    DropReason::ClockAhead,
    DropReason::Corrupt,
    DropReason::PublishRate,
    DropReason::HookDropped,
    DropReason::HookFailed,
    DropReason::HookBehind,
];

/// The labels that name a broker. They are empty without one.
fn broker_labels(state: &State, broker: Option<BrokerId>) -> [(&'static str, String); 2] {
    let broker = broker.and_then(|id| state.broker(id));
    let names = broker.and_then(|it| Some([state.namespace(it.namespace)?.name.to_string(), it.name.to_string()]));
    let [namespace, broker] = names.unwrap_or_default();
    [("namespace", namespace), ("broker", broker)]
}

/// Counters of the parts that serve clients.
#[derive(Clone)]
pub struct ServingStats {
    pub workers: Vec<WorkerStats>,
    pub forward: Forward,
    pub accountant: Arc<Accountant>,
    pub retained: Store,
}

impl ServingStats {
    pub fn metrics(&self, page: &mut Page) {
        workers(self, page);
        forward(&self.forward, page);
        buffers(&self.accountant, page);
        retained(&self.retained, page);
    }
}

/// Counters of the ports for clients.
pub struct PortStats {
    pub listeners: Counters,
}

impl PortStats {
    pub fn metrics(&self, page: &mut Page) {
        listeners(&self.listeners, page);
    }
}

pub fn links(peers: &TlsPeerChannels, (own, state): (NodeId, &State), page: &mut Page) {
    let stats = peers.link_stats();
    let count = |c: &std::sync::atomic::AtomicU64| c.load(Ordering::Relaxed);
    let labels = |(peer, relay): (NodeId, NodeId)| [("peer", peer.to_string()), ("relay", relay.to_string())];
    page.gauges(
        "rookery_link_relayed",
        "Nodes that this node cannot reach directly, each with the node that relays their connections.",
        peers.relayed().into_iter().map(|link| (labels(link), 1)),
    );
    page.counters(
        "rookery_link_changes_total",
        "Times that the network path to another node broke and was relayed, and times that it worked again.",
        [("broken", &stats.broken), ("healed", &stats.healed)].map(|(to, n)| ([("to", to.to_owned())], count(n))),
    );
    let traffic = stats.traffic.lock().clone().into_iter().flat_map(|(peer, traffic)| {
        let [here, there] = [own, peer].map(|node| state.node(node).map_or("", |it| &it.card.region));
        let span = if here == there { "within_region" } else { "between_regions" };
        [("sent", &traffic.sent), ("received", &traffic.received)].map(|(direction, bytes)| {
            let labels =
                [("direction", direction), ("peer", &peer.to_string()), ("peer_region", there), ("span", span)];
            (labels.map(|(name, value)| (name, value.to_owned())), count(bytes))
        })
    });
    page.counters(
        "rookery_link_bytes_total",
        "Bytes of the connections that this node has opened to another node.",
        traffic,
    );
    let relaying = "Connections between other nodes that this node relays.";
    page.gauge("rookery_relayed_connections", relaying, count(&stats.relaying));
    page.counter(
        "rookery_relayed_bytes_total",
        "Bytes that this node relayed between other nodes.",
        count(&stats.relayed_bytes),
    );
    let full = "Connections between other nodes that this node refused to relay because there were too many.";
    page.counter("rookery_relay_refused_total", full, count(&stats.relay_full));
}

fn workers(serving: &ServingStats, page: &mut Page) {
    let stats: Vec<_> = serving.workers.iter().map(WorkerStats::read).collect();
    let sum = |of: fn(&rookery_broker::core::Stats) -> u64| stats.iter().map(|(s, _)| of(s)).sum::<u64>();
    page.gauges(
        "rookery_connections",
        "Connections of clients, by worker.",
        stats.iter().enumerate().map(|(id, (_, n))| ([("worker", id.to_string())], *n)),
    );
    page.counter(
        "rookery_connections_opened_total",
        "Client connections that workers have opened.",
        sum(|s| s.connections_opened),
    );
    page.counter("rookery_clients_admitted_total", "Clients admitted.", sum(|s| s.clients_admitted));
    page.counter("rookery_publishes_received_total", "PUBLISH packets from clients.", sum(|s| s.publishes_received));
    page.counter(
        "rookery_payload_bytes_received_total",
        "Payload bytes of PUBLISH packets from clients.",
        sum(|s| s.payload_bytes_received),
    );
    page.counter("rookery_publishes_delivered_total", "PUBLISH packets to clients.", sum(|s| s.publishes_delivered));
    page.counter(
        "rookery_publishes_forwarded_total",
        "Publishes sent to other workers and nodes.",
        sum(|s| s.publishes_forwarded),
    );
    page.counter(
        "rookery_publishers_paused_total",
        "Times that reading from a publisher paused for admission, or because a destination's queue was full.",
        sum(|s| s.publishers_paused),
    );
    page.counter(
        "rookery_claims_not_awaited_total",
        "Lost connections whose client could reconnect before every node had accepted its last publishes.",
        sum(|s| s.claims_not_awaited),
    );
    page.counter(
        "rookery_client_events_total",
        "Client events that this node published, including duplicates.",
        sum(|s| s.events_published),
    );
    page.counter(
        "rookery_drops_unreported_total",
        "Dropped publishes that subscribers below $dropped/ were not told of.",
        sum(|s| s.drops_unreported),
    );
    page.counter(
        "rookery_publishes_redelivered_total",
        "Publishes of shared subscriptions that went to another member because the first one was offline.",
        sum(|s| s.publishes_redelivered),
    );
    page.counter(
        "rookery_barrier_timeouts_total",
        "SUBSCRIBEs that not every node confirmed in time.",
        sum(|s| s.barrier_timeouts),
    );
    page.counter("rookery_protocol_errors_total", "Malformed packets and protocol errors.", sum(|s| s.protocol_errors));
    let mut impossible = std::collections::BTreeMap::<&str, u64>::new();
    stats.iter().flat_map(|(s, _)| &s.impossible).for_each(|(state, n)| *impossible.entry(state).or_default() += n);
    page.counters(
        "rookery_impossible_states_total",
        "Violations of internal invariants.",
        impossible.into_iter().map(|(state, n)| ([("state", state.to_owned())], n)),
    );
    let mut dropped: std::collections::BTreeMap<&str, u64> = DROP_REASONS.iter().map(|why| (why.label(), 0)).collect();
    let (mut refused, mut sent) = (std::collections::BTreeMap::new(), std::collections::BTreeMap::new());
    let mut publishes_refused = std::collections::BTreeMap::new();
    for (s, _) in &stats {
        s.dropped.iter().for_each(|(why, n)| *dropped.entry(why.label()).or_default() += n);
        s.clients_refused.iter().for_each(|(code, n)| *refused.entry(*code).or_insert(0) += n);
        s.publishes_refused.iter().for_each(|(code, n)| *publishes_refused.entry(*code).or_insert(0) += n);
        s.disconnects_sent.iter().for_each(|(code, n)| *sent.entry(*code).or_insert(0) += n);
    }
    let mut offences = std::collections::BTreeMap::<&str, u64>::new();
    memory::filters(&stats, page);
    stats.iter().flat_map(|(s, _)| &s.transport_errors).for_each(|(why, n)| *offences.entry(why).or_default() += n);
    let reason = |(why, n): (&str, u64)| ([("reason", why.to_owned())], n);
    page.counters(
        "rookery_websocket_errors_total",
        "Connections closed because the client violated the WebSocket protocol, by reason.",
        offences.into_iter().map(reason),
    );
    page.counters(
        "rookery_publishes_dropped_total",
        "Publishes not delivered, by reason.",
        dropped.into_iter().map(reason),
    );
    let code = |(code, n): (u8, u64)| ([("code", format!("{code:#04x}"))], n);
    page.counters(
        "rookery_clients_refused_total",
        "CONNECTs refused, by reason code of the CONNACK.",
        refused.into_iter().map(code),
    );
    page.counters(
        "rookery_publishes_refused_total",
        "Publishes refused, by reason code of the PUBACK or PUBREC.",
        publishes_refused.into_iter().map(code),
    );
    page.counters(
        "rookery_disconnects_total",
        "Connections closed by the server, by reason code.",
        sent.into_iter().map(code),
    );
}

fn buffers(accountant: &Accountant, page: &mut Page) {
    page.gauge(
        "rookery_buffered_bytes",
        "Bytes of messages buffered on this node, of all brokers.",
        accountant.total(),
    );
    page.gauge(
        "rookery_body_bytes",
        "Bytes of large message bodies that wait for clients, each counted once.",
        accountant.body_bytes(),
    );
    page.gauges(
        "rookery_broker_buffered_bytes",
        "Bytes of messages buffered on this node, for each broker with 1 MiB or more.",
        accountant.large().into_iter().map(|(broker, bytes)| ([("broker", broker.to_string())], bytes)),
    );
}

fn forward(forward: &Forward, page: &mut Page) {
    let stats = forward.stats();
    page.counters(
        "rookery_forward_total",
        "Events on the streams that forward publishes between nodes, by kind.",
        stats.named().into_iter().map(|(what, n)| ([("what", what.to_owned())], n)),
    );
}

fn listeners(counters: &Counters, page: &mut Page) {
    let all = counters.read();
    let mut counter = |name, help, of: fn(&ListenerStats) -> u64| {
        page.counters(name, help, all.iter().map(|(at, stats)| ([("listener", (*at).to_owned())], of(stats))));
    };
    counter("rookery_listener_accepted_total", "Sockets accepted.", |s| s.accepted);
    counter("rookery_listener_handed_over_total", "Accepted sockets that became client connections.", |s| {
        s.handed_over
    });
    counter("rookery_listener_resumed_total", "TLS sessions that were resumed.", |s| s.resumed);
    counter("rookery_listener_accept_errors_total", "Errors of the system when it accepted a socket.", |s| {
        s.accept_errors
    });
    page.gauges(
        "rookery_listener_waiting_handshakes",
        "Clients that wait for their TLS handshake.",
        all.iter().map(|(at, stats)| ([("listener", (*at).to_owned())], stats.waiting)),
    );
    let labels = |at: &str, why: &str| [("listener", at.to_owned()), ("reason", why.to_owned())];
    page.counters(
        "rookery_listener_refused_total",
        "Sockets closed at once, by reason.",
        all.iter().flat_map(|(at, s)| s.refused.iter().map(move |(why, n)| (labels(at, why.label()), *n))),
    );
    page.counters(
        "rookery_listener_handshake_failures_total",
        "Accepted sockets whose handshake failed, by reason.",
        all.iter().flat_map(|(at, s)| s.handshake_failures.iter().map(move |(why, n)| (labels(at, why.label()), *n))),
    );
}

fn retained(store: &Store, page: &mut Page) {
    let (totals, stats) = (store.totals(), store.stats());
    page.gauge("rookery_retained_messages", "Retained messages of all brokers.", totals.messages);
    page.gauge(
        "rookery_retained_tombstones",
        "Tombstones of deleted retained messages on this node.",
        totals.records - totals.messages,
    );
    page.gauge("rookery_retained_bytes", "Bytes of retained messages and their topics.", totals.bytes);
    let wait = store.disk_wait().unwrap_or_default();
    let help = "Age of the oldest unfinished disk write that publishes wait for.";
    page.gauge("rookery_retained_disk_wait_seconds", help, wait.as_secs());
    let what = [
        ("taken", stats.taken),
        ("batches_written", stats.batches),
        ("rewritten", stats.rewritten),
        ("disk_errors", stats.disk_errors),
        ("expired", stats.expired),
        ("buried", stats.forgotten),
        ("pages_read", stats.pages_read),
        ("reads_delayed", stats.reads_delayed),
        ("damaged", stats.damaged),
        ("refused_clock_ahead", 0),
    ];
    page.counters(
        "rookery_retained_total",
        "Events in the store of retained messages, by kind.",
        what.into_iter().map(|(what, n)| ([("what", what.to_owned())], n)),
    );
}
