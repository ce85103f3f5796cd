//! What a broker allows its clients, in the form that the session and the core use. docs/reference/limits.md describes
//! each limit.

use std::sync::Arc;

use rookery_base::topics::{NamedQueue, QueueFilter, ShareStrategy, matches};

use super::hub;
use crate::mqtt::codec::QoS;

/// Limits of one broker. They come from its metadata and are the same on every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Largest packet from a client or to a client, bytes with all headers; at most
    /// `cluster::limits::MAX_PACKET_BYTES`.
    pub max_packet: usize,
    /// QoS 1 and 2 publishes that a client may have unacknowledged (MQTT 5 §3.3.4), 1 to 65,535.
    pub receive_maximum: u16,
    /// Whether an MQTT 5 client that exceeds the Receive Maximum is disconnected instead of slowed down.
    pub strict_receive_maximum: bool,
    /// QoS 1 and 2 publishes that the server may have unacknowledged towards a client, even if the client allows more.
    pub send_maximum: u16,
    /// Topic aliases that a client may set; 0: none.
    pub topic_alias_maximum: u16,
    /// Longest keep-alive of an MQTT 5 client, seconds. Server Keep Alive lowers a longer one and replaces 0. 0: no
    /// limit.
    pub keep_alive_maximum: u16,
    /// Shortest keep-alive of an MQTT 5 client, seconds. Server Keep Alive raises a shorter one, except 0. 0: no limit.
    pub keep_alive_minimum: u16,
    /// Longest client ID, bytes. IDs that have the form of generated ones are always allowed.
    pub max_client_id: usize,
    /// Bytes that may wait for one client's socket. Above it, QoS 0 is dropped and counted (P12).
    pub outbound_bytes: usize,
    /// QoS 1 and 2 messages that may wait for one client's receive window; more are dropped and counted (P12).
    pub queue_messages: usize,
    /// Bytes of the messages that may wait for one client's receive window.
    pub queue_bytes: usize,
    /// How long a message may wait in a shard, seconds. 0: no limit.
    pub queue_age: u32,
    /// Bytes that one node may hold for all clients of the broker (R19).
    pub broker_bytes: usize,
    /// How many subscriptions one client may have.
    pub max_subscriptions: usize,
    /// Highest QoS that a client may publish with, and that a subscription is granted.
    pub max_qos: QoS,
    /// Whether clients may publish retained messages.
    pub retain_available: bool,
    /// Whether filters may have wildcards.
    pub wildcard_available: bool,
    /// Whether filters may start with `$share/`.
    pub shared_available: bool,
    /// How a member of a shared subscription is chosen.
    pub shared_strategy: ShareStrategy,
    /// Whether a SUBSCRIBE may carry a Subscription Identifier.
    pub subscription_ids_available: bool,
    /// Whether subscribers get the user properties of publishes.
    pub forward_user_properties: bool,
    /// Whether wills are published.
    pub wills: WillPolicy,
    /// Whether new connections get client events.
    pub client_events: bool,
    /// Longest Session Expiry Interval, seconds. CONNACK lowers a longer one.
    pub max_session_expiry: u32,
    /// Longest topic name or filter, bytes.
    pub max_topic_bytes: usize,
    /// How many slashes a topic name or filter may have.
    pub max_topic_levels: u16,
    /// Packets that a client may send per second; 0: no limit.
    pub packets_per_second: u32,
    /// Bytes that a client may send per second on average: the server reads its socket no faster. 0: no limit.
    pub bytes_per_second: u32,
    /// Messages that a client may publish per second; 0: no limit.
    pub publishes_per_second: u32,
    /// Subscribers that one filter may have in the whole cluster; 0: no limit.
    pub subscribers_per_filter: u32,
    /// Connections that the broker may have on one node; 0: no limit.
    pub connections: u32,
    /// Which user names are allowed.
    pub user_name: UserNameRule,
    /// For which topics the broker's on-publish hook is asked; `None`: it has no hook.
    pub hook: Option<Arc<HookTopics>>,
    /// Its named queues, if it has any.
    pub queues: Option<Arc<Vec<NamedQueue>>>,
    /// Whether these settings were made by [`Settings::with_exemptions`]. The exemptions outlast changes of the broker.
    pub exempt: bool,
    /// Whether the client may publish below [`LINK_NOTES`](super::internal::LINK_NOTES). Only for the node's own links.
    pub writes_link_notes: bool,
    /// The filters of the broker's push subscriptions.
    pub pushed: Vec<String>,
    /// Whether the destination of a push subscription is an ingest.
    pub pushes_to_ingest: bool,
    /// Whether all nodes can read [long stamps](super::stamp).
    pub has_long_stamps: bool,
    /// Added to the session ID in the IDs of server-sent events. A restore reuses session IDs and positions, so it
    /// changes this number.
    pub event_id_offset: u64,
    /// Whether the broker is a hub.
    pub is_hub: bool,
    /// The operator's ceilings.
    pub ceilings: Ceilings,
}

/// The operator's ceilings on a broker, for traffic that is exempt from the broker's own limits. 0: no ceiling.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ceilings {
    /// Connections on one node.
    pub connections: u32,
    /// The lower one of the ceilings on packets and on publishes, for one connection.
    pub messages_per_second: u32,
    /// Bytes that one connection may send per second.
    pub bytes_per_second: u32,
    /// Subscriptions of one client.
    pub subscriptions: u32,
    /// Whether the queues have so little room that acknowledgements cannot wait for the timed report.
    pub has_small_queues: bool,
}

impl Settings {
    /// The named queue that a filter asks for, and where it begins if it is a replay.
    #[inline(always)]
    pub fn queue_for<'f>(&self, filter: &'f str) -> Option<(&NamedQueue, Option<&'f str>)> {
        let (queues, wanted) = (self.queues.as_ref()?, QueueFilter::parse(filter)?);
        Some((queues.iter().find(|queue| queue.name == wanted.name)?, wanted.replay))
    }

    /// The broker's settings for a session of the node itself. The limits for its connection and for its filter come
    /// from `own`. Only ceilings limit its rates, and they slow it down instead of refusing its messages.
    #[must_use]
    pub fn with_exemptions(&self, own: &Self) -> Self {
        Self {
            exempt: true,
            writes_link_notes: own.writes_link_notes,
            max_client_id: own.max_client_id,
            max_packet: own.max_packet.max(self.max_packet),
            max_session_expiry: own.max_session_expiry,
            receive_maximum: own.receive_maximum,
            send_maximum: own.send_maximum,
            keep_alive_maximum: own.keep_alive_maximum,
            connections: self.ceilings.connections,
            packets_per_second: self.ceilings.messages_per_second,
            bytes_per_second: self.ceilings.bytes_per_second,
            publishes_per_second: 0,
            wildcard_available: own.wildcard_available,
            max_topic_bytes: own.max_topic_bytes,
            max_topic_levels: own.max_topic_levels,
            ..self.clone()
        }
    }
}

/// The topics for which a broker's on-publish hook is asked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HookTopics {
    /// Filters; none: all topics.
    pub filters: Vec<String>,
    /// Whether messages are delivered as they are when the hook fails.
    pub deliver_on_failure: bool,
    /// Whether the broker is a hub. Then the filters also match the names of its groups.
    pub of_hub: bool,
}

impl HookTopics {
    /// Whether the hook is asked about messages with this topic.
    pub fn selects(&self, topic: &str) -> bool {
        self.filters.is_empty()
            || self.filters.iter().any(|filter| matches(filter, topic))
            || self.of_hub && hub::is_selected(&self.filters, topic)
    }
}

/// Whether wills are published.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WillPolicy {
    /// A will is published as the standard says.
    #[default]
    Serve,
    /// A CONNECT with a will is accepted, and its will is never published.
    Ignore,
}

/// Which user names a CONNECT may have. None, or an empty one, is always allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UserNameRule {
    /// Longest user name, bytes.
    pub max_bytes: usize,
    /// Whether the user name must be the client ID.
    pub is_client_id: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            max_packet: rookery_base::limits::USUAL_PACKET_BYTES,
            receive_maximum: 1024,
            strict_receive_maximum: false,
            send_maximum: 1024,
            topic_alias_maximum: 64,
            keep_alive_maximum: 0,
            keep_alive_minimum: 0,
            max_client_id: 1024,
            outbound_bytes: 8 << 20,
            queue_messages: 10_000,
            queue_bytes: 16 << 20,
            queue_age: 0,
            broker_bytes: 512 << 20,
            max_subscriptions: 10_000,
            max_qos: QoS::ExactlyOnce,
            retain_available: true,
            wildcard_available: true,
            shared_available: true,
            shared_strategy: ShareStrategy::Local,
            subscription_ids_available: true,
            forward_user_properties: true,
            wills: WillPolicy::Serve,
            client_events: false,
            max_session_expiry: u32::MAX,
            max_topic_bytes: usize::from(u16::MAX),
            max_topic_levels: u16::MAX,
            packets_per_second: 0,
            bytes_per_second: 0,
            publishes_per_second: 0,
            subscribers_per_filter: 0,
            connections: 0,
            user_name: UserNameRule { max_bytes: usize::from(u16::MAX), is_client_id: false },
            hook: None,
            queues: None,
            exempt: false,
            ceilings: Ceilings::default(),
            writes_link_notes: false,
            pushed: Vec::new(),
            pushes_to_ingest: false,
            has_long_stamps: false,
            event_id_offset: 0,
            is_hub: false,
        }
    }
}
