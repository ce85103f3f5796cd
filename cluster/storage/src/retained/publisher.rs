//! The publisher of a retained message. A subscription with No Local of the same client must not get the message
//! (MQTT-3.8.3-3), and the message counts for its publisher's share of the broker's limits.
//!
//! A message is stored as an MQTT 5 PUBLISH. Before it, there may be a frame with the publisher. Its first byte has
//! packet type 0, which MQTT reserves, so the frame cannot be mistaken for a packet. Messages of earlier versions have
//! no such frame.
//!
//! ```text
//! 0x09 | length: u8 | version 1 | hash of the client ID: u64 | identity: u16, if the client has an owner
//! ```
//! Numbers are big-endian. Readers skip the rest of the frame, because later versions may add fields.

use std::num::NonZeroU64;

use bytes::{BufMut, BytesMut};
use rookery_base::topics::name_hash;

/// The first byte.
const FIRST: u8 = 0x09;
const VERSION: u8 = 1;

/// A short hash of an identity. It has 4,096 values, which bounds the memory for a broker's shares.
pub(super) type Identity = u16;

/// The identity of all anonymous clients.
pub(super) const ANONYMOUS: Identity = 2;

/// Keeps the lowest bit, so that anonymous clients, the only even owner, collide with nobody.
fn identity(hash: u64) -> Identity {
    (hash % 4096) as Identity
}

/// Who has published a retained message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Publisher {
    /// A hash of the client ID. Collisions within a broker are very unlikely.
    client: u64,
    owner: Option<Identity>,
}

impl Publisher {
    /// A client whose ID is its identity.
    pub fn of(client: &str) -> Self {
        Self { client: name_hash(client), owner: None }
    }

    /// Sets the fingerprint of the identity that has chosen the client ID.
    #[must_use]
    pub fn owned_by(self, owner: Option<NonZeroU64>) -> Self {
        Self { owner: owner.map(|owner| identity(owner.get())), ..self }
    }

    /// The identity for which a stored message counts.
    pub(super) fn identity_in(kept: &[u8]) -> Option<Identity> {
        let publisher = Self::decode(kept)?.0?;
        Some(publisher.owner.unwrap_or(identity(publisher.client | 1)))
    }

    /// The hash of the client ID.
    pub fn hash(self) -> u64 {
        self.client
    }

    /// Appends the frame.
    pub fn encode(self, to: &mut BytesMut) {
        to.put_slice(&[FIRST, if self.owner.is_some() { 11 } else { 9 }, VERSION]);
        to.put_u64(self.client);
        if let Some(owner) = self.owner {
            to.put_u16(owner);
        }
    }

    /// Splits a stored message into its publisher, if known, and the PUBLISH. `None` if the frame is damaged or of an
    /// unknown version.
    pub fn decode(kept: &[u8]) -> Option<(Option<Self>, &[u8])> {
        let Some((&FIRST, rest)) = kept.split_first() else { return Some((None, kept)) };
        let (length, rest) = rest.split_first()?;
        let (frame, rest) = rest.split_at_checked(usize::from(*length))?;
        let (&VERSION, fields) = frame.split_first()? else { return None };
        let (client, fields) = fields.split_first_chunk()?;
        let owner = fields.first_chunk().copied().map(u16::from_be_bytes);
        Some((Some(Self { client: u64::from_be_bytes(*client), owner }), rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_version_1_never_change() {
        let mut bytes = BytesMut::new();
        Publisher { client: 0x0102_0304_0506_0708, owner: None }.encode(&mut bytes);
        assert_eq!(bytes[..], [9, 9, 1, 1, 2, 3, 4, 5, 6, 7, 8]);
        bytes.put_u8(0x30);
        assert_eq!(
            Publisher::decode(&bytes),
            Some((Some(Publisher { client: 0x0102_0304_0506_0708, owner: None }), &[0x30][..]))
        );
    }

    #[test]
    fn a_message_without_it_and_one_with_more_are_read() {
        assert_eq!(Publisher::decode(&[0x31, 5]), Some((None, &[0x31, 5][..])));
        let more = [9, 10, 1, 0, 0, 0, 0, 0, 0, 0, 7, 99, 0x30];
        assert_eq!(Publisher::decode(&more), Some((Some(Publisher { client: 7, owner: None }), &[0x30][..])));
        for bad in [&[9][..], &[9, 9, 1, 2], &[9, 9, 2, 0, 0, 0, 0, 0, 0, 0, 7], &[9, 0], &[9, 3, 1, 0, 0]] {
            assert_eq!(Publisher::decode(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn clients_differ() {
        assert_eq!(Publisher::of("a"), Publisher::of("a"));
        assert_ne!(Publisher::of("a"), Publisher::of("b"));
    }
}
