//! What Web PubSub says about a message, and MQTT has no field for. It travels in user properties, which the clients of
//! a hub neither see nor can set. PURE.

use bytes::{Bytes, BytesMut};
use rookery_broker::mqtt::codec::{
    MAX_PACKET, MessageProperties, Packet, Publish, PublishRef, QoS, Sender, UserProperties, Version, decode_publish,
    encode, split,
};
use rookery_webpubsub::data::Data;

/// What the names of these properties begin with.
const PREFIX: &str = "$wps-";
/// The user who sent the message.
pub const FROM: &str = "$wps-from";
/// The only user, or session without a user, that may get it. A session may outlive what is known of its user.
pub const TO: &str = "$wps-to";
/// The connection that does not get it.
pub const NOT_TO: &str = "$wps-not-to";
/// Its metadata, as a JSON object.
pub const METADATA: &str = "$wps-metadata";

/// The marks of a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marks<'a> {
    pub from: Option<&'a str>,
    pub to: Option<&'a str>,
    pub not_to: Option<&'a str>,
    pub metadata: Option<&'a str>,
}

impl<'a> Marks<'a> {
    /// Those of a message from a worker.
    pub fn of(publish: &PublishRef<'a>) -> Self {
        let mut marks = Self::default();
        for (name, value) in publish.properties.user_properties() {
            match name {
                FROM => marks.from = Some(value),
                TO => marks.to = Some(value),
                NOT_TO => marks.not_to = Some(value),
                METADATA => marks.metadata = Some(value),
                _ => {}
            }
        }
        marks
    }

    /// Replaces the marks among `properties`.
    pub fn put(self, properties: &mut UserProperties) {
        properties.retain(|(name, _)| !name.starts_with(PREFIX));
        let all = [(FROM, self.from), (TO, self.to), (NOT_TO, self.not_to), (METADATA, self.metadata)];
        properties.extend(all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))));
    }
}

/// The PUBLISH for data of a JSON client or of the REST API, without a packet identifier.
pub fn publish(topic: &str, data: Data, ttl: Option<u32>, marks: Marks<'_>, qos: QoS) -> Publish {
    let metadata = Some(&data.metadata).filter(|all| !all.is_empty()).and_then(|all| serde_json::to_string(all).ok());
    let content_type = Some(data.kind.content_type().to_owned());
    let mut properties = MessageProperties { content_type, message_expiry: ttl, ..MessageProperties::default() };
    Marks { metadata: metadata.as_deref(), ..marks }.put(&mut properties.user_properties);
    Publish { topic: topic.to_owned(), qos, properties, payload: data.bytes, ..Publish::default() }
}

/// A copy of an encoded PUBLISH that has the mark [`TO`].
pub fn only_for(packet: &[u8], addressee: String) -> Option<Bytes> {
    let (frame, mut copy) = (split(packet, MAX_PACKET).ok()??, BytesMut::new());
    let mut publish =
        Publish::from(decode_publish(Version::V5, Sender::Server, frame.first_byte, frame.body(packet)).ok()?);
    publish.properties.user_properties.push((TO.to_owned(), addressee));
    encode(&Packet::Publish(Box::new(publish)), Version::V5, &mut copy).ok().map(|_| copy.freeze())
}
