//! Directions for a publish that goes to another worker or node: the shared subscriptions for which a member there must
//! get the message.
//!
//! A run is a sequence of PUBLISH packets. Directions are a frame before such a packet. The frame's first byte has
//! packet type 0, which MQTT reserves, so it cannot be mistaken for a packet. Most publishes have no shared
//! subscribers, and no directions.
//!
//! ```text
//! 0x08 | length: u32 | version 1 | flags | hops | strategy | key: u64 | count: u16 | count times (length: u16 | filter)
//! ```
//! Numbers are big-endian. Readers skip what follows the filters, because later versions may add fields.

use bytes::{BufMut, BytesMut};
use rookery_base::topics::{Choice, ShareStrategy};

/// The first byte.
const FIRST: u8 = 0x08;
const VERSION: u8 = 1;
/// The publish is also for the ordinary subscriptions at the destination.
const ORDINARY: u8 = 1;
/// Bytes from the version to the count.
const FIXED: usize = 1 + 1 + 1 + 1 + 8 + 2;

/// Once the filters have this many bytes, no further one is added: the remaining filters go with a second copy of the
/// publish. Even if the last filter is the longest possible, directions and packet fit into a batch.
pub const FILTER_BYTES: usize = 4 << 10;

/// Decoded directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Directions<'a> {
    /// Whether the publish is also for the ordinary subscriptions at the destination.
    pub ordinary: bool,
    /// How often the publish was forwarded because members had left.
    pub hops: u8,
    /// How a member is chosen.
    pub choice: Choice,
    count: u16,
    filters: &'a [u8],
}

impl<'a> Directions<'a> {
    /// Appends directions with as many of `filters` as fit. Returns how many.
    pub fn encode(to: &mut BytesMut, ordinary: bool, hops: u8, choice: Choice, filters: &[&str]) -> usize {
        let bytes = |filters: &[&str]| filters.iter().map(|filter| 2 + filter.len()).sum::<usize>();
        let mut taken = filters.len().min(1);
        while taken < filters.len().min(usize::from(u16::MAX)) && bytes(&filters[..taken]) < FILTER_BYTES {
            taken += 1;
        }
        let filters = &filters[..taken];
        to.put_u8(FIRST);
        to.put_u32((FIXED + bytes(filters)) as u32);
        to.put_slice(&[VERSION, if ordinary { ORDINARY } else { 0 }, hops, choice.strategy.code()]);
        to.put_u64(choice.key);
        to.put_u16(filters.len() as u16);
        for filter in filters {
            to.put_u16(filter.len() as u16);
            to.put_slice(filter.as_bytes());
        }
        taken
    }

    /// Whether `run` begins with directions.
    pub fn ahead(run: &[u8]) -> bool {
        run.first() == Some(&FIRST)
    }

    /// Decodes the directions at the start of `run`, and returns the rest, too. `None` if they are invalid or of an
    /// unknown version.
    pub fn decode(run: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (first, rest) = run.split_first()?;
        let (len, rest) = rest.split_first_chunk()?;
        let (body, rest) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)?;
        let ([version, flags, hops, strategy], body) = body.split_first_chunk()?;
        let (key, body) = body.split_first_chunk()?;
        let (count, filters) = body.split_first_chunk()?;
        if (*first, *version) != (FIRST, VERSION) {
            return None;
        }
        let choice = Choice { strategy: ShareStrategy::from_code(*strategy), key: u64::from_be_bytes(*key) };
        let ordinary = flags & ORDINARY != 0;
        let directions = Self { ordinary, hops: *hops, choice, count: u16::from_be_bytes(*count), filters };
        (directions.filters().count() == usize::from(directions.count)).then_some((directions, rest))
    }

    /// The filters, with their `$share` prefix.
    pub fn filters(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let mut rest = self.filters;
        (0..self.count).map_while(move |_| {
            let (len, tail) = rest.split_first_chunk()?;
            let (filter, tail) = tail.split_at_checked(usize::from(u16::from_be_bytes(*len)))?;
            rest = tail;
            std::str::from_utf8(filter).ok()
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rookery_base::limits::{FORWARD_BATCH_BYTES, USUAL_PACKET_BYTES};

    use super::*;

    const CHOICE: Choice = Choice { strategy: ShareStrategy::HashTopic, key: 0x0102_0304_0506_0708 };

    #[test]
    fn the_bytes_of_version_1() {
        let mut bytes = BytesMut::new();
        assert_eq!(Directions::encode(&mut bytes, true, 2, CHOICE, &["$share/g/t"]), 1);
        let expected: &[u8] = &[8, 0, 0, 0, 26, 1, 1, 2, 3, 1, 2, 3, 4, 5, 6, 7, 8, 0, 1, 0, 10];
        assert_eq!(bytes, [expected, b"$share/g/t"].concat());
        // A later version may have more fields at the end.
        bytes[4] += 1;
        bytes.extend_from_slice(b"?rest");
        let (read, rest) = Directions::decode(&bytes).expect("understood");
        assert_eq!((read.ordinary, read.hops, read.choice, rest), (true, 2, CHOICE, &b"rest"[..]));
        assert_eq!(read.filters().collect::<Vec<_>>(), ["$share/g/t"]);
        bytes[5] = 2;
        assert_eq!(Directions::decode(&bytes), None);
    }

    #[test]
    fn they_stay_below_what_a_batch_has_room_for() {
        let long = "x".repeat(65_535);
        let mut filters = vec!["$share/g/a"; 10];
        filters.push(&long);
        filters.push("$share/g/b");
        let mut bytes = BytesMut::new();
        assert_eq!(Directions::encode(&mut bytes, true, 0, CHOICE, &filters), 11);
        assert!(bytes.len() < FORWARD_BATCH_BYTES - USUAL_PACKET_BYTES);
        bytes.clear();
        assert_eq!(Directions::encode(&mut bytes, true, 0, CHOICE, &filters[10..]), 1);
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            for bytes in [bytes.clone(), [&[8, 0, 0, 0, 30, 1][..], &bytes].concat()] {
                if let Some((read, _)) = Directions::decode(&bytes) {
                    prop_assert_eq!(read.filters().count(), usize::from(read.count));
                }
            }
        }
    }
}
