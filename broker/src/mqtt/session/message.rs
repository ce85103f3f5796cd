//! A message on its way to any number of clients. It is encoded once per protocol version and stored once where clients
//! can share it.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use rookery_base::clock::Moment;
use rookery_base::ids::WillName;
pub use rookery_shard::Handshake;

use super::{OutBuffer, SHARE_FROM, internal, stamp};
use crate::mqtt::codec::{
    EncodeError, Forwardable, PacketId, PublishHead, PublishRef, QoS, Version, encode_publish, encode_publish_header,
};

/// A payload or a list of properties of more bytes is *large*. A node holds it once, and only if it has room. Each
/// connection may hold this much whatever the budgets say.
pub const LARGE_BYTES: usize = 16 << 10;
/// About the memory of a queued message besides its texts and its payload, bytes.
pub const KEPT_OVERHEAD: usize = 200;

/// Identifies a message among the recent ones, so that a trace can follow it across nodes. Numbers repeat after 65,535.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DedupKey {
    /// The worker, on any node, that received it from its publisher; see `broker::core::origin`.
    pub origin: u64,
    /// Its number at that worker. It travels in place of the packet identifier. `None` at QoS 0, as sessions do not
    /// keep QoS 0.
    pub number: Option<PacketId>,
}

impl DedupKey {
    /// As one integer; 0 for none.
    pub fn value(self) -> u64 {
        self.number.map_or(0, |number| self.origin << 16 | u64::from(number.get()))
    }

    /// The inverse of [`DedupKey::value`].
    pub(super) fn of_value(value: u64) -> Self {
        Self { origin: value >> 16, number: PacketId::new(value as u16) }
    }
}

/// Identifies a will or a client event on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WillKey {
    /// A subscriber that has received a will of this name does not get it again (R16).
    pub name: WillName,
    /// A hash of the client ID that left the will; `None` from nodes of earlier versions.
    pub client: Option<u64>,
}

/// Identifies the QoS 2 message of a publisher with a session on every node, until its PUBREL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandshakeKey {
    /// The publisher, and its packet identifier.
    pub handshake: Handshake,
    /// Whether an earlier connection may have published it.
    pub may_repeat: bool,
}

/// A message to be delivered.
#[derive(Debug)]
pub struct Message<'a> {
    /// Topic name.
    pub topic: &'a str,
    /// QoS at which it was published.
    pub qos: QoS,
    /// For a *birth message*, the QoS of its client's will; otherwise QoS 0. See [`Message::path_qos`].
    pub will_qos: QoS,
    /// RETAIN as published, for subscribers that asked for Retain As Published.
    pub retain: bool,
    /// Message Expiry Interval, seconds.
    pub expiry: Option<u32>,
    /// Properties that are forwarded unchanged.
    pub properties: Forwardable<'a>,
    /// Application message.
    pub payload: &'a [u8],
    /// The shared subscription for which the message is delivered. If the client leaves without an acknowledgement,
    /// another member gets the message.
    pub share: Option<Arc<str>>,
    /// Identifies it among recent messages.
    pub dedup_key: DedupKey,
    /// Set if it is a will or a client event.
    pub will: Option<WillKey>,
    /// Set if it has QoS 2, and its publisher has a session.
    pub handshake: Option<HandshakeKey>,
    /// Encoded QoS 0 packets by version, kept as soon as a second client of that version needs one.
    encoded: [Encoded; 2],
    shared: Option<Bytes>,
    /// Set only for large properties.
    shared_properties: Option<Bytes>,
    stored: Option<Arc<Stored>>,
}

#[derive(Debug, Default)]
enum Encoded {
    #[default]
    Never,
    Once,
    Kept(BytesMut),
}

/// A message in queues or waiting for acknowledgements, stored once for all clients.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub topic: Box<str>,
    /// QoS at which it was published.
    pub qos: QoS,
    pub retain: bool,
    pub expiry: Option<u32>,
    pub properties: Bytes,
    pub payload: Bytes,
    /// [`DedupKey::value`].
    pub dedup_key: u64,
}

impl Stored {
    /// Bytes that it counts for in a queue.
    pub fn size(&self) -> usize {
        self.topic.len() + self.properties.len() + self.payload.len()
    }
}

/// One client's copy of a stored message.
#[derive(Debug)]
pub(super) struct Kept {
    pub message: Arc<Stored>,
    /// When it arrived; the time since then counts for its expiry.
    pub since: Moment,
    pub qos: QoS,
    pub ids: Box<[u32]>,
    pub retain: bool,
    /// See [`Message::share`].
    pub share: Option<Arc<str>>,
}

impl Kept {
    /// What is left of the Message Expiry Interval, seconds; subscribers get this value (MQTT-3.3.2-6). `Err` if the
    /// message has expired (MQTT-3.3.2-5).
    pub fn expiry_left(&self, now: Moment) -> Result<Option<u32>, ()> {
        let Some(expiry) = self.message.expiry else { return Ok(None) };
        let waited = now.since(self.since).as_secs();
        match u64::from(expiry).saturating_sub(waited) {
            0 if waited > 0 => Err(()),
            left => Ok(Some(u32::try_from(left).unwrap_or(u32::MAX))),
        }
    }
}

impl<'a> Message<'a> {
    /// A message of which nothing is encoded yet.
    pub fn new(topic: &'a str, publish: &PublishRef<'a>) -> Self {
        Self {
            topic,
            qos: publish.qos,
            will_qos: QoS::AtMostOnce,
            retain: publish.retain,
            expiry: publish.properties.message_expiry,
            properties: publish.properties.forwardable,
            payload: publish.payload,
            share: None,
            will: None,
            handshake: None,
            dedup_key: DedupKey::default(),
            encoded: Default::default(),
            shared: None,
            shared_properties: None,
            stored: None,
        }
    }

    /// The QoS that decides which queues the message passes. A birth message has QoS 0, but must not overtake the will
    /// of its client's previous connection (P10). So it passes the same queues as the will.
    #[inline]
    pub fn path_qos(&self) -> QoS {
        self.qos.max(self.will_qos)
    }

    /// Whether it is a birth message: one of QoS 0 on the topic of its client's will, which has QoS 1 or 2.
    #[inline]
    pub fn is_birth(&self) -> bool {
        self.will_qos != QoS::AtMostOnce
    }

    /// Whether a link has brought it, or it is the dead letter of a push subscription. Their user properties show that at
    /// every node.
    pub fn is_moved(&self) -> bool {
        internal::are_of_moved_message(self.properties)
    }

    /// A message that the node makes itself.
    pub fn own(topic: &'a str, qos: QoS, properties: Forwardable<'a>, payload: &'a [u8]) -> Self {
        let publish = PublishRef {
            dup: false,
            qos,
            retain: false,
            topic,
            packet_id: None,
            properties: Default::default(),
            payload,
        };
        Self { properties, ..Self::new(topic, &publish) }
    }

    /// A stored message, to be written to the same client.
    #[inline(always)]
    pub(super) fn of_kept(kept: &'a Kept, expiry: Option<u32>) -> Self {
        let stored = &*kept.message;
        Self {
            topic: &stored.topic,
            qos: kept.qos,
            will_qos: QoS::AtMostOnce,
            retain: stored.retain,
            expiry,
            properties: Forwardable::stored(&stored.properties),
            payload: &stored.payload,
            will: None,
            handshake: None,
            share: kept.share.clone(),
            dedup_key: DedupKey::default(),
            encoded: Default::default(),
            shared: (stored.payload.len() >= SHARE_FROM).then(|| stored.payload.clone()),
            shared_properties: (stored.properties.len() > LARGE_BYTES).then(|| stored.properties.clone()),
            stored: None,
        }
    }

    /// A stored message as it was published, to be sent to another client.
    pub(super) fn again(kept: &'a Kept, expiry: Option<u32>) -> Self {
        // With an expiry it is stored anew, because the time in the queue counts from when it was stored.
        let stored = expiry.is_none().then(|| kept.message.clone());
        Self { qos: kept.message.qos, share: None, stored, ..Self::of_kept(kept, expiry) }
    }

    /// Encodes the publish for other workers and nodes. The format is always an MQTT 5 PUBLISH, whose packet identifier
    /// is the number of its [`DedupKey`].
    pub fn encode_transfer(&self, to: &mut BytesMut) -> Result<usize, EncodeError> {
        let id = (self.qos != QoS::AtMostOnce).then_some(self.dedup_key.number.unwrap_or(PacketId::MIN));
        encode_publish(to, Version::V5, &self.head(self.qos, self.retain, id, &[]), self.properties, self.payload)
    }

    pub(super) fn head<'h>(
        &self,
        qos: QoS,
        retain: bool,
        packet_id: Option<PacketId>,
        ids: &'h [u32],
    ) -> PublishHead<'h>
    where
        'a: 'h,
    {
        PublishHead {
            dup: false,
            qos,
            retain,
            topic: self.topic,
            packet_id,
            topic_alias: None,
            subscription_ids: ids,
            message_expiry: self.expiry,
        }
    }

    /// Bytes that it counts for in a queue.
    pub fn size(&self) -> usize {
        self.topic.len() + self.properties.len() + self.payload.len()
    }

    /// Lets its copies use the memory of `body`, of which its payload is a part.
    pub(super) fn share_payload_with(&mut self, body: &Bytes) {
        self.shared = Some(body.slice_ref(self.payload));
    }

    /// Whether its payload or its properties exceed [`LARGE_BYTES`].
    #[inline]
    pub fn is_large(&self) -> bool {
        self.payload.len() > LARGE_BYTES || self.properties.len() > LARGE_BYTES
    }

    /// About how many bytes are copied for each client to which it is written.
    #[inline]
    pub fn copied_bytes(&self) -> usize {
        let payload = if self.payload.len() < SHARE_FROM { self.payload.len() } else { 0 };
        let properties = if self.shared_properties.is_none() { self.properties.len() } else { 0 };
        self.topic.len() + properties + payload
    }

    /// Its payload and its properties, as far as they are large.
    pub fn large_parts(&self) -> impl Iterator<Item = Cow<'a, [u8]>> {
        let payload = (self.payload.len() > LARGE_BYTES).then_some(Cow::Borrowed(self.payload));
        payload.into_iter().chain(self.large_properties().map(Cow::Owned))
    }

    fn large_properties(&self) -> Option<Vec<u8>> {
        (self.properties.len() > LARGE_BYTES).then(|| self.properties.parts().concat())
    }

    /// Makes copies of this message share each large part. `find` looks up a buffer with the same content, and `add`
    /// stores the part if there is none. The message must not change afterwards.
    pub fn share_large_parts(&mut self, find: impl Fn(&[u8]) -> Option<Bytes>, add: impl Fn(Bytes) -> Bytes) {
        if self.payload.len() > LARGE_BYTES {
            let own = self.shared.take();
            let add_own = || add(own.unwrap_or_else(|| Bytes::copy_from_slice(self.payload)));
            self.shared = Some(find(self.payload).unwrap_or_else(add_own));
        }
        self.shared_properties = self.large_properties().map(|own| find(&own).unwrap_or_else(|| add(own.into())));
    }

    fn shared_payload(&mut self) -> Bytes {
        self.shared.get_or_insert_with(|| Bytes::copy_from_slice(self.payload)).clone()
    }

    /// One client's copy of it for the queue.
    #[inline(always)]
    pub(super) fn keep(&mut self, now: Moment, qos: QoS, retain: bool, ids: &[u32]) -> Kept {
        let share = self.share.clone();
        Kept { message: self.stored(), since: now, qos, ids: ids.into(), retain, share }
    }

    fn stored(&mut self) -> Arc<Stored> {
        if let Some(stored) = &self.stored {
            return stored.clone();
        }
        let properties = match &self.shared_properties {
            Some(shared) => shared.clone(),
            None if self.properties.is_empty() => Bytes::new(),
            None => {
                let mut properties = BytesMut::with_capacity(self.properties.len());
                self.properties.copy_to(&mut properties);
                properties.freeze()
            }
        };
        let stored = Arc::new(Stored {
            topic: self.topic.into(),
            qos: self.qos,
            retain: self.retain,
            expiry: self.expiry,
            properties,
            // The first clone of `Bytes` allocates, and sockets get copies of small payloads anyway.
            payload: match self.shared.is_none() && self.payload.len() < SHARE_FROM {
                true => Bytes::copy_from_slice(self.payload),
                false => self.shared_payload(),
            },
            dedup_key: self.dedup_key.value(),
        });
        self.stored.insert(stored).clone()
    }

    /// Writes the packet; `false` if it cannot be encoded. Only a field that is too long causes that, and the decoder
    /// refuses such fields.
    pub(super) fn write(
        &mut self,
        out: &mut OutBuffer,
        version: Version,
        head: &PublishHead<'_>,
        with_stamp: bool,
    ) -> bool {
        let properties = self.properties_for(with_stamp);
        if let Some(shared) = &self.shared_properties {
            let mut header = BytesMut::new();
            if encode_publish_header(&mut header, version, head, properties, self.payload.len()).is_err() {
                return false;
            }
            // The header ends with the properties, without a stamp at their beginning. MQTT 3.1.1 has none.
            let shared = shared.slice(shared.len().saturating_sub(properties.len())..);
            match header.strip_suffix(&shared[..]) {
                Some(own) if !shared.is_empty() => {
                    out.copy(own);
                    out.share(shared);
                }
                _ => out.copy(&header),
            }
            if !self.payload.is_empty() {
                out.share(self.shared_payload());
            }
            return true;
        }
        if self.payload.len() >= SHARE_FROM {
            let payload_len = self.payload.len();
            let header = out.write(|to| encode_publish_header(to, version, head, properties, payload_len));
            if header.is_ok() {
                out.share(self.shared_payload());
            }
            return header.is_ok();
        }
        let common = head.qos == QoS::AtMostOnce
            && !with_stamp
            && !head.retain
            && head.subscription_ids.is_empty()
            && head.topic_alias.is_none();
        if !common {
            return out.write(|to| encode_publish(to, version, head, properties, self.payload)).is_ok();
        }
        let slot = usize::from(version == Version::V5);
        match &self.encoded[slot] {
            Encoded::Kept(packet) => {
                out.copy(packet);
                true
            }
            Encoded::Never => {
                self.encoded[slot] = Encoded::Once;
                out.write(|to| encode_publish(to, version, head, properties, self.payload)).is_ok()
            }
            Encoded::Once => {
                let mut packet = BytesMut::new();
                let done = encode_publish(&mut packet, version, head, properties, self.payload).is_ok();
                out.copy(&packet);
                self.encoded[slot] = Encoded::Kept(packet);
                done
            }
        }
    }

    /// The properties that a subscriber gets.
    #[inline]
    pub(super) fn properties_for(&self, with_stamp: bool) -> Forwardable<'a> {
        if with_stamp || self.properties.is_empty() { self.properties } else { stamp::removed(self.properties) }
    }
}
