//! The QoS 2 messages of publishers with sessions that this worker has delivered, until their PUBREL (R13). PURE.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem;

use rookery_base::limits::DELIVERED_HANDSHAKES;

use crate::mqtt::session::{Handshake, HandshakeKey};

/// About the memory of one handshake, bytes.
const ENTRY_BYTES: usize = 64;

/// The open handshakes of one broker, each with a hash of its message.
///
/// A release can miss this worker, if a copy of its message comes later still. The hash keeps such an entry from
/// swallowing a different message.
#[derive(Debug, Default)]
pub struct Delivered {
    newer: BTreeMap<Handshake, u64>,
    /// Forgotten when `newer` is full, because a publisher may never return.
    older: BTreeMap<Handshake, u64>,
}

impl Delivered {
    /// Notes a message. Returns `false` if it is a repetition.
    pub fn is_new(
        &mut self,
        HandshakeKey { handshake, may_repeat }: HandshakeKey,
        topic: &str,
        payload: &[u8],
    ) -> bool {
        let mut hasher = DefaultHasher::new();
        (topic, payload).hash(&mut hasher);
        let (hash, known) = (hasher.finish(), self.release(handshake));
        if self.newer.len() >= DELIVERED_HANDSHAKES {
            self.older = mem::take(&mut self.newer);
        }
        self.newer.insert(handshake, hash);
        !may_repeat || known != Some(hash)
    }

    /// Forgets a handshake. Returns the hash of its message.
    pub fn release(&mut self, handshake: Handshake) -> Option<u64> {
        self.newer.remove(&handshake).or_else(|| self.older.remove(&handshake))
    }

    pub(super) fn bytes(&self) -> usize {
        (self.newer.len() + self.older.len()) * ENTRY_BYTES
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::{GroupId, SessionId, SessionName};

    use super::*;

    fn key(session: usize, may_repeat: bool) -> HandshakeKey {
        let session = SessionName { shard: GroupId(1), id: SessionId(session as u64) };
        HandshakeKey { handshake: Handshake { session, packet_id: 1 }, may_repeat }
    }

    #[test]
    fn only_the_same_message_from_a_later_connection_is_a_repetition() {
        let mut delivered = Delivered::default();
        assert!(delivered.is_new(key(1, true), "t", b"open"));
        assert!(!delivered.is_new(key(1, true), "t", b"open"));
        assert!(delivered.is_new(key(1, false), "t", b"open"), "its worker knows that it is new");
        assert!(delivered.is_new(key(2, true), "t", b"open"), "another publisher");
        assert!(delivered.is_new(key(1, true), "t", b"close"));
        delivered.release(key(1, true).handshake);
        assert!(delivered.is_new(key(1, true), "t", b"close"));
    }

    #[test]
    fn the_oldest_handshakes_are_forgotten() {
        let mut delivered = Delivered::default();
        (0..=2 * DELIVERED_HANDSHAKES).for_each(|session| _ = delivered.is_new(key(session, false), "t", b""));
        assert_eq!(delivered.bytes(), (DELIVERED_HANDSHAKES + 1) * ENTRY_BYTES);
        assert!(!delivered.is_new(key(DELIVERED_HANDSHAKES, true), "t", b""));
        assert!(delivered.is_new(key(DELIVERED_HANDSHAKES - 1, true), "t", b""));
    }
}
