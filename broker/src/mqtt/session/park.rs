//! A session without a connection. It queues messages, continues with the next connection, and can move to another
//! worker or node (MQTT 5 §4.1, §4.4; R14).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::Moment;
use serde::{Deserialize, Serialize};

use super::alias::{InboundAliases, OutboundAliases};
use super::keepalive::KeepAlive;
use super::message::{Kept, Stored};
use super::window::Inflight;
use super::{Delivery, Dropped, Message, Session, Settings, connect, handover};
use crate::mqtt::codec::{Connect, PacketId, QoS};
use crate::rare::Rare;

/// Longest duration of a move, with a margin: see `limits::CLAIM_TIMEOUT` and the grace period in the core.
const MOVE_AT_MOST: Duration = Duration::from_secs(30);
/// Version of the encoding of a moved session.
const VERSION: u8 = 1;

/// The state of a moved session cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the session's state is damaged or was written by a newer version")]
pub struct BadSession;

#[derive(Serialize, Deserialize)]
pub(super) struct Moved {
    pub received: Vec<u16>,
    pub releasing: Vec<u16>,
    pub next: u16,
    pub inflight: Vec<(u16, MovedMessage)>,
    pub queue: Vec<MovedMessage>,
}

/// Follows [`Moved`] if it has any content. Versions that do not know it ignore it.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct MovedBesides {
    pub doubtful: Vec<u16>,
    pub forgot: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct MovedMessage {
    pub topic: Box<str>,
    pub retain_published: bool,
    pub expiry: Option<u32>,
    pub properties: Bytes,
    pub payload: Bytes,
    pub dedup_key: u64,
    pub qos: u8,
    pub published_qos: u8,
    pub share: Option<Box<str>>,
    pub ids: Box<[u32]>,
    pub retain: bool,
    /// How long it has waited, milliseconds. A point in time would mean nothing on another node's clock.
    pub waited: u64,
}

impl Session {
    /// The connection is gone and the session stays. Publishes that the client did not acknowledge are sent again over
    /// the next connection. PUBACKs are not owed any more, because the client publishes again.
    pub fn park(&mut self) {
        self.window.sent = 0;
        self.acks.forget_at_least_once();
    }

    /// Queues `message` for the next connection. QoS 0 is dropped (MQTT 5 §4.1.0 leaves the choice).
    pub fn deliver_parked(
        &mut self,
        now: Moment,
        message: &mut Message<'_>,
        granted: QoS,
        retain: bool,
        ids: &[u32],
    ) -> Delivery {
        let qos = message.qos.min(granted);
        if qos == QoS::AtMostOnce {
            return Delivery::Dropped(Dropped::Offline);
        }
        self.enqueue(now, message, qos, retain, ids)
    }

    /// A further connection begins, with the limits of its CONNECT. [`Session::resume`] sends the queue after CONNACK.
    pub fn reconnect(&mut self, connect: &Connect, settings: &Settings, now: Moment) {
        (self.version, self.dialect, self.overruns) = (connect.version, connect.dialect, false);
        self.acks.wait_anew(now);
        self.wants_problem_information = connect.properties.request_problem_information.unwrap_or(true);
        self.receive_maximum = settings.receive_maximum;
        self.aliases = InboundAliases::new(settings.topic_alias_maximum);
        self.aliases_out = OutboundAliases::new(connect);
        self.keep_alive = KeepAlive::new(connect::keep_alive(connect, settings), now);
        self.window.reconnect(connect, settings);
        self.window.keeps = connect::session_expiry(connect, settings) > 0;
    }

    /// Encodes what another worker or node needs to continue the session.
    pub fn export(&self, now: Moment) -> Bytes {
        let window = &self.window;
        let inflight = window.inflight.iter();
        // Where PUBREC is still owed, some destination may lack the message, so the client must send it again.
        let received = self.received.iter().filter(|id| !self.acks.owes(**id));
        let moved = Moved {
            received: received.map(|id| id.get()).collect(),
            releasing: window.releasing.iter().map(|id| id.get()).collect(),
            next: window.next_id().get(),
            inflight: inflight.filter_map(|i| Some((i.id.get(), moved(now, i.kept.as_ref()?)))).collect(),
            queue: window.queue.iter().map(|kept| moved(now, kept)).collect(),
        };
        // Encoding cannot fail: the vector grows, and postcard supports all of these types.
        let mut bytes = postcard::to_extend(&moved, vec![VERSION]).unwrap_or_default();
        if self.forgot || !self.doubtful.is_empty() {
            let doubtful = self.doubtful.iter().map(|id| id.get()).collect();
            let besides = MovedBesides { doubtful, forgot: self.forgot };
            bytes = postcard::to_extend(&besides, bytes).unwrap_or_default();
        }
        Bytes::from(bytes)
    }

    /// Encodes the session for a backup, in the format of [`Session::export`]: the messages that the client has not
    /// acknowledged. Packet identifiers in use are left out, because the client uses others after the backup was made.
    pub fn copy(&self, now: Moment) -> Bytes {
        let window = &self.window;
        let sent = window.inflight.iter().filter_map(|sent| sent.kept.as_deref());
        let moved = Moved {
            received: Vec::new(),
            releasing: Vec::new(),
            next: window.next_id().get(),
            inflight: Vec::new(),
            queue: sent.chain(window.queue.iter()).map(|kept| moved(now, kept)).collect(),
        };
        // Encoding cannot fail: the vector grows, and postcard supports all of these types.
        let bytes = postcard::to_extend(&moved, vec![VERSION]).unwrap_or_default();
        let besides = MovedBesides { doubtful: Vec::new(), forgot: true };
        Bytes::from(postcard::to_extend(&besides, bytes).unwrap_or_default())
    }

    /// Adopts the state that [`Session::export`] wrote elsewhere and merges the messages that came here meanwhile, see
    /// [`handover::merge`].
    ///
    /// # Errors
    /// The bytes are not the state of a session. Then nothing changes.
    pub fn adopt(&mut self, now: Moment, bytes: &[u8]) -> Result<(), BadSession> {
        self.adopt_after(now, bytes, Duration::ZERO)
    }

    /// [`Session::adopt`], with state that was written `away` ago. That time counts for the expiry of its messages.
    ///
    /// # Errors
    /// The bytes are not the state of a session. Then nothing changes.
    pub fn adopt_after(&mut self, now: Moment, bytes: &[u8], away: Duration) -> Result<(), BadSession> {
        let (moved, besides) = decode(bytes)?;
        let id = |n: u16| PacketId::new(n).ok_or(BadSession);
        let received: Rare<BTreeSet<PacketId>> = moved.received.into_iter().map(id).collect::<Result<_, _>>()?;
        let doubtful = besides.doubtful.into_iter().map(id).collect::<Result<_, _>>()?;
        let releasing = moved.releasing.into_iter().map(id).collect::<Result<_, _>>()?;
        let next = id(moved.next)?;
        let mut inflight = std::collections::VecDeque::new();
        for (number, message) in moved.inflight {
            let kept = Box::new(kept(now, message, away)?);
            inflight.push_back(Inflight { id: id(number)?, qos: kept.qos, kept: Some(kept) });
        }
        let queue = moved.queue.into_iter().map(|m| kept(now, m, away)).collect::<Result<Vec<_>, _>>()?;
        let sent = inflight.iter().filter_map(|entry: &Inflight| entry.kept.as_deref());
        // Only messages of the time of the move can have come to both places. Marks of older ones may be in use again.
        let recent = |kept: &&Kept| now.since(kept.since) < MOVE_AT_MOST;
        let there: BTreeSet<_> = sent.chain(&queue).filter(recent).map(handover::identity).collect();
        let here = self.window.queue.take();
        (self.received, self.doubtful, self.forgot) = (received, doubtful, besides.forgot);
        self.window.adopt(inflight, releasing, next, handover::merge(queue, here, &there));
        Ok(())
    }
}

pub(super) fn decode(bytes: &[u8]) -> Result<(Moved, MovedBesides), BadSession> {
    let Some((&VERSION, body)) = bytes.split_first() else { return Err(BadSession) };
    match postcard::take_from_bytes(body).map_err(|_| BadSession)? {
        (moved, []) => Ok((moved, MovedBesides::default())),
        (moved, rest) => Ok((moved, postcard::from_bytes(rest).map_err(|_| BadSession)?)),
    }
}

fn moved(now: Moment, kept: &Kept) -> MovedMessage {
    let stored = &*kept.message;
    MovedMessage {
        topic: stored.topic.clone(),
        retain_published: stored.retain,
        expiry: stored.expiry,
        properties: stored.properties.clone(),
        payload: stored.payload.clone(),
        dedup_key: stored.dedup_key,
        qos: kept.qos as u8,
        published_qos: stored.qos as u8,
        share: kept.share.as_deref().map(Box::from),
        ids: kept.ids.clone(),
        retain: kept.retain,
        waited: u64::try_from(now.since(kept.since).as_millis()).unwrap_or(u64::MAX),
    }
}

fn kept(now: Moment, moved: MovedMessage, away: Duration) -> Result<Kept, BadSession> {
    let MovedMessage { topic, retain_published, expiry, properties, payload, dedup_key, ids, retain, waited, .. } =
        moved;
    // The message keeps the time that it has waited. If this node's clock started later than that, the difference is
    // taken off the expiry.
    let waited = Duration::from_millis(waited).saturating_add(away);
    let known = waited.min(now.0);
    let unknown = u32::try_from((waited - known).as_secs()).unwrap_or(u32::MAX);
    let expiry = expiry.map(|seconds| seconds.saturating_sub(unknown).max(1));
    let qos = |qos: u8| QoS::from_u8(qos).ok_or(BadSession);
    let published = qos(moved.published_qos)?;
    let stored = Stored { topic, qos: published, retain: retain_published, expiry, properties, payload, dedup_key };
    let (qos, share) = (qos(moved.qos)?, moved.share.map(Arc::from));
    Ok(Kept { message: stored.into(), since: Moment(now.0 - known), qos, ids, retain, share })
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::mqtt::codec::{Packet, Publish, ReasonCode, Sender, Version, decode_publish, encode, split};
    use crate::mqtt::session::DedupKey;

    #[test]
    fn r14_what_comes_for_a_group_alone_is_no_copy_of_what_came_for_the_session() {
        let now = Moment::default();
        let session = || {
            let connect = Connect::new(Version::V5, "c");
            Session::new(&connect, &Settings::default(), now)
        };
        let (mut there, mut here) = (session(), session());
        let publish =
            Publish { topic: "t".into(), qos: QoS::AtLeastOnce, packet_id: PacketId::new(1), ..Publish::default() };
        let mut bytes = BytesMut::new();
        encode(&Packet::Publish(Box::new(publish)), Version::V5, &mut bytes).expect("encodes");
        let frame = split(&bytes, usize::MAX).expect("a frame").expect("whole");
        let publish =
            decode_publish(Version::V5, Sender::Client, frame.first_byte, frame.body(&bytes)).expect("decodes");
        let dedup_key = DedupKey { origin: 7, number: PacketId::new(1) };
        let give = |to: &mut Session, share: Option<&str>| {
            let mut message = Message::new("t", &publish);
            (message.dedup_key, message.share) = (dedup_key, share.map(Arc::from));
            assert_eq!(to.deliver_parked(now, &mut message, QoS::AtLeastOnce, false, &[]), Delivery::Queued);
        };
        give(&mut there, None);
        give(&mut there, Some("$share/a/t"));
        give(&mut here, None);
        give(&mut here, Some("$share/b/t"));
        here.adopt(now, &there.export(now)).expect("a session");
        let shares: Vec<_> = here.window.queue.iter().map(|kept| kept.share.as_deref()).collect();
        assert_eq!(shares, [None, Some("$share/a/t"), Some("$share/b/t")]);
    }

    #[test]
    fn a_copy_has_what_is_not_acknowledged_and_no_packet_identifiers() {
        let now = Moment::default();
        let session = || Session::new(&Connect::new(Version::V5, "c"), &Settings::default(), now);
        let (mut there, mut here) = (session(), session());
        there.received(PacketId::MIN);
        let publish =
            Publish { topic: "t".into(), qos: QoS::AtLeastOnce, packet_id: PacketId::new(1), ..Publish::default() };
        let mut bytes = BytesMut::new();
        encode(&Packet::Publish(Box::new(publish)), Version::V5, &mut bytes).expect("encodes");
        let frame = split(&bytes, usize::MAX).expect("a frame").expect("whole");
        let publish =
            decode_publish(Version::V5, Sender::Client, frame.first_byte, frame.body(&bytes)).expect("decodes");
        let mut message = Message::new("t", &publish);
        assert_eq!(there.deliver_parked(now, &mut message, QoS::AtLeastOnce, false, &[]), Delivery::Queued);
        here.adopt(now, &there.copy(now)).expect("a session");
        assert_eq!((here.window.queue.len(), here.received.len(), here.forgot), (1, 0, true));
        assert_eq!(there.window.queue.len(), 1, "the original keeps it");
    }

    #[test]
    fn a_publish_in_doubt_stays_so_after_a_move() {
        let now = Moment::default();
        let session = || Session::new(&Connect::new(Version::V5, "c"), &Settings::default(), now);
        let (mut there, mut here) = (session(), session());
        let number = there.acks.next_number();
        let packet_id = PacketId::MIN;
        there.acks.push(packet_id, QoS::ExactlyOnce, ReasonCode::SUCCESS, 1, now);
        there.received(packet_id);
        assert!(there.doubt(number));
        here.adopt(now, &there.export(now)).expect("a session");
        assert_eq!((&*here.doubtful, &*here.received), (&BTreeSet::from([packet_id]), &BTreeSet::new()));
    }

    #[test]
    fn time_that_a_message_waited_elsewhere_counts() {
        let left = |now: u64, waited: u64, expiry: u32| {
            let (topic, ids) = ("t".into(), Box::default());
            let (properties, payload) = (Bytes::new(), Bytes::new());
            let (retain_published, retain, dedup_key, qos) = (false, false, 1, 1);
            let expiry = Some(expiry);
            let (published_qos, share) = (qos, None);
            let message = MovedMessage {
                topic,
                published_qos,
                retain_published,
                expiry,
                properties,
                payload,
                dedup_key,
                qos,
                ids,
                retain,
                share,
                waited,
            };
            let now = Moment(Duration::from_secs(now));
            kept(now, message, Duration::ZERO).expect("is a message").expiry_left(now)
        };
        assert_eq!(left(1000, 2200, 100), Ok(Some(98)));
        assert_eq!(left(1000, 2200, 2), Err(()));
        assert_eq!(left(1000, 900, 1), Ok(Some(1)));
        // On a node that has run for less time than the message has waited.
        assert_eq!(left(1, 5000, 100), Ok(Some(95)));
        assert_eq!(left(1, 5000, 5), Err(()));
    }
}
