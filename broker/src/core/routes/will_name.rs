//! The name of a will. It is sent with the will to other workers and nodes, which deliver each will only once (R16).
//!
//! The name is in a frame before the publish. The frame's first byte has packet type 0, which MQTT reserves, so it
//! cannot be mistaken for a packet.
//! ```text
//! 0x0a | length: u32 | version 1 | shard: u32 | epoch: u64 | hash of the client ID: u64
//! ```
//! Numbers are big-endian; the hash may be missing. Readers skip the rest of the frame, because later versions may add
//! fields. PURE.

use bytes::{BufMut, BytesMut};
use rookery_base::ids::{Epoch, GroupId, WillName};

use crate::mqtt::session::WillKey;

/// The first byte.
const FIRST: u8 = 0x0a;
const VERSION: u8 = 1;
/// Bytes from the version to the epoch.
const FIXED: usize = 1 + 4 + 8;

/// Appends a name.
pub fn encode(to: &mut BytesMut, WillKey { name, client }: WillKey) {
    let hash = client.map(u64::to_be_bytes);
    let hash = hash.as_ref().map_or(&[][..], |hash| hash);
    to.put_u8(FIRST);
    to.put_u32((FIXED + hash.len()) as u32);
    to.put_u8(VERSION);
    to.put_u32(name.shard.0);
    to.put_u64(name.epoch.0);
    to.put_slice(hash);
}

/// Whether `run` begins with a name.
pub fn ahead(run: &[u8]) -> bool {
    run.first() == Some(&FIRST)
}

/// Decodes the name at the start of `run`, and returns the rest, too. `None` if it is invalid or of an unknown version.
pub fn decode(run: &[u8]) -> Option<(WillKey, &[u8])> {
    let (first, rest) = run.split_first()?;
    let (len, rest) = rest.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)?;
    let ([version], body) = body.split_first_chunk()?;
    let (shard, body) = body.split_first_chunk()?;
    let (epoch, body) = body.split_first_chunk()?;
    let client = body.first_chunk().map(|hash| u64::from_be_bytes(*hash));
    let name = WillName { shard: GroupId(u32::from_be_bytes(*shard)), epoch: Epoch(u64::from_be_bytes(*epoch)) };
    ((*first, *version) == (FIRST, VERSION)).then_some((WillKey { name, client }, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(epoch: u64) -> WillName {
        WillName { shard: GroupId(0x0102_0304), epoch: Epoch(epoch) }
    }

    #[test]
    fn the_bytes_of_version_1() {
        let mut bytes = BytesMut::new();
        let without = WillKey { name: name(0x0506), client: None };
        encode(&mut bytes, without);
        assert_eq!(bytes[..], [10, 0, 0, 0, 13, 1, 1, 2, 3, 4, 0, 0, 0, 0, 0, 0, 5, 6]);
        assert_eq!(decode(&bytes), Some((without, &[][..])), "of an earlier node");
        bytes.clear();
        let will = WillKey { client: Some(0x0708), ..without };
        encode(&mut bytes, will);
        assert_eq!(bytes[..], [10, 0, 0, 0, 21, 1, 1, 2, 3, 4, 0, 0, 0, 0, 0, 0, 5, 6, 0, 0, 0, 0, 0, 0, 7, 8]);
        // A later version may have more fields at the end.
        bytes[4] += 1;
        bytes.extend_from_slice(b"?rest");
        assert!(ahead(&bytes));
        assert_eq!(decode(&bytes), Some((will, &b"rest"[..])));
        for cut in 0..27 {
            assert_eq!(decode(&bytes[..cut]), None);
        }
        bytes[5] = 2;
        assert_eq!(decode(&bytes), None);
    }
}
