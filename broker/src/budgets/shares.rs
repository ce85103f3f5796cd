//! Shares the memory for clients between payers: each may hold as much as it leaves free for the others (R19).

use std::collections::BTreeMap;

use rookery_cluster::ids::BrokerId;

use super::Payer;

/// A payer may hold this much as long as any memory is free, bytes: enough to receive the largest packet.
const LEAST_BYTES: usize = 4 << 20;
/// A broker that holds this much is shown in the metrics, bytes.
const LARGE_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Shares {
    most: usize,
    total: usize,
    /// Without zeros.
    held: BTreeMap<Payer, usize>,
}

impl Shares {
    pub fn new(most: usize) -> Self {
        Self { most, total: 0, held: BTreeMap::new() }
    }

    pub fn total(&self) -> usize {
        self.total
    }

    pub fn large(&self) -> Vec<(BrokerId, usize)> {
        let large = self.held.iter().filter_map(|(payer, bytes)| match payer {
            Payer::Broker(broker) if *bytes >= LARGE_BYTES => Some((*broker, *bytes)),
            _ => None,
        });
        large.collect()
    }

    /// Something of `payer` has changed its size from `before` to `now` bytes.
    pub fn book(&mut self, payer: Payer, before: usize, now: usize) {
        self.total = self.total + now - before;
        match self.held(payer) + now - before {
            0 => self.held.remove(&payer),
            held => self.held.insert(payer, held),
        };
    }

    /// How many more bytes `payer` may take.
    pub fn room(&self, payer: Payer) -> usize {
        if payer == Payer::Cluster { usize::MAX } else { self.share(payer).saturating_sub(self.held(payer)) }
    }

    /// How many more bytes the subscriptions of `payer` may take. They leave a quarter of its share, so that its clients
    /// can still send packets.
    pub fn room_for_subscriptions(&self, payer: Payer) -> usize {
        (self.share(payer) / 4 * 3).saturating_sub(self.held(payer))
    }

    /// Half of what the others leave.
    fn share(&self, payer: Payer) -> usize {
        let left = self.most.saturating_sub(self.total - self.held(payer));
        (left / 2).max(LEAST_BYTES).min(left)
    }

    fn held(&self, payer: Payer) -> usize {
        self.held.get(&payer).copied().unwrap_or(0)
    }
}
