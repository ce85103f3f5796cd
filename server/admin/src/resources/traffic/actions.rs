//! Asks all live nodes what flows through their workers.

mod tap;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use rookery_proto::admin;
use rookery_query::diagnostics::ReadResources;
use rookery_query::requests::History;
use rookery_shard::worker_api::{ClientsAsked, Counters, Flow, SAMPLERS_OF_BROKER, SampleWanted, Totals, TrafficAsked};

pub use self::tap::tap;
use super::history::INTERVAL_S;
use crate::api::filters::check_plain;
use crate::api::parse::{BrokerRef, non_empty};
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, broker_by_id};
use crate::resources::clients::actions::Owners;

pub async fn counters(call: Call, r: admin::CountersRequest) -> ApiResult<admin::CountersReply> {
    let owners = Owners::parse(&r.namespace, &r.broker)?;
    let caller = call.read(Access::VIEWER).await?;
    let (found, absent) =
        caller.ask_nodes(ClientsAsked::Traffic(TrafficAsked::Counters(owners.brokers(&caller)?))).await;
    let rows = found.traffic.counters.into_iter().filter_map(|((broker, node), counters)| {
        let Counters { connections, received, sent, dropped, bytes_received, bytes_sent } = counters;
        let (namespace, broker) = broker_by_id(&caller.state, broker).ok()?;
        let (node, namespace, broker) = (caller.node_name(node), namespace.name.to_string(), broker.name.to_string());
        Some(admin::BrokerCounters {
            node,
            namespace,
            broker,
            connections,
            received,
            sent,
            dropped,
            bytes_received,
            bytes_sent,
        })
    });
    Ok(admin::CountersReply { counters: rows.collect(), absent })
}

pub async fn sample(call: Call, r: admin::SampleRequest) -> ApiResult<admin::SampleReply> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let filter = non_empty(r.filter);
    filter.as_deref().map(check_plain).transpose()?;
    let running = non_empty(r.sampler).map(|text| text.parse()).transpose();
    let running = running.map_err(|_| ApiError::invalid("sampler must be that of a response"))?;
    let caller = call.read(Access::VIEWER).await?;
    let sampler = running.unwrap_or_else(|| caller.rng.u64());
    let wanted =
        SampleWanted { sampler, broker: caller.broker(&target)?.id, filter, starts: running.is_none(), stops: r.stop };
    let (found, absent) = caller.ask_nodes(ClientsAsked::Traffic(TrafficAsked::Sample(wanted))).await;
    let sample = found.traffic.sample;
    if sample.is_refused {
        let why = format!(
            "this broker has {SAMPLERS_OF_BROKER} samplers: close a console, or stop a `top` or `topics` command, and retry in 15 seconds"
        );
        return Err(ApiError::new(ApiErrorKind::LimitReached, why));
    }
    Ok(admin::SampleReply {
        sampler: sampler.to_string(),
        seconds: sample.span.as_secs_f64(),
        topics: busiest_first(&caller, sample.topics),
        clients: busiest_first(&caller, sample.clients),
        exact: !sample.is_estimate && absent.is_empty(),
        absent,
    })
}

pub async fn history(call: Call, _: admin::HistoryRequest) -> ApiResult<admin::HistoryReply> {
    let caller = call.read(Access::VIEWER.of_cluster().local()).await?;
    let (answers, absent) = caller.ask_each(History).await;
    let nodes = answers.into_iter().map(|(node, totals)| {
        let series = |value: fn(&Totals) -> u64| totals.iter().map(value).collect();
        admin::NodeHistory {
            node: caller.node_name(node),
            connections: series(|it| it.connections),
            queued: series(|it| it.queued),
            received: series(|it| it.received),
            sent: series(|it| it.sent),
            dropped: series(|it| it.dropped),
        }
    });
    Ok(admin::HistoryReply { interval_s: INTERVAL_S, nodes: nodes.collect(), absent })
}

pub async fn resources(call: Call, _: admin::ResourcesRequest) -> ApiResult<admin::ResourcesReply> {
    let caller = call.read(Access::VIEWER.of_cluster().local()).await?;
    let (answers, absent) = caller.ask_each(ReadResources).await;
    let nodes = answers.into_iter().map(|(node, it)| admin::NodeResources {
        node: caller.node_name(node),
        cpu_percent: it.cpu_percent,
        cores: it.cores,
        memory_bytes: it.memory_bytes,
        memory_limit_bytes: it.memory_limit_bytes,
        disk_free_bytes: it.disk.map(|(free, _)| free),
        disk_bytes: it.disk.map(|(_, size)| size),
        connections: it.connections,
    });
    Ok(admin::ResourcesReply { nodes: nodes.collect(), absent })
}

fn busiest_first(caller: &Caller, flows: BTreeMap<String, Flow>) -> Vec<admin::Flow> {
    let mut rows = Vec::from_iter(flows.into_iter().map(|(name, Flow { messages, bytes, last })| {
        let payload = if caller.is_viewer() { Bytes::new() } else { last.1 };
        admin::Flow { name, messages, bytes, payload, payload_bytes: last.2 }
    }));
    rows.sort_by_key(|row| Reverse(row.messages));
    rows
}
