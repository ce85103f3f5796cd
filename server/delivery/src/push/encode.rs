//! The body of a push subscription's request, and its dead letters. PURE.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use rookery_base::clock::{Moment, UnixMillis};
use rookery_broker::mqtt::codec::{MessageProperties, Packet, PacketId, Publish, QoS, Version, encode};
use rookery_broker::mqtt::session::{internal, stamp};
use serde::Serialize;

use crate::dead_letter;
use crate::hooks::batch::{Entry, array};

/// What a user property counts for besides its texts: its bytes in JSON, and some of its memory.
const PROPERTY_BYTES: usize = 16;
/// Most bytes that one byte of a message takes in JSON: `\u0000`.
const ESCAPED_BYTES: usize = 6;
/// Most bytes of JSON around a message: the names of its members, numbers and punctuation.
const ENTRY_BYTES: usize = 256;

/// A message that was taken from the session.
#[derive(Clone, Debug)]
pub struct Taken {
    pub message: Publish,
    /// When, by both clocks.
    pub at: Moment,
    pub on: UnixMillis,
}

/// A message in a request: as for a hook, and what else a subscriber gets.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Pushed<'a> {
    #[serde(flatten)]
    entry: Entry<'a>,
    subscription: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_topic: Option<&'a str>,
    /// Base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    correlation_data: Option<String>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    user_properties: &'a [(String, String)],
}

/// What a message counts for in the limits, bytes: all that its publisher chooses the length of.
pub fn size(message: &Publish) -> usize {
    let MessageProperties { content_type, response_topic, correlation_data, user_properties, .. } = &message.properties;
    let texts = [content_type, response_topic].into_iter().flatten().map(String::len);
    let users = user_properties.iter().map(|(name, value)| name.len() + value.len() + PROPERTY_BYTES);
    let others = [message.topic.len(), message.payload.len(), correlation_data.as_ref().map_or(0, Bytes::len)];
    texts.chain(users).chain(others).sum()
}

/// Most bytes that [`body`] returns for the same arguments, if there are messages. It reads no payload.
pub fn most_body_bytes(host: &str, subscription: &str, messages: &[Taken]) -> usize {
    let around = ENTRY_BYTES + host.len() + subscription.len();
    messages.iter().map(|taken| around + ESCAPED_BYTES * size(&taken.message)).sum()
}

/// The body of a request of `subscription`, which belongs to the broker `host`.
pub fn body(host: &str, subscription: &str, messages: &[Taken]) -> Vec<u8> {
    array(messages.iter().enumerate().map(|(mid, Taken { message, on, .. })| {
        let properties = &message.properties;
        let (publisher, user_properties) = match &properties.user_properties[..] {
            [(name, client), own @ ..] if name == stamp::NAME => (Some(client.as_str()), own),
            all => (None, all),
        };
        Pushed {
            entry: Entry::new(mid, host, &message.topic, &message.payload, properties.content_type.as_deref(), *on)
                .by(publisher),
            subscription,
            response_topic: properties.response_topic.as_deref(),
            correlation_data: properties.correlation_data.as_ref().map(|data| STANDARD.encode(data)),
            user_properties,
        }
    }))
}

/// Where dead letters go, and what they say about themselves.
pub struct Envelope<'a> {
    pub topic: &'a str,
    pub qos: QoS,
    pub subscription: &'a str,
    pub error: &'a str,
    /// The broker's `packet_bytes`.
    pub max_packet: usize,
}

impl Envelope<'_> {
    /// The dead letter of a message, and whether it is whole. If it would exceed the broker's largest packet, it has
    /// only the added properties.
    pub fn dead_letter(&self, message: &Publish) -> (Publish, bool) {
        let packet_id = (self.qos != QoS::AtMostOnce).then_some(PacketId::MIN);
        let empty = Publish { topic: self.topic.to_owned(), qos: self.qos, packet_id, ..Publish::default() };
        let contents = dead_letter::contents(message, &[(internal::SUBSCRIPTION, self.subscription)], self.error);
        let [whole, bare] = contents.map(|(properties, payload)| Publish { properties, payload, ..empty.clone() });
        let bytes = encode(&Packet::Publish(Box::new(whole.clone())), Version::V5, &mut BytesMut::new());
        if bytes.is_ok_and(|bytes| bytes <= self.max_packet) { (whole, true) } else { (bare, false) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const MAX_PACKET: usize = 64_000;
    const ENVELOPE: Envelope<'_> =
        Envelope { topic: "dead", qos: QoS::AtLeastOnce, subscription: "s", error: "500", max_packet: MAX_PACKET };

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn message(payload: impl Into<Bytes>) -> Publish {
        let properties = MessageProperties {
            message_expiry: Some(5),
            content_type: Some("x/y".into()),
            response_topic: Some("back".into()),
            correlation_data: Some(Bytes::from_static(b"id")),
            user_properties: pairs(&[("a", "1"), ("rookery-topic", "forged")]),
            ..MessageProperties::default()
        };
        Publish { topic: "a/b".into(), payload: payload.into(), properties, ..Publish::default() }
    }

    #[test]
    fn a_request_has_the_members_of_a_hook_and_the_properties() {
        let plain = Publish { properties: <_>::default(), ..message("text") };
        let taken =
            [plain, message(vec![255])].map(|message| Taken { message, at: <_>::default(), on: UnixMillis(7000) });
        let body: Value = serde_json::from_slice(&body("b.ns.example", "orders", &taken)).unwrap();
        let expected = json!([
            {"mid": 0, "broker": "b.ns.example", "subscription": "orders", "topic": "a/b", "receivedAt": 7,
             "contentType": null, "payloadFormatIndicator": 1, "payload": "text"},
            {"mid": 1, "broker": "b.ns.example", "subscription": "orders", "topic": "a/b", "receivedAt": 7,
             "contentType": "x/y", "payloadFormatIndicator": 0, "payload": "/w==", "responseTopic": "back",
             "correlationData": "aWQ=", "userProperties": [["a", "1"], ["rookery-topic", "forged"]]},
        ]);
        assert_eq!(body, expected);
    }

    #[test]
    fn a_body_is_never_larger_than_foreseen() {
        let mut empty = message("");
        empty.topic.clear();
        empty.properties.user_properties.clear();
        for message in [Publish::default(), empty, message(vec![0; 1000]), message(vec![255; 1000])] {
            let taken = [Taken { message, at: <_>::default(), on: UnixMillis(u64::MAX) }];
            assert!(body("host", "s", &taken).len() <= most_body_bytes("host", "s", &taken));
        }
    }

    #[test]
    fn a_dead_letter_says_where_it_comes_from_and_does_not_expire() {
        let (letter, whole) = ENVELOPE.dead_letter(&message("text"));
        assert_eq!((letter.topic.as_str(), &letter.payload[..], whole), ("dead", &b"text"[..], true));
        let said = [("a", "1"), ("rookery-topic", "a/b"), ("rookery-subscription", "s"), ("rookery-error", "500")];
        let expected =
            MessageProperties { message_expiry: None, user_properties: pairs(&said), ..message("").properties };
        assert_eq!(letter.properties, expected);
    }

    #[test]
    fn a_dead_letter_that_would_not_fit_into_a_packet_has_no_payload() {
        let (letter, whole) = ENVELOPE.dead_letter(&message(vec![0; MAX_PACKET - 70]));
        assert!(!whole && letter.payload.is_empty());
        let omitted = ("rookery-omitted-bytes".to_owned(), (MAX_PACKET - 70).to_string());
        assert_eq!(letter.properties.user_properties.last(), Some(&omitted));
    }
}
