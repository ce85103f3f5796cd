//! A message as JSON. Programs publish and get messages in the same form.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use rookery_broker::mqtt::codec::{MessageProperties, PayloadFormat, Publish, QoS};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::api::rest::given::Given;
use crate::api::view::{if_binary, if_text};

/// A message. Members that are missing have the value of the URL's parameters.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Note {
    topic: String,
    /// A text. Any other JSON is published as it stands.
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<Box<RawValue>>,
    /// The payload if it is no text.
    #[serde(skip_serializing_if = "Option::is_none")]
    payload_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    qos: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retain: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    correlation_data: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    correlation_data_base64: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    user_properties: Vec<(String, String)>,
}

impl Note {
    /// The message for a program.
    pub fn of(message: Publish) -> Self {
        let MessageProperties {
            payload_format: _, message_expiry, content_type, response_topic, correlation_data, ..
        } = message.properties;
        let (payload, payload_base64) = text_or_base64(&message.payload);
        let (correlation_data, correlation_data_base64) =
            correlation_data.map_or((None, None), |data| text_or_base64(&data));
        Self {
            topic: message.topic,
            // A text can always be written.
            payload: payload.and_then(|text| to_raw_value(&text).ok()),
            payload_base64,
            qos: Some(message.qos as u8),
            retain: Some(message.retain),
            content_type,
            expiry: message_expiry,
            response_topic,
            correlation_data,
            correlation_data_base64,
            user_properties: message.properties.user_properties,
        }
    }

    /// The message to publish. `usual`: a message with the values of the URL's parameters.
    ///
    /// # Errors
    /// What is wrong.
    pub fn into_message(self, usual: &Publish) -> Result<Publish, String> {
        let (payload, payload_format) = match (self.payload, self.payload_base64) {
            (Some(_), Some(_)) => return Err("payload and payload_base64 exclude each other".to_owned()),
            (Some(json), None) => (plain(&json)?.into(), Some(PayloadFormat::Utf8)),
            (None, Some(encoded)) => (decoded("payload_base64", &encoded)?, None),
            (None, None) => (Bytes::new(), None),
        };
        let correlation_data = match (self.correlation_data, self.correlation_data_base64) {
            (Some(text), _) => Some(text.into()),
            (None, Some(encoded)) => Some(decoded("correlation_data_base64", &encoded)?),
            (None, None) => usual.properties.correlation_data.clone(),
        };
        let qos = match self.qos {
            None => usual.qos,
            Some(qos) => QoS::from_u8(qos).ok_or("qos must be 0, 1 or 2")?,
        };
        let common = &usual.properties;
        let own_users = !self.user_properties.is_empty();
        Ok(Publish {
            topic: self.topic,
            qos,
            retain: self.retain.unwrap_or(usual.retain),
            payload,
            properties: MessageProperties {
                payload_format,
                message_expiry: self.expiry.or(common.message_expiry),
                content_type: self.content_type.or_else(|| common.content_type.clone()),
                response_topic: self.response_topic.or_else(|| common.response_topic.clone()),
                correlation_data,
                user_properties: if own_users { self.user_properties } else { common.user_properties.clone() },
            },
            ..Publish::default()
        })
    }
}

/// The text that `json` stands for, or `json` itself if it is no text.
fn plain(json: &RawValue) -> Result<String, String> {
    match json.get() {
        text if text.starts_with('"') => serde_json::from_str(text).map_err(|error| format!("payload: {error}")),
        other => Ok(other.to_owned()),
    }
}

fn text_or_base64(bytes: &[u8]) -> (Option<String>, Option<String>) {
    (if_text(bytes).0, if_binary(bytes).0)
}

fn decoded(name: &str, encoded: &str) -> Result<Bytes, String> {
    STANDARD.decode(encoded).map(Bytes::from).map_err(|error| format!("{name}: {error}"))
}

/// A message with the values of the URL's parameters, without topic and payload. `most`: the highest QoS of the broker.
pub fn usual(given: &Given, most: QoS) -> Publish {
    let qos = given.number("qos").and_then(|qos| QoS::from_u8(qos as u8)).unwrap_or(QoS::AtLeastOnce.min(most));
    let text = |name| given.optional(name).filter(|text| !text.is_empty());
    let pair = |text: String| match text.split_once('=') {
        Some((name, value)) => (name.to_owned(), value.to_owned()),
        None => (text, String::new()),
    };
    Publish {
        qos,
        retain: given.flag("retain"),
        properties: MessageProperties {
            message_expiry: given.number("expiry").and_then(|seconds| seconds.try_into().ok()),
            response_topic: text("response_topic"),
            correlation_data: text("correlation_data").map(Bytes::from),
            user_properties: given.texts("user").into_iter().map(pair).collect(),
            ..MessageProperties::default()
        },
        ..Publish::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(note: Value) -> Result<Publish, String> {
        let usual = Publish { retain: true, qos: QoS::ExactlyOnce, ..Publish::default() };
        serde_json::from_value::<Note>(note).map_err(|error| error.to_string())?.into_message(&usual)
    }

    #[test]
    fn what_a_program_gets_can_be_published() {
        for payload in [&b"21.5"[..], b"\xff\x00", b""] {
            let message = Publish {
                topic: "a/b".to_owned(),
                qos: QoS::AtLeastOnce,
                payload: Bytes::copy_from_slice(payload),
                properties: MessageProperties {
                    message_expiry: Some(9),
                    content_type: Some("text/plain".to_owned()),
                    response_topic: Some("c".to_owned()),
                    correlation_data: Some(Bytes::from_static(b"\xfe")),
                    user_properties: vec![("n".to_owned(), "1".to_owned()), ("n".to_owned(), "2".to_owned())],
                    ..MessageProperties::default()
                },
                ..Publish::default()
            };
            let mut again = read(serde_json::to_value(Note::of(message.clone())).unwrap()).unwrap();
            again.properties.payload_format = None;
            assert_eq!(again, message);
        }
    }

    #[test]
    fn a_payload_that_is_no_text_stays_as_it_was_written() {
        for (payload, published) in [
            ("{\"t\" : 1.50, \"t\": 2}", Ok("{\"t\" : 1.50, \"t\": 2}")),
            ("12345678901234567890.10", Ok("12345678901234567890.10")),
            ("\"a\\n\\u00e9\"", Ok("a\n\u{e9}")),
            ("\"\\ud800\"", Err(())),
        ] {
            let note: Note = serde_json::from_str(&format!("{{\"topic\": \"a\", \"payload\": {payload} }}")).unwrap();
            let said = note.into_message(&Publish::default()).map(|message| message.payload);
            assert_eq!(said.as_deref().map_err(|_| ()), published.map(str::as_bytes), "{said:?}");
        }
    }

    #[test]
    fn a_line_has_its_own_values_before_those_of_the_url() {
        let message = read(json!({"topic": "a", "payload": {"t": 1}, "qos": 0})).unwrap();
        assert_eq!((&message.payload[..], message.qos, message.retain), (&b"{\"t\":1}"[..], QoS::AtMostOnce, true));
        for (wrong, why) in [
            (json!({"topic": "a", "payload": "x", "payload_base64": "eA=="}), "exclude each other"),
            (json!({"topic": "a", "payload_base64": "?"}), "payload_base64: "),
            (json!({"topic": "a", "qos": 3}), "qos must be"),
            (json!({"topic": "a", "pay": 3}), "unknown field `pay`"),
            (json!({"payload": "x"}), "missing field `topic`"),
        ] {
            let said = read(wrong).unwrap_err();
            assert!(said.contains(why), "{said}");
        }
    }
}
