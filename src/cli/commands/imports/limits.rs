//! Turns mosquitto's limits into those of a broker. Where mosquitto has no limit, the broker gets its highest one.

use rookery_admin::resources::brokers::actions::limits::parse;
use rookery_base::limits::{MAX_PACKET_BYTES, USUAL_PACKET_BYTES};
use rookery_metadata::{BrokerLimits, MIN_PACKET_BYTES, Preset};

use super::conf::{Section, first_word};
use super::plan::Plan;

/// mosquitto has no such limits. For a broker, 0 means "unlimited" or the maximum.
const UNLIMITED: [&str; 5] =
    ["subscriptions_per_client", "sessions", "session_filter_bytes", "retained_messages", "retained_bytes"];
/// Nor does it have these restrictions, which the preset `beta` or an administrator may have set. They get their defaults.
const AS_STANDARD: &str = "client_id_bytes username_bytes username_is_client_id topic_bytes packets_per_s bytes_per_s \
    publishes_per_s keep_alive_min_s subscribers_per_filter queue_age_s wildcards shared_subscriptions subscription_ids \
    user_properties wills";
/// mosquitto's fixed limit of slashes in a topic.
const TOPIC_SLASHES: u64 = 200;
/// `message_size_limit` counts only the payload. This is the room for the topic and the properties.
const HEADER_BYTES: u64 = 4 << 10;
const MAX_U16: u64 = u16::MAX as u64;
const MAX_U32: u64 = u32::MAX as u64;

impl Plan {
    /// `listeners` has the options of each imported listener. If they differ, the highest limit counts.
    pub(super) fn add_limits(&mut self, listeners: &[&Section], links: usize) -> Result<(), String> {
        let options = listeners[0];
        let of_listeners = |keys: &[&str]| -> Result<Option<Vec<u64>>, String> {
            let all = listeners.iter().map(|it| number(it, keys)).collect::<Result<Vec<_>, _>>()?;
            Ok(all.into_iter().collect())
        };
        let highest = |keys: &[&str]| Ok::<_, String>(of_listeners(keys)?.and_then(|all| all.into_iter().max()));
        let or_unlimited = |value: u64, most: u64| if value == 0 { most } else { value.min(most) };

        let on_listeners = of_listeners(&["max_connections"])?.filter(|all| !all.contains(&0));
        let on_listeners = on_listeners.map(|all| all.iter().map(|it| it.min(&MAX_U32)).sum::<u64>());
        let connections = on_listeners.into_iter().chain(positive(options, "global_max_connections")?).min();
        // A link counts as a connection, but a bridge of mosquitto does not.
        let connections = connections.map(|clients| clients + links as u64);
        let mut limits = vec![
            ("packet_bytes", self.packet_bytes(options)?),
            ("queue_messages", number(options, &["max_queued_messages"])?.map_or(0, |it| or_unlimited(it, MAX_U32))),
            ("queue_bytes", positive(options, "max_queued_bytes")?.unwrap_or(0)),
            ("keep_alive_max_s", positive(options, "max_keepalive")?.unwrap_or(0)),
            ("session_expiry_max_s", session_expiry(options)?.min(MAX_U32)),
            ("connections_per_node", connections.unwrap_or(0).min(MAX_U32)),
            ("max_qos", highest(&["max_qos", "maximum_qos"])?.unwrap_or(2)),
            ("topic_slashes", TOPIC_SLASHES),
        ];
        limits.extend(UNLIMITED.map(|limit| (limit, 0)));
        if let Some(most) = number(options, &["max_inflight_messages"])? {
            limits.push(("inflight_maximum", or_unlimited(most, MAX_U16)));
        }
        if let Some(most) = highest(&["max_topic_alias"])? {
            limits.push(("topic_alias_maximum", most));
        }
        let switches = [
            ("retain", options.value("retain_available").is_none() || options.flag("retain_available")?),
            ("username_replaces_client_id", options.flag("use_username_as_clientid")?),
        ];

        let numbers = limits.into_iter().map(|(limit, value)| (limit, value.to_string()));
        let words = switches.map(|(limit, is_on)| (limit, if is_on { "on" } else { "off" }.to_owned()));
        let texts = Vec::from_iter(numbers.chain(words));
        let shown = Vec::from_iter(texts.iter().map(|(limit, value)| format!("{limit}={value}")));
        self.makes.push(format!(
            "limits (0 is unlimited or the maximum): {}; no limits on rates or features",
            shown.join(", ")
        ));
        self.limits = texts.into_iter().map(|(limit, value)| (limit.to_owned(), value)).collect();
        let standard = BrokerLimits::of(Preset::Standard);
        for limit in standard.entries().into_iter().filter(|it| AS_STANDARD.split(' ').any(|key| key == it.key)) {
            let text = limit.words.get(limit.value as usize).map_or(limit.value.to_string(), ToString::to_string);
            self.limits.insert(limit.key.to_owned(), text);
        }
        let refused = |why: String| format!("a limit cannot be carried over: {why}");
        let changes = parse(&self.limits).map_err(|why| refused(why.to_string()))?;
        self.broker_limits = standard.with(&changes).map_err(|why| refused(why.to_string()))?;
        Ok(())
    }

    fn packet_bytes(&mut self, options: &Section) -> Result<u64, String> {
        let for_payload = positive(options, "message_size_limit")?.map(|bytes| bytes + HEADER_BYTES);
        let wanted = positive(options, "max_packet_size")?.into_iter().chain(for_payload).min();
        let bytes = wanted.unwrap_or(u64::MAX).clamp(MIN_PACKET_BYTES.into(), MAX_PACKET_BYTES as u64);
        if let Some(line) = options.line(&["max_packet_size", "message_size_limit"])
            && wanted.is_some_and(|wanted| wanted != bytes)
        {
            self.left_out.push(line.says(format!("{}: the nearest possible packet_bytes is {bytes}", line.key())));
        }
        if let Some(line) = options.line(&["message_size_limit"]).filter(|_| for_payload.is_some()) {
            let effect = format!("a packet may have {bytes} bytes, and a larger one disconnects its client");
            self.left_out.push(line.says(format!("message_size_limit: {effect}")));
        }
        if bytes > USUAL_PACKET_BYTES as u64 {
            self.needs.push("an API token that covers the whole cluster, for packet_bytes above 1 MiB".to_owned());
        }
        Ok(bytes)
    }
}

/// The value of the option with one of these names. A negative one counts as 0.
pub fn number(options: &Section, keys: &[&str]) -> Result<Option<u64>, String> {
    let Some(line) = options.line(keys) else { return Ok(None) };
    match first_word(line.value()).0.parse::<i64>() {
        Ok(value) => Ok(Some(value.try_into().unwrap_or(0))),
        Err(_) => Err(line.says(format!("{} must be a whole number, without separators or a unit", line.key()))),
    }
}

/// The value of an option for which 0 means "no limit".
fn positive(options: &Section, key: &str) -> Result<Option<u64>, String> {
    Ok(number(options, &[key])?.filter(|value| *value > 0))
}

/// In seconds.
fn session_expiry(options: &Section) -> Result<u64, String> {
    const DAY: u64 = 24 * 3600;
    let Some(line) = options.line(&["persistent_client_expiration"]) else { return Ok(u64::MAX) };
    let text = first_word(line.value()).0;
    let units = [('s', 1), ('h', 3600), ('d', DAY), ('w', 7 * DAY), ('m', 30 * DAY), ('y', 365 * DAY)];
    let seconds = units.into_iter().find_map(|(unit, seconds)| {
        let count = text.strip_suffix(unit)?.parse::<u64>().ok()?;
        (count > 0).then_some(count.saturating_mul(seconds))
    });
    seconds.ok_or_else(|| line.says("persistent_client_expiration must be a number with h, d, w, m or y, such as 14d"))
}
