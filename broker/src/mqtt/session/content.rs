//! A message as shards queue it. They know its topic and QoS, and call the rest its *content*:
//!
//! ```text
//! flags (1) | Message Expiry Interval (4), if it has one | length (4) and properties, if it has any | payload
//! ```
//! Numbers are big-endian. The lowest two bits of the flags are the QoS at which it was published.

use bytes::{BufMut, BytesMut};

use super::Message;
use crate::mqtt::codec::{Forwardable, QoS};

const QOS: u8 = 0b11;
const RETAIN: u8 = 1 << 2;
const EXPIRY: u8 = 1 << 3;
const PROPERTIES: u8 = 1 << 4;

impl<'a> Message<'a> {
    /// The bytes that [`Message::encode_content`] writes.
    pub fn content_bytes(&self) -> usize {
        let properties = if self.properties.is_empty() { 0 } else { 4 + self.properties.len() };
        1 + self.expiry.map_or(0, |_| 4) + properties + self.payload.len()
    }

    /// Appends its content.
    pub fn encode_content(&self, to: &mut BytesMut) {
        let flags = [(self.retain, RETAIN), (self.expiry.is_some(), EXPIRY), (!self.properties.is_empty(), PROPERTIES)];
        to.put_u8(flags.iter().filter(|(is_set, _)| *is_set).fold(self.qos as u8, |all, (_, flag)| all | flag));
        if let Some(expiry) = self.expiry {
            to.put_u32(expiry);
        }
        if !self.properties.is_empty() {
            to.put_u32(self.properties.len() as u32);
            self.properties.copy_to(to);
        }
        to.extend_from_slice(self.payload);
    }

    /// The message with this content. `None` if no worker has written it.
    pub fn of_content(topic: &'a str, content: &'a [u8]) -> Option<Self> {
        let (&flags, mut rest) = content.split_first().filter(|(flags, _)| **flags < 2 * PROPERTIES)?;
        let mut number_if = |flag: u8| {
            if flags & flag == 0 {
                return Some(None);
            }
            let number;
            (number, rest) = rest.split_first_chunk()?;
            Some(Some(u32::from_be_bytes(*number)))
        };
        let (expiry, length) = (number_if(EXPIRY)?, number_if(PROPERTIES)?);
        let (properties, payload) = rest.split_at_checked(length.unwrap_or(0) as usize)?;
        let mut message = Self::own(topic, QoS::from_u8(flags & QOS)?, Forwardable::stored(properties), payload);
        (message.retain, message.expiry) = (flags & RETAIN != 0, expiry);
        Some(message)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn what_is_written_is_read(retain: bool, expiry: Option<u32>, properties: Vec<u8>, payload: Vec<u8>) {
            let (mut message, mut content) = (Message::own("t", QoS::ExactlyOnce, Forwardable::stored(&properties), &payload), BytesMut::new());
            (message.retain, message.expiry) = (retain, expiry);
            message.encode_content(&mut content);
            prop_assert_eq!(content.len(), message.content_bytes());
            let read = Message::of_content("t", &content).expect("a message");
            prop_assert_eq!((read.qos, read.retain, read.expiry), (QoS::ExactlyOnce, retain, expiry));
            prop_assert_eq!((read.properties.parts().concat(), read.payload), (properties.clone(), &payload[..]));
        }

        #[test]
        fn any_bytes_are_read_or_refused(flags in 0_u8..40, rest in prop::collection::vec(0_u8..3, 0..12)) {
            let content = [&[flags], &rest[..]].concat();
            prop_assert!(Message::of_content("t", &content).is_none_or(|it| it.content_bytes() <= content.len()));
        }
    }
}
