//! Names the QoS 2 handshake of a publisher with a session, so that other workers and nodes know a repetition (R13).
//!
//! The frame stands before a publish, or alone when the handshake is over. Its first byte has packet type 0, which MQTT
//! reserves. Numbers are big-endian. PURE.
//! ```text
//! 0x0c: first, 0x0d: perhaps repeated, 0x0e: released | shard: u32 | session: u64 | packet identifier: u16
//! ```

use bytes::{BufMut, BytesMut};
use rookery_base::ids::{GroupId, SessionId, SessionName};
use rookery_shard::Handshake;

use crate::mqtt::session::HandshakeKey;

const FIRST: u8 = 0x0c;
const REPEATED: u8 = 0x0d;
const RELEASED: u8 = 0x0e;

/// Appends the frame before a publish.
pub fn encode(to: &mut BytesMut, HandshakeKey { handshake, may_repeat }: HandshakeKey) {
    put(to, if may_repeat { REPEATED } else { FIRST }, handshake);
}

/// Appends a release.
pub fn encode_release(to: &mut BytesMut, handshake: Handshake) {
    put(to, RELEASED, handshake);
}

/// Removes the frame before a publish from `body`, if that begins with one.
#[inline]
pub fn take(body: &mut &[u8]) -> Option<HandshakeKey> {
    let kind = body.first().copied().filter(|kind| matches!(*kind, FIRST | REPEATED))?;
    Some(HandshakeKey { handshake: take_frame(body)?, may_repeat: kind == REPEATED })
}

/// Removes a release from `body`, if that begins with one.
#[inline]
pub fn take_release(body: &mut &[u8]) -> Option<Handshake> {
    if body.first() == Some(&RELEASED) { take_frame(body) } else { None }
}

fn put(to: &mut BytesMut, kind: u8, Handshake { session, packet_id }: Handshake) {
    to.put_u8(kind);
    to.put_u32(session.shard.0);
    to.put_u64(session.id.0);
    to.put_u16(packet_id);
}

fn take_frame(body: &mut &[u8]) -> Option<Handshake> {
    let (shard, rest) = body.get(1..)?.split_first_chunk()?;
    let (id, rest) = rest.split_first_chunk()?;
    let (packet_id, rest) = rest.split_first_chunk()?;
    *body = rest;
    let session = SessionName { shard: GroupId(u32::from_be_bytes(*shard)), id: SessionId(u64::from_be_bytes(*id)) };
    Some(Handshake { session, packet_id: u16::from_be_bytes(*packet_id) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_each_kind() {
        let session = SessionName { shard: GroupId(0x0102), id: SessionId(0x0304) };
        let handshake = Handshake { session, packet_id: 0x0506 };
        let keys = [false, true].map(|may_repeat| HandshakeKey { handshake, may_repeat });
        let mut bytes = BytesMut::new();
        keys.into_iter().for_each(|key| encode(&mut bytes, key));
        encode_release(&mut bytes, handshake);
        assert_eq!(bytes[..], [12, 13, 14].map(|kind| [kind, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 3, 4, 5, 6]).concat());
        let body = &mut &bytes[..];
        assert_eq!((take_release(body), take(body), take(body)), (None, Some(keys[0]), Some(keys[1])));
        assert_eq!((take(body), take_release(body), body.len()), (None, Some(handshake), 0));
        assert!((0..15).all(|cut| take(&mut &bytes[..cut]).is_none()));
    }
}
