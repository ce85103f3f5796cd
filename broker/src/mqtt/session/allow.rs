//! Checks of packets against their broker's limits and the client's token.

use rookery_base::ids::is_generated_client_id;
use rookery_base::topics::{
    Acl, NamedQueue, ParsedFilter, Partition, QueueFilter, ReplayFrom, bridge_of_state_topic, validate_topic,
};

use super::internal::LINK_NOTES;
use super::{Ending, Settings, WillPolicy};
use crate::mqtt::codec::{ConnackProperties, Connect, PublishRef, QoS, ReasonCode, Subscribe, Will};

/// The first level of the topics of client events.
pub const EVENTS: &str = "$events";

/// Whether `first` is the first level of a topic name or filter.
pub fn is_below(first: &str, topic: &str) -> bool {
    topic.strip_prefix(first).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Settings {
    /// Highest QoS of the broker's clients.
    pub fn qos(&self) -> QoS {
        self.max_qos
    }

    /// Whether clients may publish retained messages.
    pub fn retain(&self) -> bool {
        self.retain_available
    }

    /// Whether clients may share subscriptions.
    pub fn shared(&self) -> bool {
        self.shared_available
    }

    /// The Session Expiry Interval for a client that asks for `wanted`, seconds.
    pub fn session_expiry(&self, wanted: u32) -> u32 {
        wanted.min(self.max_session_expiry)
    }
}

/// Tells the client what the broker does not allow (MQTT 5 §3.2.2.3). Properties of allowed features are left out,
/// because "allowed" is their default.
pub(super) fn announce(settings: &Settings, to: &mut ConnackProperties) {
    let qos = settings.qos();
    to.maximum_qos = (qos < QoS::ExactlyOnce).then_some(qos);
    to.retain_available = withheld(settings.retain());
    to.wildcard_subscription_available = withheld(settings.wildcard_available);
    to.shared_subscription_available = withheld(settings.shared());
    to.subscription_ids_available = withheld(settings.subscription_ids_available);
}

fn withheld(granted: bool) -> Option<bool> {
    (!granted).then_some(false)
}

/// Checks the client ID and the user name against the broker's limits.
///
/// # Errors
/// 0x85: the client ID is too long. 0x86: the user name is too long, or must be the client ID and is not.
pub(super) fn names(connect: &Connect, client_id: &str, settings: &Settings) -> Result<(), Ending> {
    let too_long = client_id.len() > settings.max_client_id && !is_generated_client_id(client_id);
    if client_id.is_empty() || too_long {
        return Err(Ending::with(
            ReasonCode::CLIENT_ID_INVALID,
            "client ID longer than this broker's limit client_id_bytes",
        ));
    }
    let user_name = connect.user_name.as_deref().unwrap_or_default();
    if user_name.len() > settings.user_name.max_bytes {
        return Err(Ending::with(
            ReasonCode::BAD_CREDENTIALS,
            "user name longer than this broker's limit username_bytes",
        ));
    }
    if settings.user_name.is_client_id && !user_name.is_empty() && user_name != client_id {
        return Err(Ending::with(
            ReasonCode::BAD_CREDENTIALS,
            "the user name must be the client ID or absent on this broker",
        ));
    }
    Ok(())
}

/// Checks a will against what the client may publish. If the broker ignores wills, any will passes.
///
/// # Errors
/// 0x9B: its QoS is not available. 0x9A: retained messages are not available. 0x90: the topic is too long, too deep or
/// not a topic name. 0x87: the ACL does not allow the topic.
pub(super) fn will(will: &Will, client: &str, settings: &Settings, acl: &Acl) -> Result<(), Ending> {
    if settings.wills == WillPolicy::Ignore {
        return Ok(());
    }
    if will.qos > settings.qos() {
        return Err(Ending::with(ReasonCode::QOS_NOT_SUPPORTED, "will with a QoS above this broker's limit max_qos"));
    }
    if will.retain && !settings.retain() {
        return Err(Ending::with(
            ReasonCode::RETAIN_NOT_SUPPORTED,
            "retained will, but retained messages are disabled on this broker",
        ));
    }
    if validate_topic(&will.topic).is_err() {
        return Err(Ending::with(ReasonCode::TOPIC_NAME_INVALID, "will topic is not a valid topic name"));
    }
    topic_of_broker(&will.topic, settings)?;
    if acl.drops() || has_will_right(will, client, acl) {
        return Ok(());
    }
    Err(Ending::with(ReasonCode::NOT_AUTHORIZED, "the ACL does not allow the topic of the will"))
}

/// Whether the client has the right to publish this will.
pub fn has_will_right(will: &Will, client: &str, acl: &Acl) -> bool {
    let is_bare = will.properties == Default::default();
    acl.may_publish(&will.topic) || is_bare && is_bridge_state(client, &will.topic, &will.payload)
}

/// Whether this is a mosquitto bridge's status message: connected or disconnected. Every client may
/// publish that about itself, without properties, because a bridge does so by default.
pub fn is_bridge_state(client: &str, topic: &str, payload: &[u8]) -> bool {
    bridge_of_state_topic(topic) == Some(client) && matches!(payload, b"0" | b"1" | b"")
}

/// Checks a PUBLISH against what the broker allows.
///
/// # Errors
/// They end the connection: 0x9B (MQTT 5 §3.2.2.3.4), 0x9A (§3.2.2.3.5).
pub fn publish(publish: &PublishRef<'_>, settings: &Settings) -> Result<(), Ending> {
    if publish.qos > settings.qos() {
        return Err(Ending::with(ReasonCode::QOS_NOT_SUPPORTED, "publish with a QoS above the Maximum QoS in CONNACK"));
    }
    if publish.retain && !settings.retain() {
        return Err(Ending::with(
            ReasonCode::RETAIN_NOT_SUPPORTED,
            "retained publish, but retained messages are disabled on this broker",
        ));
    }
    Ok(())
}

/// Checks a topic name against what the broker allows any publisher.
///
/// # Errors
/// 0x90: it is too long or too deep. 0x87: it belongs to the broker's client events or links, or names one of its queues.
#[inline(always)]
pub fn topic_of_broker(name: &str, settings: &Settings) -> Result<(), Ending> {
    if settings.client_events && is_below(EVENTS, name) {
        return Err(Ending::with(ReasonCode::NOT_AUTHORIZED, "only the broker publishes below $events"));
    }
    if name.starts_with(LINK_NOTES) && !settings.writes_link_notes {
        return Err(Ending::with(
            ReasonCode::NOT_AUTHORIZED,
            "only the broker's bridges publish below $link/conflicts",
        ));
    }
    if settings.queue_for(name).is_some() {
        return Err(Ending::with(
            ReasonCode::NOT_AUTHORIZED,
            "this names a queue: publish to a topic that its filter matches",
        ));
    }
    if fits(name, settings) {
        return Ok(());
    }
    let what = "topic longer than this broker's limit topic_bytes, or with more slashes than topic_slashes";
    Err(Ending::with(ReasonCode::TOPIC_NAME_INVALID, what))
}

/// Checks the topic of a publish, which must be a valid topic name. Allocates nothing.
///
/// # Errors
/// 0x90: it is too long or too deep. 0x87: the broker or the ACL does not allow it.
#[inline(always)]
pub fn topic(name: &str, settings: &Settings, acl: &Acl) -> Result<(), Ending> {
    topic_of_broker(name, settings)?;
    if !acl.may_publish(name) {
        return Err(Ending::with(ReasonCode::NOT_AUTHORIZED, "the ACL does not allow publishing to this topic"));
    }
    Ok(())
}

/// Checks a SUBSCRIBE against what the broker allows.
///
/// # Errors
/// They end the connection: 0xA1, 0x9E, and 0x90 for wildcards. The standard has 0xA2 for wildcards; Cloudflare's page
/// "MQTT compatibility" has 0x90.
pub fn subscribe(subscribe: &Subscribe, settings: &Settings) -> Result<(), Ending> {
    if subscribe.subscription_id.is_some() && !settings.subscription_ids_available {
        return Err(Ending::with(
            ReasonCode::SUBSCRIPTION_IDS_NOT_SUPPORTED,
            "subscription identifiers are disabled on this broker",
        ));
    }
    let any = |is: fn(&str) -> bool| subscribe.filters.iter().any(|wanted| is(&wanted.filter));
    if !settings.shared_available && any(|filter| filter.starts_with("$share/")) {
        return Err(Ending::with(
            ReasonCode::SHARED_SUBSCRIPTIONS_NOT_SUPPORTED,
            "shared subscriptions are disabled on this broker",
        ));
    }
    if !settings.wildcard_available && any(|filter| filter.contains(['+', '#'])) {
        return Err(Ending::with(ReasonCode::TOPIC_NAME_INVALID, "wildcard subscriptions are disabled on this broker"));
    }
    Ok(())
}

/// Checks a valid filter of a SUBSCRIBE: `text` as the client sent it, and the same filter `parsed`.
///
/// # Errors
/// The reason code for SUBACK. 0x8F: it is too long or too deep, or it names a queue or a place that does not exist.
/// 0x87: the ACL does not allow every topic that it matches.
pub fn filter(text: &str, parsed: &ParsedFilter<'_>, settings: &Settings, acl: &Acl) -> Result<(), Ending> {
    let begins_nowhere = |(queue, from): (&NamedQueue, Option<&str>)| {
        from.is_some_and(|from| ReplayFrom::parse(from, queue.partitions).is_none())
    };
    let queue = settings.queue_for(text);
    let invalid = |what| Err(Ending::with(ReasonCode::TOPIC_FILTER_INVALID, what));
    if !fits(text, settings) {
        return invalid("filter longer than this broker's limit topic_bytes, or with more slashes than topic_slashes");
    }
    if Partition::parse(text).is_some() || queue.is_some_and(begins_nowhere) {
        return invalid("the filter names no position in a queue that a client can read");
    }
    match queue {
        None if QueueFilter::parse(text).is_some() => invalid("the broker has no queue of this name"),
        _ if !may_subscribe(text, parsed, settings, acl) => {
            Err(Ending::with(ReasonCode::NOT_AUTHORIZED, "the ACL does not allow all topics of this filter"))
        }
        Some((queue, None)) if queue.options.is_replay_only => {
            invalid("this queue is only for replays: subscribe to $replay/NAME/FROM")
        }
        _ => Ok(()),
    }
}

/// Whether the token allows a valid filter. For a named queue, it must allow the queue's filter.
pub fn may_subscribe(text: &str, parsed: &ParsedFilter<'_>, settings: &Settings, acl: &Acl) -> bool {
    match settings.queue_for(text) {
        Some((queue, _)) => acl.may_receive_all(&ParsedFilter { share: None, filter: &queue.filter }),
        None => acl.may_subscribe(parsed),
    }
}

/// Whether a topic name or filter is within the broker's limits.
fn fits(text: &str, settings: &Settings) -> bool {
    let most = usize::from(settings.max_topic_levels);
    text.len() <= settings.max_topic_bytes
        && (text.len() <= most || text.bytes().filter(|byte| *byte == b'/').count() <= most)
}
