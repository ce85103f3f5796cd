//! Traffic in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{counters, history, resources, sample, tap};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{BROKER, Kind, NAMESPACE, query};
use crate::api::rest::{ACCOUNT_PATH, BROKER_PATH, ROOT, routes};
use crate::api::view::{OrNull, Time, if_binary, if_text, view};

view!(admin::BrokerCounters as "BrokerCounters", |it| {
    node, namespace, broker, connections,
    /// Messages from clients.
    received,
    /// Messages to clients.
    sent,
    dropped, bytes_received, bytes_sent,
});
view!(admin::CountersReply, |it| {
    counters,
    /// The names of nodes that did not answer. What they know is missing.
    absent,
});
view!(admin::Flow as "Flow", |it| {
    /// The topic or the client ID.
    name,
    messages,
    bytes,
    /// For a topic: the first 256 bytes of the last payload in the sample, or 16 KiB if the filter has no wildcard.
    payload = if_text(&it.payload),
    /// The same, if that is no text.
    payload_base64 = if_binary(&it.payload),
    /// The size of that whole payload.
    payload_bytes,
});
view!(admin::SampleReply, |it| {
    /// For the next call.
    sampler,
    /// The time that the figures cover.
    seconds,
    topics,
    clients,
    /// False if the figures are estimates, or if rows are missing.
    exact,
    /// The names of nodes that did not answer. What they know is missing.
    absent,
});

view!(admin::NodeHistory as "NodeHistory", |it| {
    node,
    /// A value for each interval since the node started, the oldest first. The last interval has just ended.
    connections,
    /// Messages in the queues of the shards that the node leads.
    queued,
    /// Messages from clients during each interval.
    received,
    sent, dropped,
});

view!(admin::HistoryReply, |it| {
    /// Seconds between two values.
    interval_s,
    nodes,
    /// The names of nodes that did not answer. What they know is missing.
    absent,
});

view!(admin::TappedMessage as "TappedMessage", |it| extends it.message.clone().unwrap_or_default(), {
    /// The size of the whole payload, of which the message has the first 4 KiB.
    bytes,
    published_on: Time,
    /// The publisher. Null: the broker itself.
    client_id: OrNull,
    /// The publisher's user, if it has one and is connected.
    user: OrNull,
});

view!(admin::TapReply, |it| {
    /// For the next call.
    tap,
    /// At most 100, the oldest first.
    messages,
    /// How many further messages there were.
    missed,
    /// The names of nodes that did not answer. What they know is missing.
    absent,
});

view!(admin::NodeResources as "NodeResources", |it| {
    node,
    /// During the last seconds; 100 is one core.
    cpu_percent,
    cores,
    /// Resident memory, without cached files.
    memory_bytes,
    memory_limit_bytes,
    /// Of the file system of the data directory.
    disk_free_bytes,
    disk_bytes, connections,
});

view!(admin::ResourcesReply, |it| {
    nodes,
    /// The names of nodes that did not answer.
    absent,
});

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::traffic_server::{Traffic, TrafficServer} {
        counters(CountersRequest) -> CountersReply;
        sample(SampleRequest) -> SampleReply;
        history(HistoryRequest) -> HistoryReply;
        tap(TapRequest) -> TapReply;
        resources(ResourcesRequest) -> ResourcesReply;
    });
    routes! { catalog, admin:
        /// Returns the totals of each node for the last hour. Needs no majority.
        GET ROOT "/cluster/history", readHistory: history(HistoryRequest {});
        /// Returns the CPU, memory, disk and connections of each node. Needs no majority.
        GET ROOT "/cluster/resources", listResources: resources(ResourcesRequest {});
        /// Returns the messages since the previous call, with their publishers. A viewer gets no payloads and no properties.
        GET BROKER_PATH "/tap", tapMessages: tap(TapRequest {
            namespace: NAMESPACE, broker: BROKER,
            filter: query("filter", Kind::Text, "Only topics that match this filter."),
            tap: query("tap", Kind::Text, "`tap` of the previous response. Without it, a tap starts. It stops 15 seconds after the last call."),
        });
        /// Returns the counters of all brokers, by node.
        GET ACCOUNT_PATH "/counters", listAllCounters: counters(CountersRequest {});
        /// Returns the counters of a broker, by node.
        GET BROKER_PATH "/counters", listCounters: counters(CountersRequest { namespace: NAMESPACE, broker: BROKER });
        /// Shows what was published since the previous call, by topic and by client. A viewer gets no payloads.
        GET BROKER_PATH "/sample", sampleTraffic: sample(SampleRequest {
            namespace: NAMESPACE, broker: BROKER,
            filter: query("filter", Kind::Text, "Only topics that match this filter."),
            sampler: query("sampler", Kind::Text, "`sampler` of the previous response. Without it, a sampler starts."),
            stop: query("stop", Kind::Flag, "Stop the sampler now, instead of 15 seconds after the last call."),
        });
    }
}
