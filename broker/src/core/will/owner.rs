//! A retained will counts for the identity that has left it. In the shard, its PUBLISH is followed by that owner, in 8
//! big-endian bytes. Earlier releases ignore them.

use bytes::Bytes;
use rookery_shard::worker_api::Owner;

use crate::mqtt::codec::{MAX_PACKET, split};

/// The stored form of a will.
pub(in crate::core) fn append(packet: Bytes, owner: Option<Owner>) -> Bytes {
    match owner {
        Some(owner) => [&packet[..], &owner.get().to_be_bytes()].concat().into(),
        None => packet,
    }
}

/// The inverse of [`append`].
pub(super) fn split_off(stored: &Bytes) -> (Bytes, Option<Owner>) {
    match stored.split_last_chunk() {
        Some((packet, owner)) if matches!(split(packet, MAX_PACKET), Ok(Some(_))) => {
            (stored.slice_ref(packet), Owner::new(u64::from_be_bytes(*owner)))
        }
        _ => (stored.clone(), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::publish::publish_in;

    #[test]
    fn a_will_is_read_with_and_without_an_owner() {
        let packet = Bytes::from_static(b"\x31\x0e\0\x01t\0is offline");
        for owner in [None, Owner::new(7)] {
            let stored = append(packet.clone(), owner);
            assert_eq!(split_off(&stored), (packet.clone(), owner));
            assert_eq!(publish_in(&stored).unwrap().payload, b"is offline", "as earlier releases read it");
        }
    }
}
