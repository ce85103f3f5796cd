//! What Web PubSub says about a message, and MQTT has no field for. It travels in user properties, which the clients of
//! a hub neither see nor can set. PURE.

use bytes::{Bytes, BytesMut};
use rookery_broker::mqtt::codec::{
    MAX_PACKET, MessageProperties, Packet, PacketId, Publish, PublishRef, QoS, Sender, UserProperties, Version,
    decode_publish, encode, split,
};
use rookery_webpubsub::data::Data;
use rookery_webpubsub::rest::Problem;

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
/// Its position in a group stream, as a JSON object.
pub const STREAM: &str = "$wps-stream";

/// These properties of one message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HubProperties<'a> {
    pub from: Option<&'a str>,
    pub to: Option<&'a str>,
    pub not_to: Option<&'a str>,
    pub metadata: Option<&'a str>,
    pub stream: Option<&'a str>,
}

impl<'a> HubProperties<'a> {
    /// Those of a message from a worker.
    pub fn of(publish: &PublishRef<'a>) -> Self {
        let mut own = Self::default();
        for (name, value) in publish.properties.user_properties() {
            match name {
                FROM => own.from = Some(value),
                TO => own.to = Some(value),
                NOT_TO => own.not_to = Some(value),
                METADATA => own.metadata = Some(value),
                STREAM => own.stream = Some(value),
                _ => {}
            }
        }
        own
    }

    /// Replaces those among `properties`.
    pub fn put(self, properties: &mut UserProperties) {
        properties.retain(|(name, _)| !name.starts_with(PREFIX));
        let all =
            [(FROM, self.from), (TO, self.to), (NOT_TO, self.not_to), (METADATA, self.metadata), (STREAM, self.stream)];
        properties.extend(all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))));
    }
}

/// The PUBLISH for data of a JSON client or of the REST API, without a packet identifier.
pub fn publish(topic: &str, data: Data, ttl: Option<u32>, own: HubProperties<'_>, qos: QoS) -> Publish {
    let metadata = Some(&data.metadata).filter(|all| !all.is_empty()).and_then(|all| serde_json::to_string(all).ok());
    let content_type = Some(data.kind.content_type().to_owned());
    let mut properties = MessageProperties { content_type, message_expiry: ttl, ..MessageProperties::default() };
    HubProperties { metadata: metadata.as_deref(), ..own }.put(&mut properties.user_properties);
    Publish { topic: topic.to_owned(), qos, properties, payload: data.bytes, ..Publish::default() }
}

/// A copy of an encoded PUBLISH that has the property [`TO`].
pub fn only_for(packet: &[u8], addressee: String) -> Option<Bytes> {
    let (frame, mut copy) = (split(packet, MAX_PACKET).ok()??, BytesMut::new());
    let mut publish =
        Publish::from(decode_publish(Version::V5, Sender::Server, frame.first_byte, frame.body(packet)).ok()?);
    publish.properties.user_properties.push((TO.to_owned(), addressee));
    encode(&Packet::Publish(Box::new(publish)), Version::V5, &mut copy).ok().map(|_| copy.freeze())
}

/// A message for named clients, as their workers take it.
pub fn addressed(publish: Publish, most: usize) -> Result<Bytes, Problem> {
    let (packet_id, mut bytes) = ((publish.qos != QoS::AtMostOnce).then_some(PacketId::MIN), BytesMut::new());
    match encode(&Packet::Publish(Box::new(Publish { packet_id, ..publish })), Version::V5, &mut bytes) {
        Ok(size) if size <= most => Ok(bytes.freeze()),
        Ok(_) => Err(Problem::new(413, format!("the message is larger than the broker allows: {most} bytes"))),
        Err(why) => Err(Problem::new(400, format!("not a message that MQTT can carry: {why}"))),
    }
}

/// The QoS of an encoded PUBLISH.
pub fn qos_of(packet: &[u8]) -> u8 {
    packet.first().map_or(0, |first| first >> 1 & 0b11)
}
