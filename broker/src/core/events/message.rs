//! The topic and the payload of a client event. docs/guides/events.md describes them.

use std::fmt::Write as _;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_shard::worker_api::{ClientEvent, Happened, Report};
use serde::Serialize;
use serde_json::{Map, Value};

use crate::core::watch::NODE_LOST;
use crate::mqtt::codec::{MessageProperties, PayloadFormat};
use crate::mqtt::session::allow::EVENTS;

#[derive(Serialize)]
struct Payload<'a> {
    event: &'static str,
    client_id: &'a str,
    epoch: u64,
    node: &'a str,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

/// The topic of a client's events. Both kinds share it, because only messages of one topic keep their order (P7). The
/// client ID fills exactly one level.
pub fn topic(client: &str) -> String {
    let mut topic = format!("{EVENTS}/clients/");
    for character in client.chars() {
        match character {
            '%' | '/' | '+' | '#' => _ = write!(topic, "%{:02X}", u32::from(character)),
            _ => topic.push(character),
        }
    }
    topic
}

/// The encoded properties of every event.
pub fn properties() -> Bytes {
    let (payload_format, content_type) = (Some(PayloadFormat::Utf8), Some("application/json".to_owned()));
    let properties = MessageProperties { payload_format, content_type, ..MessageProperties::default() };
    properties.to_forwardable().unwrap_or_default()
}

/// The event as JSON. `node` is the name of its node. `now` is its time if that node did not report one.
pub fn payload(event: &ClientEvent, node: &str, now: UnixMillis) -> Vec<u8> {
    let mut rest = members(&event.connection);
    rest.insert("time_ms".to_owned(), now.0.into());
    let (kind, details) = match &event.happened {
        Happened::Reported(Report::Connected(details)) => ("connected", members(details)),
        Happened::Reported(Report::Disconnected(details)) => ("disconnected", members(details)),
        Happened::NodeLost => ("disconnected", unreported(NODE_LOST, "the client's node has failed")),
        Happened::Released => ("disconnected", unreported("unknown", "the client's node did not say why")),
    };
    rest.extend(details);
    let payload = Payload { event: kind, client_id: &event.client, epoch: event.epoch.0, node, rest };
    // Texts and numbers can always be written.
    serde_json::to_vec(&payload).unwrap_or_default()
}

/// The members of a JSON object. None if there are no bytes.
fn members(object: &[u8]) -> Map<String, Value> {
    serde_json::from_slice(object).unwrap_or_default()
}

fn unreported(reason: &str, detail: &str) -> Map<String, Value> {
    let members = [("reason", reason.into()), ("reason_code", Value::Null), ("detail", detail.into())];
    members.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
