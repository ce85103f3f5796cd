//! The body of a push subscription's request, and its dead letters. PURE.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use rookery_broker::mqtt::codec::{MessageProperties, Packet, PacketId, Publish, QoS, Version, encode};
use rookery_broker::mqtt::session::internal;
use serde::Serialize;

use super::message::{MessageId, Taken};
use crate::dead_letter;
use crate::hooks::batch::{Entry, array};

/// What a user property counts for besides its texts: its bytes in JSON, and some of its memory.
const PROPERTY_BYTES: usize = 16;
/// Most bytes that one byte of a message takes in JSON: `\u0000`.
const ESCAPED_BYTES: usize = 6;
/// Most bytes of JSON around a message: the names of its members, numbers and punctuation.
const ENTRY_BYTES: usize = 320;

/// A message in a request: as for a hook, and what else a subscriber gets.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Pushed<'a> {
    #[serde(flatten)]
    entry: Entry<'a>,
    subscription: &'a str,
    id: MessageId,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_topic: Option<&'a str>,
    /// Base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    correlation_data: Option<String>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    user_properties: &'a [(String, String)],
}

/// What a message counts for in the limits, bytes: all that its publisher chooses the length of.
pub fn size(Taken { message, client, user, .. }: &Taken) -> usize {
    let MessageProperties { content_type, response_topic, correlation_data, user_properties, .. } = &message.properties;
    let texts = [content_type, response_topic, client].into_iter().flatten().map(String::len);
    let users = user_properties.iter().map(|(name, value)| name.len() + value.len() + PROPERTY_BYTES);
    let others =
        [user.len(), message.topic.len(), message.payload.len(), correlation_data.as_ref().map_or(0, Bytes::len)];
    texts.chain(users).chain(others).sum()
}

/// Most bytes that [`body`] returns for the same arguments, if there are messages. It reads no payload.
pub fn most_body_bytes(host: &str, subscription: &str, messages: &[Arc<Taken>]) -> usize {
    let around = ENTRY_BYTES + host.len() + subscription.len();
    messages.iter().map(|taken| around + ESCAPED_BYTES * size(taken)).sum()
}

/// The body of a request of `subscription`, which belongs to the broker `host`.
pub fn body(host: &str, subscription: &str, messages: &[Arc<Taken>]) -> Vec<u8> {
    array(messages.iter().enumerate().map(|(mid, taken)| {
        let message = &taken.message;
        let properties = &message.properties;
        Pushed {
            entry: Entry::new(
                mid,
                host,
                &message.topic,
                &message.payload,
                properties.content_type.as_deref(),
                taken.taken_on,
            )
            .by(taken.client.as_deref()),
            id: taken.id,
            subscription,
            response_topic: properties.response_topic.as_deref(),
            correlation_data: properties.correlation_data.as_ref().map(|data| STANDARD.encode(data)),
            user_properties: &properties.user_properties,
        }
    }))
}

/// Where dead letters go, and what they say about themselves.
pub struct Envelope<'a> {
    pub topic: &'a str,
    pub qos: QoS,
    pub subscription: &'a str,
    /// For the messages without a rejection of their own.
    pub error: &'a str,
    /// Whether a letter has the ID and the client of its message, which get them back if they are sent again.
    pub names_origin: bool,
    /// The broker's `packet_bytes`.
    pub max_packet: usize,
}

impl Envelope<'_> {
    /// The dead letter of a message, and whether it is whole. If it would exceed the broker's largest packet, it has
    /// only the added properties.
    pub fn dead_letter(&self, taken: &Taken) -> (Publish, bool) {
        let packet_id = (self.qos != QoS::AtMostOnce).then_some(PacketId::MIN);
        let empty = Publish { topic: self.topic.to_owned(), qos: self.qos, packet_id, ..Publish::default() };
        let id = taken.id.to_string();
        let mut labels = vec![(internal::SUBSCRIPTION, self.subscription)];
        if self.names_origin {
            labels.extend([
                (dead_letter::ID, id.as_str()),
                (dead_letter::CLIENT, taken.client.as_deref().unwrap_or_default()),
            ]);
        }
        let contents = dead_letter::contents(&taken.message, &labels, taken.rejection.as_deref().unwrap_or(self.error));
        let [whole, bare] = contents.map(|(properties, payload)| Publish { properties, payload, ..empty.clone() });
        let bytes = encode(&Packet::Publish(Box::new(whole.clone())), Version::V5, &mut BytesMut::new());
        if bytes.is_ok_and(|bytes| bytes <= self.max_packet) { (whole, true) } else { (bare, false) }
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::clock::UnixMillis;
    use serde_json::{Value, json};

    use super::*;

    const MAX_PACKET: usize = 64_000;
    const ENVELOPE: Envelope<'_> = Envelope {
        topic: "dead",
        qos: QoS::AtLeastOnce,
        subscription: "s",
        error: "500",
        names_origin: false,
        max_packet: MAX_PACKET,
    };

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
        let taken = [plain, message(vec![255])].map(|message| {
            Arc::new(Taken { message, id: MessageId(0xab), taken_on: UnixMillis(7000), ..<_>::default() })
        });
        let body: Value = serde_json::from_slice(&body("b.ns.example", "orders", &taken)).unwrap();
        let id = "00000000-0000-0000-0000-0000000000ab";
        let expected = json!([
            {"mid": 0, "id": id, "broker": "b.ns.example", "subscription": "orders", "topic": "a/b", "receivedAt": 7,
             "contentType": null, "payloadFormatIndicator": 1, "payload": "text"},
            {"mid": 1, "id": id, "broker": "b.ns.example", "subscription": "orders", "topic": "a/b", "receivedAt": 7,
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
            let taken = [Arc::new(Taken { message, taken_on: UnixMillis(u64::MAX), ..<_>::default() })];
            assert!(body("host", "s", &taken).len() <= most_body_bytes("host", "s", &taken));
        }
    }

    #[test]
    fn a_dead_letter_says_where_it_comes_from_and_does_not_expire() {
        let (letter, whole) = ENVELOPE.dead_letter(&Taken { message: message("text"), ..<_>::default() });
        assert_eq!((letter.topic.as_str(), &letter.payload[..], whole), ("dead", &b"text"[..], true));
        let said = [("a", "1"), ("rookery-topic", "a/b"), ("rookery-subscription", "s"), ("rookery-error", "500")];
        let expected =
            MessageProperties { message_expiry: None, user_properties: pairs(&said), ..message("").properties };
        assert_eq!(letter.properties, expected);
    }

    #[test]
    fn a_dead_letter_that_would_not_fit_into_a_packet_has_no_payload() {
        let (letter, whole) =
            ENVELOPE.dead_letter(&Taken { message: message(vec![0; MAX_PACKET - 70]), ..<_>::default() });
        assert!(!whole && letter.payload.is_empty());
        let omitted = ("rookery-omitted-bytes".to_owned(), (MAX_PACKET - 70).to_string());
        assert_eq!(letter.properties.user_properties.last(), Some(&omitted));
    }
}
