//! Digests, with which two nodes find out where their tables differ.

use super::Stamp;

/// Number of parts into which a broker's topics are divided. Each has a bit in a mask.
pub const BUCKETS: usize = 64;

/// One sum for each bucket of a broker. Nodes with the same messages have the same sums.
pub type Digests = [u64; BUCKETS];

/// The bucket of a topic. It is the same on all nodes and in all versions.
pub(super) fn bucket(topic: &str) -> usize {
    (hash(0, topic.as_bytes()) % BUCKETS as u64) as usize
}

/// The contribution of a message to its bucket's sum. The order of arrival does not matter.
pub(super) fn weight(topic: &str, stamp: Stamp, message: &[u8]) -> u64 {
    let seed = hash(stamp.time.0, &stamp.node.0.to_le_bytes());
    let seed = hash(seed, topic.as_bytes());
    hash(seed, message)
}

/// FNV-1a with the output function of splitmix64, so that the sums of similar topics do not cancel out.
fn hash(seed: u64, bytes: &[u8]) -> u64 {
    let start = 0xcbf2_9ce4_8422_2325 ^ seed;
    let word = bytes.iter().fold(start, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3));
    let z = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
