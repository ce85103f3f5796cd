//! Converts a broker's settings from the metadata for its sessions and the store.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use rookery_base::ids::{BrokerId, ClusterId};
use rookery_base::level::Level;
use rookery_base::limits::USUAL_PACKET_BYTES;
use rookery_base::topics::mix;
use rookery_broker::core::{Ceilings, HookTopics, QoS, Settings, UserNameRule, WillPolicy};
use rookery_broker::mqtt::session::hub;
use rookery_metadata::{Broker, BrokerLimits, HookRules, PushKind, State};
use rookery_storage::retained::Bounds;

/// Below these ceilings, a client's part of a shard's reserve is too small for the messages between two ordinary reports.
const SMALL_QUEUES: [(&str, u64); 2] = [("queued_messages", 500_000), ("queued_bytes", 512 << 20)];

/// The broker's limits and queues, and which messages go to its hook.
pub fn settings_of(state: &State, broker: &Broker) -> Settings {
    let queues = state.queues_of(broker.id).cloned();
    let pushes = state.pushes_of(broker.id);
    let (is_hub, limit) = (state.hub(broker.id).is_some(), broker.settings.limits.packet_bytes as usize);
    // Azure's limit of 1 MiB is for the payload alone.
    let adds_headers = is_hub && limit >= USUAL_PACKET_BYTES;
    Settings {
        is_hub,
        max_packet: if adds_headers { limit.max(hub::PACKET_BYTES) } else { limit },
        pushed: pushes.map(|it| it.filter.clone()).collect(),
        pushes_to_ingest: state.pushes_of(broker.id).any(|it| it.target.destination.kind == PushKind::Ingest),
        has_long_stamps: state.level() >= Level::LONG_STAMPS,
        event_id_offset: state.cluster().map_or(0, |cluster| event_id_offset(state.level(), cluster.id, broker.id)),
        hook: hook_topics(state, broker),
        queues,
        ceilings: ceilings_of(state, broker.id),
        ..settings(&broker.settings.limits)
    }
}

/// See [`Settings::event_id_offset`]. Each restore changes one of the two IDs. All releases must compute the same value.
fn event_id_offset(level: Level, cluster: ClusterId, broker: BrokerId) -> u64 {
    if level < Level::EVENT_ID_OFFSETS {
        return 0;
    }
    mix(mix(cluster.0 as u64) ^ broker.0 as u64) >> 16
}

/// The operator's ceilings on a broker.
pub fn ceilings_of(state: &State, broker: BrokerId) -> Ceilings {
    let lowest = |names: &[&str]| {
        let most = names.iter().filter_map(|name| state.broker_ceiling(broker, name)).min();
        most.map_or(0, |most| u32::try_from(most).unwrap_or(u32::MAX))
    };
    let is_small = |(name, small): (&str, u64)| state.broker_ceiling(broker, name).is_some_and(|most| most < small);
    Ceilings {
        connections: lowest(&["connections_per_node"]),
        messages_per_second: lowest(&["packets_per_s", "publishes_per_s"]),
        bytes_per_second: lowest(&["bytes_per_s"]),
        subscriptions: lowest(&["subscriptions_per_client"]),
        has_small_queues: SMALL_QUEUES.into_iter().any(is_small),
    }
}

/// Which messages go to the broker's hook. `None`: it has none.
fn hook_topics(state: &State, broker: &Broker) -> Option<Arc<HookTopics>> {
    broker.settings.on_publish.is_some().then(|| {
        let HookRules { topics: filters, deliver_on_failure } = state.hook_rules(broker.id);
        Arc::new(HookTopics { filters, deliver_on_failure, of_hub: state.hub(broker.id).is_some() })
    })
}

/// The limits in the form that sessions use.
fn settings(limits: &BrokerLimits) -> Settings {
    Settings {
        max_packet: limits.packet_bytes as usize,
        receive_maximum: limits.receive_maximum,
        strict_receive_maximum: limits.strict_receive_maximum,
        send_maximum: limits.inflight_maximum,
        topic_alias_maximum: limits.topic_alias_maximum,
        keep_alive_maximum: limits.keep_alive_max_s,
        keep_alive_minimum: limits.keep_alive_min_s,
        max_client_id: usize::from(limits.client_id_bytes),
        queue_messages: limits.memory_queue().messages as usize,
        queue_bytes: usize::try_from(limits.memory_queue().bytes).unwrap_or(usize::MAX),
        max_subscriptions: match limits.subscriptions_per_client {
            0 => usize::MAX,
            most => most as usize,
        },
        // The metadata allows only 0, 1 and 2.
        max_qos: QoS::from_u8(limits.max_qos).unwrap_or(QoS::ExactlyOnce),
        retain_available: limits.retain,
        wildcard_available: limits.wildcards,
        shared_available: limits.shared_subscriptions,
        shared_strategy: limits.shared_strategy,
        subscription_ids_available: limits.subscription_ids,
        forward_user_properties: limits.user_properties,
        wills: if limits.wills { WillPolicy::Serve } else { WillPolicy::Ignore },
        client_events: limits.client_events,
        queue_age: limits.queue_age_s,
        max_session_expiry: limits.session_expiry_max_s,
        max_topic_bytes: usize::from(limits.topic_bytes),
        max_topic_levels: limits.topic_slashes,
        packets_per_second: limits.packets_per_s,
        bytes_per_second: limits.bytes_per_s,
        publishes_per_second: limits.publishes_per_s,
        subscribers_per_filter: limits.subscribers_per_filter,
        connections: limits.connections_per_node,
        user_name: UserNameRule {
            max_bytes: usize::from(limits.username_bytes),
            is_client_id: limits.username_is_client_id,
        },
        ..Settings::default()
    }
}

/// The limits of retained messages in the form that the store uses.
pub fn retained_bounds(limits: &BrokerLimits) -> Bounds {
    Bounds::of(limits.retained_messages, limits.retained_bytes)
}
