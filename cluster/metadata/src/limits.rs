//! What a broker allows its clients. Bounds of the whole system are in `rookery_base::limits`.

mod by_name;

use rookery_base::level::Level;
use rookery_base::limits::{MAX_PACKET_BYTES, QUEUED_BYTES, USUAL_PACKET_BYTES, WhenFull};
use rookery_base::topics::ShareStrategy;
use serde::{Deserialize, Serialize};

pub use self::by_name::LimitEntry;
use super::namespaces::{DEFAULT_MAX_BROKERS, DEFAULT_MAX_NAMESPACES};
use super::outcome::Refused;

/// Longest client ID that a broker may allow, bytes. Client IDs are keys of the shards' state.
pub const MAX_CLIENT_ID_BYTES: u16 = 1024;
/// Smallest `packet_bytes` that a broker may have: a CONNECT with a token must fit.
pub const MIN_PACKET_BYTES: u32 = 8 << 10;
/// Namespaces per account, and brokers per namespace, that Cloudflare published for its beta.
const BETA_NAMESPACES_AND_BROKERS: u32 = 3;

/// What waits in memory for one client if `queue_messages` or `queue_bytes` is 0.
const MEMORY_QUEUE: QueueRoom = QueueRoom { messages: 10_000, bytes: 16 << 20 };

/// What one or more queues may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueRoom {
    /// Messages.
    pub messages: u64,
    /// Bytes of their topics and contents.
    pub bytes: u64,
}

impl QueueRoom {
    /// Replaces each 0 by the value in `default`.
    fn or(self, default: Self) -> Self {
        let or = |limit, default| if limit == 0 { default } else { limit };
        Self { messages: or(self.messages, default.messages), bytes: or(self.bytes, default.bytes) }
    }
}

/// A named set of limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Preset {
    /// Generous limits, for one's own use.
    #[default]
    Standard,
    /// The limits that Cloudflare published for the beta of its service.
    Beta,
}

impl Preset {
    /// The preset's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Standard => "standard",
            Self::Beta => "beta",
        }
    }

    /// The preset with this name.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Standard, Self::Beta].into_iter().find(|preset| preset.name() == name)
    }

    /// Most namespaces of an account with this preset.
    pub const fn max_namespaces(self) -> u32 {
        match self {
            Self::Standard => DEFAULT_MAX_NAMESPACES,
            Self::Beta => BETA_NAMESPACES_AND_BROKERS,
        }
    }

    /// Most brokers of a namespace with this preset.
    pub const fn max_brokers(self) -> u32 {
        match self {
            Self::Standard => DEFAULT_MAX_BROKERS,
            Self::Beta => BETA_NAMESPACES_AND_BROKERS,
        }
    }
}

by_name::limits! {
    /// What a broker allows. docs/reference/limits.md says what 0 means for each limit, and what a client sees of
    /// it.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct BrokerLimits {
        /// The largest packet that a client may send, with its headers.
        pub packet_bytes: u32,
        /// The longest client ID. Generated IDs are always allowed.
        pub client_id_bytes: u16,
        /// The longest user name.
        pub username_bytes: u16,
        /// The longest topic name or filter.
        pub topic_bytes: u16,
        /// Most slashes in a topic name or filter.
        pub topic_slashes: u16,
        /// Most unacknowledged QoS 1 and 2 publishes from a client (MQTT 5: Receive Maximum). Not 0.
        pub receive_maximum: u16,
        /// Most unacknowledged QoS 1 and 2 publishes to a client, even if its Receive Maximum is higher. Not 0.
        pub inflight_maximum: u16,
        /// Highest topic alias that a client may use (MQTT 5: Topic Alias Maximum). 0: none.
        pub topic_alias_maximum: u16,
        /// Shortest Keep Alive of an MQTT 5 client, seconds. Server Keep Alive raises a shorter one. 0: no minimum.
        pub keep_alive_min_s: u16,
        /// Longest Keep Alive of an MQTT 5 client, seconds. Server Keep Alive lowers a longer one, and replaces 0
        /// ("never"). 0: no maximum.
        pub keep_alive_max_s: u16,
        /// Longest Session Expiry Interval, seconds. CONNACK lowers a longer one.
        pub session_expiry_max_s: u32,
        /// Packets that a client may send per second before it is disconnected. 0: no limit.
        pub packets_per_s: u32,
        /// Bytes that a client may send per second. The socket is read no faster. 0: no limit.
        pub bytes_per_s: u32,
        /// QoS 1 and 2 messages that may wait for one session. 0: half of `queued_messages`, or 10,000 in memory.
        pub queue_messages: u32,
        /// Bytes that may wait for one session. 0: half of `queued_bytes`, or 16 MiB in memory.
        pub queue_bytes: u64,
        /// Subscriptions of one client. 0: no limit.
        pub subscriptions_per_client: u32,
        /// Subscribers of one topic filter in the whole cluster. 0: no limit.
        pub subscribers_per_filter: u32,
        /// Connections that the broker may have on one node. 0: no limit.
        pub connections_per_node: u32,
        /// Retained messages of the broker. 0: as many as a node allows.
        pub retained_messages: u32,
        /// Bytes of the broker's retained messages. 0: as many as a node allows.
        pub retained_bytes: u64,
        /// Messages that a client may publish per second. More are refused, or at QoS 0 dropped. 0: no limit.
        pub publishes_per_s: u32,
        /// The highest QoS of publishes and subscriptions, 0 to 2.
        pub max_qos: u8,
        /// Whether clients may publish retained messages.
        pub retain: bool,
        /// Whether filters may have wildcards.
        pub wildcards: bool,
        /// Whether clients may use shared subscriptions.
        pub shared_subscriptions: bool,
        /// Whether subscriptions may have identifiers.
        pub subscription_ids: bool,
        /// Whether user properties of publishes are forwarded.
        pub user_properties: bool,
        /// Whether wills are published. If not, they are ignored.
        pub wills: bool,
        /// Whether the user name must be the client ID.
        pub username_is_client_id: bool,
        /// How a member of a shared subscription is chosen.
        pub shared_strategy: ShareStrategy,
        /// Persistent sessions in the whole cluster. Each shard enforces its share. 0: a million.
        pub sessions: u32,
        /// Bytes of the filters of persistent sessions, each with 32 more. 0: 1 GiB.
        pub session_filter_bytes: u64,
        /// Whether the beginning and the end of each connection are published below `$events/`.
        pub client_events: bool,
        /// What happens to a message for a full queue, or while the broker's queues together are full.
        pub queue_full: WhenFull,
        /// How long a message may wait in a queue, seconds. 0: for ever.
        pub queue_age_s: u32,
        /// Messages in all queues of the broker. 0: no limit.
        pub queued_messages: u64,
        /// Bytes in all queues of the broker. 0: 16 GiB.
        pub queued_bytes: u64,
        /// Whether an MQTT 5 client that exceeds `receive_maximum` is disconnected. If not, it is slowed down.
        pub strict_receive_maximum: bool,
        /// Whether the name of a user or an anonymous client replaces the client ID that it has sent.
        pub username_replaces_client_id: bool,
    }
}

impl BrokerLimits {
    /// The limits of a preset.
    pub fn of(preset: Preset) -> Self {
        Self::of_level(preset, Level::LATEST)
    }

    /// The limits that a preset means in a cluster at `level`.
    pub fn of_level(preset: Preset, level: Level) -> Self {
        match preset {
            Preset::Standard if level < Level::DISK_SIZED_QUEUES => Self::first_standard(),
            Preset::Standard => {
                Self { queue_messages: 0, queue_bytes: 0, subscriptions_per_client: 10_000, ..Self::first_standard() }
            }
            Preset::Beta => Self::beta(),
        }
    }

    /// These limits at a node whose disk has so many bytes. Unless a size was set, the queues get at most half of it.
    #[must_use]
    pub fn on_disk(&self, disk_bytes: u64) -> Self {
        let is_default = self.queued_bytes == 0 && self.queue_bytes == 0;
        let queued_bytes = if is_default { QUEUED_BYTES.min(disk_bytes / 2) } else { self.queued_bytes };
        Self { queued_bytes, ..self.clone() }
    }

    /// What all queues of the broker may hold together.
    pub fn all_queues(&self) -> QueueRoom {
        let set = QueueRoom { messages: self.queued_messages, bytes: self.queued_bytes };
        set.or(QueueRoom { messages: u64::MAX, bytes: QUEUED_BYTES })
    }

    /// What one queue in a shard may hold. By default it leaves half of the broker's room to the other queues.
    pub fn persistent_queue(&self) -> QueueRoom {
        let QueueRoom { messages, bytes } = self.all_queues();
        self.one_queue().or(QueueRoom { messages: messages.div_ceil(2), bytes: bytes.div_ceil(2) })
    }

    /// What may wait in memory for one client.
    pub fn memory_queue(&self) -> QueueRoom {
        self.one_queue().or(MEMORY_QUEUE)
    }

    /// Whether a limit of one queue is 0, which needs [`Level::DISK_SIZED_QUEUES`].
    pub(super) fn has_default_queue(&self) -> bool {
        self.queue_messages == 0 || self.queue_bytes == 0
    }

    fn one_queue(&self) -> QueueRoom {
        QueueRoom { messages: self.queue_messages.into(), bytes: self.queue_bytes }
    }

    /// Changes some limits, by name and in order.
    ///
    /// # Errors
    /// A limit does not exist, or cannot have that value.
    pub fn with(mut self, changes: &[(String, u64)]) -> Result<Self, Refused> {
        changes.iter().try_for_each(|(key, value)| self.set(key, *value))?;
        Ok(self)
    }

    /// The level from which nodes can read these limits.
    pub(super) fn level(&self) -> Level {
        let set = self.entries().into_iter().filter(|limit| limit.value > 0);
        set.map(|limit| Self::level_of_value(limit.key, limit.value)).max().unwrap_or_default()
    }

    /// The level from which nodes know the limits that `changes` names.
    pub(super) fn level_of(changes: &[(String, u64)]) -> Level {
        changes.iter().map(|(key, value)| Self::level_of_value(key, *value)).max().unwrap_or_default()
    }

    fn level_of_value(key: &str, value: u64) -> Level {
        if Self::allows_large_packets(key, value) { Level::LARGE_PACKETS } else { Self::level_of_key(key) }
    }

    /// Whether this limit with this value allows packets above the usual size.
    pub fn allows_large_packets(key: &str, value: u64) -> bool {
        key == "packet_bytes" && value > USUAL_PACKET_BYTES as u64
    }

    /// The level from which nodes enforce a limit.
    pub fn level_of_key(key: &str) -> Level {
        match key {
            "client_events" => Level::CLIENT_EVENTS,
            "queue_full" | "queue_age_s" | "queued_messages" | "queued_bytes" => Level::REPLICATED_QUEUES,
            "strict_receive_maximum" => Level::STRICT_RECEIVE_MAXIMUM,
            "username_replaces_client_id" => Level::EXACT_ACCESS,
            _ => Level::FIRST,
        }
    }

    /// The preset `standard` of the first levels. Commands in stored logs mean these values, so they never change.
    fn first_standard() -> Self {
        Self {
            packet_bytes: USUAL_PACKET_BYTES as u32,
            client_id_bytes: MAX_CLIENT_ID_BYTES,
            username_bytes: 1024,
            topic_bytes: u16::MAX,
            topic_slashes: 127,
            receive_maximum: 256,
            inflight_maximum: 256,
            topic_alias_maximum: 64,
            keep_alive_min_s: 0,
            keep_alive_max_s: 3600,
            session_expiry_max_s: 7 * 24 * 3600,
            packets_per_s: 0,
            bytes_per_s: 0,
            queue_messages: 10_000,
            queue_bytes: 16 << 20,
            subscriptions_per_client: 1000,
            subscribers_per_filter: 0,
            connections_per_node: 0,
            retained_messages: 100_000,
            retained_bytes: 256 << 20,
            publishes_per_s: 0,
            max_qos: 2,
            retain: true,
            wildcards: true,
            shared_subscriptions: true,
            subscription_ids: true,
            user_properties: true,
            wills: true,
            username_is_client_id: false,
            shared_strategy: ShareStrategy::Local,
            sessions: 100_000,
            session_filter_bytes: 256 << 20,
            client_events: false,
            queue_full: WhenFull::DropNewest,
            queue_age_s: 0,
            queued_messages: 0,
            queued_bytes: 0,
            strict_receive_maximum: false,
            username_replaces_client_id: false,
        }
    }

    /// From the pages "Limits" and "MQTT compatibility" of Cloudflare Pub/Sub, in decimal units.
    fn beta() -> Self {
        Self {
            packet_bytes: 64_000,
            client_id_bytes: 23,
            username_bytes: 32,
            topic_bytes: 65_000,
            topic_slashes: 8,
            keep_alive_min_s: 10,
            session_expiry_max_s: 7 * 24 * 3600,
            packets_per_s: 10,
            subscribers_per_filter: 1000,
            max_qos: 0,
            retain: false,
            wildcards: false,
            shared_subscriptions: false,
            subscription_ids: false,
            user_properties: false,
            wills: false,
            username_is_client_id: true,
            ..Self::first_standard()
        }
    }

    /// Refuses values that no broker may have in a cluster at `level`.
    pub(super) fn check(&self, level: Level) -> Result<(), Refused> {
        let packet = MIN_PACKET_BYTES..=MAX_PACKET_BYTES as u32;
        if !packet.contains(&self.packet_bytes) {
            let (least, most) = (packet.start(), packet.end());
            return Err(Refused::invalid(format!("packet_bytes must be from {least} to {most}")));
        }
        if !(1..=MAX_CLIENT_ID_BYTES).contains(&self.client_id_bytes) {
            return Err(Refused::invalid(format!("client_id_bytes must be from 1 to {MAX_CLIENT_ID_BYTES}")));
        }
        let windows = [self.receive_maximum, self.inflight_maximum, self.topic_bytes];
        if level >= Level::DISK_SIZED_QUEUES {
            if windows.contains(&0) {
                return Err(Refused::invalid("receive_maximum, inflight_maximum and topic_bytes must not be 0"));
            }
        } else if windows.contains(&0) || self.has_default_queue() {
            return Err(Refused::invalid(
                "receive_maximum, inflight_maximum, topic_bytes, queue_messages and queue_bytes must not be 0",
            ));
        }
        if self.max_qos > 2 {
            return Err(Refused::invalid("max_qos must be 0, 1 or 2"));
        }
        if self.keep_alive_max_s != 0 && self.keep_alive_min_s > self.keep_alive_max_s {
            return Err(Refused::invalid("keep_alive_min_s must not be above keep_alive_max_s"));
        }
        Ok(())
    }
}

impl Default for BrokerLimits {
    /// The limits of a new hub.
    fn default() -> Self {
        Self::first_standard()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn presets_are_valid_and_nonsense_is_not() {
        for preset in [Preset::Standard, Preset::Beta] {
            assert_eq!(BrokerLimits::of(preset).check(Level::LATEST), Ok(()));
        }
        let bad = |change: fn(&mut BrokerLimits)| {
            let mut limits = BrokerLimits::default();
            change(&mut limits);
            limits.check(Level::QUEUES_IN_USE).is_err()
        };
        assert!(bad(|l| l.packet_bytes = MAX_PACKET_BYTES as u32 + 1));
        assert!(bad(|l| l.packet_bytes = 0));
        assert!(bad(|l| l.client_id_bytes = 1025));
        assert!(bad(|l| l.client_id_bytes = 0));
        assert!(bad(|l| l.receive_maximum = 0));
        assert!(bad(|l| l.queue_bytes = 0));
        assert!(bad(|l| l.max_qos = 3));
        assert!(bad(|l| (l.keep_alive_min_s, l.keep_alive_max_s) = (20, 10)));
    }

    #[test]
    fn by_default_a_weekend_fits_into_a_persistent_queue_and_not_into_memory() {
        let limits = BrokerLimits::of(Preset::Standard);
        let weekend = 72 * 3600 * 100;
        let room = limits.persistent_queue();
        assert!(room.messages >= weekend && room.bytes >= weekend * 300, "{room:?}");
        assert_eq!(limits.memory_queue(), BrokerLimits::default().memory_queue());

        let smaller = BrokerLimits { queued_messages: 1000, queued_bytes: 1 << 20, ..limits };
        assert_eq!(smaller.persistent_queue(), QueueRoom { messages: 500, bytes: 1 << 19 });
        let set = BrokerLimits { queue_messages: 50_000, queue_bytes: 1 << 30, ..smaller };
        assert_eq!([set.persistent_queue(), set.memory_queue()], [QueueRoom { messages: 50_000, bytes: 1 << 30 }; 2]);
    }

    #[test]
    fn only_default_queues_shrink_to_fit_a_small_disk() {
        const GIB: u64 = 1 << 30;
        let sizes = |limits: BrokerLimits, disk| {
            let limits = limits.on_disk(disk * GIB);
            [limits.all_queues().bytes / GIB, limits.persistent_queue().bytes / GIB]
        };
        let new = || BrokerLimits::of(Preset::Standard);
        assert_eq!([sizes(new(), 8), sizes(new(), 500)], [[4, 2], [16, 8]]);
        assert_eq!(sizes(BrokerLimits { queued_bytes: 6 * GIB, ..new() }, 8), [6, 3]);
        assert_eq!(sizes(BrokerLimits::default(), 8)[0], 16, "a broker of an earlier release keeps its limits");
    }

    #[test]
    fn limits_are_set_by_name() {
        let beta = BrokerLimits::beta();
        let mut copied = BrokerLimits::of(Preset::Standard);
        for LimitEntry { key, value, .. } in beta.entries() {
            copied.set(key, value).unwrap();
        }
        assert_eq!(copied, beta);
        assert!(copied.set("no_such_limit", 1).is_err());
        assert!(copied.set("retain", 2).is_err());
        assert!(copied.set("topic_bytes", 65_536).is_err());
        assert!(copied.set("shared_strategy", 4).is_err());
        assert_eq!(copied, beta, "a refused change changes nothing");
    }

    #[test]
    fn presets_have_names() {
        for preset in [Preset::Standard, Preset::Beta] {
            assert_eq!(Preset::named(preset.name()), Some(preset));
        }
        assert_eq!(Preset::named("Beta"), None);
        assert_eq!((Preset::Beta.max_namespaces(), Preset::Beta.max_brokers()), (3, 3));
    }
}
