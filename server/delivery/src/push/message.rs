//! A message of a push subscription, with its ID and its publisher. PURE.

use std::fmt;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{IngestId, PushId};
use rookery_base::topics::{mix, name_hash};
use rookery_broker::mqtt::codec::Publish;
use rookery_broker::mqtt::session::internal::{POSITION, payload_hash};
use rookery_broker::mqtt::session::stamp::Stamp;
use rookery_shard::SEND_WINDOW;
use serde::{Serialize, Serializer};

/// A UUID of version 7. It has the time when the message was received, 32 bits of its position, and 42 bits of a hash of
/// the subscription and the content. All releases must compute the same value.
///
/// Time and position are replicated, and are in backups. So every delivery of a message has the same ID. Positions are
/// used again after a purge or a restore, but at another time. The hash covers a clock that was set back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MessageId(pub u128);

impl MessageId {
    fn new(time: UnixMillis, position: u64, hash: u64) -> Self {
        let high = (time.0 << 16) | 0x7000 | ((position >> 20) & 0xfff);
        let low = (1 << 63) | ((position & 0xf_ffff) << 42) | (hash >> 22);
        Self((u128::from(high) << 64) | u128::from(low))
    }

    /// When the message was first received.
    pub fn time(self) -> UnixMillis {
        UnixMillis((self.0 >> 80) as u64)
    }

    pub fn parse(text: &str) -> Option<Self> {
        u128::from_str_radix(&text.replace('-', ""), 16).ok().map(Self)
    }

    fn text(self) -> [u8; 36] {
        let mut text = [b'-'; 36];
        let mut rest = self.0;
        for at in (0..36).rev().filter(|at| !matches!(at, 8 | 13 | 18 | 23)) {
            text[at] = b"0123456789abcdef"[(rest & 15) as usize];
            rest >>= 4;
        }
        text
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(str::from_utf8(&self.text()).map_err(|_| fmt::Error)?)
    }
}

impl Serialize for MessageId {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

/// A message that was taken from the session.
#[derive(Clone, Debug, Default)]
pub struct Taken {
    /// With only its publisher's properties.
    pub message: Publish,
    pub id: MessageId,
    /// Counts the messages of one connection to the session.
    pub number: u64,
    /// When it entered the queue, and when this node took it.
    pub queued_on: UnixMillis,
    pub taken_on: UnixMillis,
    /// See [`Stamp`]. A message of the broker itself has no client.
    pub client: Option<String>,
    pub user: String,
    pub ingest: Option<IngestId>,
    /// Why the destination has rejected this very message.
    pub rejection: Option<String>,
}

/// Reads the messages of one connection to a session.
pub struct Reader {
    subscription: u64,
    random: u64,
    count: u64,
}

impl Reader {
    /// `random` keeps the IDs of messages apart that have passed no queue. No other connection gets those.
    pub fn new(push: PushId, random: u64) -> Self {
        Self { subscription: mix(push.0 as u64 ^ mix((push.0 >> 64) as u64)), random, count: 0 }
    }

    pub fn read(&mut self, mut message: Publish, now: UnixMillis) -> Taken {
        self.count += 1;
        let (position, queued_on, salt) = match take_place(&mut message) {
            Some((position, queued_on)) => (position, queued_on, self.subscription),
            None => (self.count, now, self.random),
        };
        let content = mix(name_hash(&message.topic) ^ payload_hash(&message.payload));
        let properties = &mut message.properties.user_properties;
        let stamp = properties.first().and_then(|(name, value)| Stamp::parse(name, value));
        let received = stamp.and_then(|it| it.received);
        let id = MessageId::new(received.unwrap_or(queued_on), position, salt ^ content);
        let mut taken =
            Taken { id, number: self.count, queued_on: received.unwrap_or(now), taken_on: now, ..Taken::default() };
        if let Some(stamp) = stamp {
            taken.id = stamp.message_id.map_or(id, MessageId);
            taken.client = (!stamp.client.is_empty()).then(|| stamp.client.to_owned());
            stamp.user.clone_into(&mut taken.user);
            taken.ingest = stamp.ingest;
            properties.remove(0);
        }
        Taken { message, ..taken }
    }
}

/// Removes the position and the time that the worker has added to a message from the queue. In other messages, which have
/// higher packet identifiers or none, such a property is the publisher's.
fn take_place(message: &mut Publish) -> Option<(u64, UnixMillis)> {
    if u64::from(message.packet_id?.get()) > SEND_WINDOW {
        return None;
    }
    let (_, place) = message.properties.user_properties.pop_if(|(name, _)| name == POSITION)?;
    let (position, time) = place.split_once('.')?;
    Some((position.parse().ok()?, UnixMillis(time.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rookery_broker::mqtt::codec::PacketId;
    use rookery_broker::mqtt::session::stamp::LONG_NAME;

    use super::*;

    fn queued(place: &str, payload: &'static str) -> Publish {
        let mut message = Publish { packet_id: Some(PacketId::MIN), payload: payload.into(), ..Publish::default() };
        message.properties.user_properties.push((POSITION.into(), place.into()));
        message
    }

    fn id(push: u128, connection: u64, message: Publish) -> MessageId {
        Reader::new(PushId(push), mix(connection)).read(message, UnixMillis(connection)).id
    }

    #[test]
    fn every_connection_and_every_release_gives_a_message_the_same_id() {
        let first = id(1, 1, queued("5.1000", "a"));
        assert_eq!(first, id(1, 2, queued("5.1000", "a")));
        assert_eq!(first.to_string(), "00000000-03e8-7000-8000-150a64ed3302");
        assert_eq!((MessageId::parse(&first.to_string()), first.time()), (Some(first), UnixMillis(1000)));
    }

    #[test]
    fn the_id_has_the_date_of_the_publish_whatever_the_cluster_time_is() {
        let [before_restore, after_restore] = ["5.1000", "5.3601000"].map(|place| {
            let stamp = Stamp { received: Some(UnixMillis(77)), ..Stamp::default() };
            let mut message = queued(place, "a");
            message.properties.user_properties.insert(0, (LONG_NAME.into(), stamp.long_value()));
            id(1, 1, message)
        });
        assert_eq!((before_restore, before_restore.time()), (after_restore, UnixMillis(77)));
    }

    #[test]
    fn a_position_that_is_used_again_gets_another_id() {
        let all = [(1, "5.1000", "a"), (1, "6.1000", "a"), (1, "5.1001", "a"), (1, "5.1000", "b"), (2, "5.1000", "a")];
        assert_eq!(BTreeSet::from(all.map(|(push, place, payload)| id(push, 1, queued(place, payload)))).len(), 5);
    }

    #[test]
    fn a_publisher_cannot_choose_the_id_of_a_message_that_passes_no_queue() {
        let mut reader = Reader::new(PushId(1), 1);
        let forged = Publish { packet_id: None, ..queued("5.1000", "a") };
        let [first, second] = [(); 2].map(|()| reader.read(forged.clone(), UnixMillis(7)));
        assert_ne!(first.id, second.id);
        assert_eq!((first.id.time(), first.message), (UnixMillis(7), forged));
    }

    #[test]
    fn a_long_stamp_survives_separators_in_its_names() {
        let stamp = Stamp { client: "1:a", user: ":b", ingest: Some(IngestId(3)), message_id: Some(4), received: None };
        let mut message = queued("5.1000", "a");
        message.properties.user_properties.insert(0, (LONG_NAME.into(), stamp.long_value()));
        let taken = Reader::new(PushId(1), 1).read(message, UnixMillis(0));
        assert_eq!(
            (taken.client.as_deref(), &*taken.user, taken.ingest, taken.id.0),
            (Some("1:a"), ":b", stamp.ingest, 4)
        );
        assert!(taken.message.properties.user_properties.is_empty());
    }
}
