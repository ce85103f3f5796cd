//! A message as shards queue it. They know its topic and QoS, and call the rest its *content*:
//!
//! ```text
//! flags (1) | Message Expiry Interval (4) | hybrid time (8) | trace key (8) | length (4) and properties | payload
//! ```
//! The flags say which of the four middle parts it has. Their lowest two bits are the QoS at which it was published.
//! Numbers are big-endian.

use bytes::{BufMut, BytesMut};
use rookery_base::clock::UnixMillis;
use rookery_shard::QueuedMessage;

use super::Message;
use crate::mqtt::codec::{Forwardable, QoS};

const QOS: u8 = 0b11;
const RETAIN: u8 = 1 << 2;
const EXPIRY: u8 = 1 << 3;
const PROPERTIES: u8 = 1 << 4;
const TIME: u8 = 1 << 5;
const TRACED: u8 = 1 << 6;

/// What a queued message has besides what clients see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// The hybrid time of a retained message.
    pub time: Option<u64>,
    /// [`DedupKey::value`](super::DedupKey::value), if messages were traced when it was published.
    pub traced: Option<u64>,
}

/// A message that was read from a queue.
#[derive(Debug)]
pub struct Dequeued<'a> {
    /// The message, with the rest of its Message Expiry Interval.
    pub message: Message<'a>,
    /// Its marks.
    pub marks: Marks,
    /// Whether it has waited for too long.
    pub is_expired: bool,
}

impl<'a> Dequeued<'a> {
    /// `now` is the cluster time, if it is known. `None` if no worker has written the message.
    pub fn of(queued: &QueuedMessage<'a>, now: Option<UnixMillis>) -> Option<Self> {
        let (mut message, marks) = Message::of_content(queued.topic, queued.content)?;
        let waited = now.map_or(0, |now| now.0.saturating_sub(queued.queued_at.0) / 1000);
        let left = |expiry: u32| (u64::from(expiry).saturating_sub(waited) as u32).max(expiry.min(1));
        message.expiry = message.expiry.map(left);
        Some(Self { message, marks, is_expired: queued.expires().zip(now).is_some_and(|(at, now)| at <= now) })
    }

    /// The same for a replay, where only the message's own Message Expiry Interval counts.
    pub fn replayed(queued: &QueuedMessage<'a>, now: Option<UnixMillis>) -> Option<Self> {
        let lifetime = Message::of_content(queued.topic, queued.content)?.0.expiry.map_or(0, |seconds| seconds.max(1));
        Self::of(&QueuedMessage { lifetime, ..*queued }, now)
    }
}

impl<'a> Message<'a> {
    /// The bytes that [`Message::encode_content`] writes.
    pub fn content_bytes(&self, Marks { time, traced }: Marks) -> usize {
        let properties = if self.properties.is_empty() { 0 } else { 4 + self.properties.len() };
        1 + self.expiry.map_or(0, |_| 4) + 8 * time.iter().chain(&traced).count() + properties + self.payload.len()
    }

    /// Appends its content.
    pub fn encode_content(&self, Marks { time, traced }: Marks, to: &mut BytesMut) {
        let flags = [
            (self.retain, RETAIN),
            (self.expiry.is_some(), EXPIRY),
            (!self.properties.is_empty(), PROPERTIES),
            (time.is_some(), TIME),
            (traced.is_some(), TRACED),
        ];
        to.put_u8(flags.iter().filter(|(is_set, _)| *is_set).fold(self.qos as u8, |all, (_, flag)| all | flag));
        self.expiry.into_iter().for_each(|expiry| to.put_u32(expiry));
        time.into_iter().chain(traced).for_each(|mark| to.put_u64(mark));
        if !self.properties.is_empty() {
            to.put_u32(self.properties.len() as u32);
            self.properties.copy_to(to);
        }
        to.extend_from_slice(self.payload);
    }

    fn of_content(topic: &'a str, content: &'a [u8]) -> Option<(Self, Marks)> {
        let (&flags, mut rest) = content.split_first().filter(|(flags, _)| **flags < 2 * TRACED)?;
        let mut number_if = |flag: u8, bytes: usize| {
            if flags & flag == 0 {
                return Some(None);
            }
            let number;
            (number, rest) = rest.split_at_checked(bytes)?;
            Some(Some(number.iter().fold(0, |all, byte| all << 8 | u64::from(*byte))))
        };
        let (expiry, time, traced) = (number_if(EXPIRY, 4)?, number_if(TIME, 8)?, number_if(TRACED, 8)?);
        let length = number_if(PROPERTIES, 4)?;
        let (properties, payload) = rest.split_at_checked(length.unwrap_or(0) as usize)?;
        let mut message = Self::own(topic, QoS::from_u8(flags & QOS)?, Forwardable::stored(properties), payload);
        (message.retain, message.expiry) = (flags & RETAIN != 0, expiry.map(|seconds| seconds as u32));
        Some((message, Marks { time, traced }))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn what_is_written_is_read(retain: bool, expiry: Option<u32>, time: Option<u64>, traced: Option<u64>, properties: Vec<u8>, payload: Vec<u8>) {
            let (mut message, mut content) = (Message::own("t", QoS::ExactlyOnce, Forwardable::stored(&properties), &payload), BytesMut::new());
            (message.retain, message.expiry) = (retain, expiry);
            message.encode_content(Marks { time, traced }, &mut content);
            prop_assert_eq!(content.len(), message.content_bytes(Marks { time, traced }));
            let (read, marks) = Message::of_content("t", &content).expect("a message");
            prop_assert_eq!((read.qos, read.retain, read.expiry, marks), (QoS::ExactlyOnce, retain, expiry, Marks { time, traced }));
            prop_assert_eq!((read.properties.parts().concat(), read.payload), (properties.clone(), &payload[..]));
        }

        #[test]
        fn any_bytes_are_read_or_refused(flags in 0_u8..140, rest in prop::collection::vec(0_u8..3, 0..30)) {
            let content = [&[flags], &rest[..]].concat();
            prop_assert!(Message::of_content("t", &content).is_none_or(|(it, marks)| it.content_bytes(marks) <= content.len()));
        }
    }
}
