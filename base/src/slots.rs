//! Hashes client IDs to slots, which the metadata assigns to shards (R6).

use serde::{Deserialize, Serialize};

use crate::ids::{BrokerId, Slot};
use crate::limits::SLOTS;

const SLOT_BITS: u32 = 12;
const _: () = assert!(SLOTS == 1 << SLOT_BITS);

/// The slot of a client ID: the top 12 bits of a 64-bit hash. The hash is FNV-1a over the broker's ID (16 bytes, big
/// endian) and the client ID in UTF-8, then the finalizer of MurmurHash3, because FNV alone mixes its high bits badly.
/// The hash decides which shard stores a client's state, so it must never change.
pub fn slot_of(broker: BrokerId, client: &str) -> Slot {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let id = broker.0.to_be_bytes();
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(PRIME);
    let mut hash = id.iter().chain(client.as_bytes()).fold(OFFSET, step);
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^= hash >> 33;
    Slot((hash >> (64 - SLOT_BITS)) as u16)
}

/// A set of slots, with one bit for each.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotSet(Vec<u8>);

impl SlotSet {
    /// Adds a slot.
    pub fn insert(&mut self, slot: Slot) {
        let byte = usize::from(slot.0 / 8);
        self.0.resize(self.0.len().max(byte + 1), 0);
        self.0[byte] |= 1 << (slot.0 % 8);
    }

    /// Whether the slot of this client ID is in the set.
    pub fn has_client(&self, broker: BrokerId, client: &str) -> bool {
        let slot = slot_of(broker, client);
        self.0.get(usize::from(slot.0 / 8)).is_some_and(|byte| byte & 1 << (slot.0 % 8) != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_never_change() {
        let broker = BrokerId(0x4c63_fa30_ee13_414b_a95b_e5b5_6d89_6fea);
        let clients = ["", "a", "01G3A5GBJE5P3GPXJZ72X4X8SA", "Gerät-7"];
        let slots = clients.map(|client| slot_of(broker, client).0);
        assert_eq!(slots, [2357, 3532, 1101, 3541]);
    }
}
