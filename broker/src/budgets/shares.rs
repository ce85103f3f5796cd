//! Shares the memory for clients between payers, by the rule of [`Ledger`].

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use rookery_base::ids::BrokerId;
use rookery_base::quota::{Holder, Ledger, Limits};

use super::{Fill, Payer};

/// A broker that holds this much is shown in the metrics, bytes.
const LARGE_BYTES: usize = 1 << 20;
/// A broker may store this many times what it leaves free. Sessions size a cluster, so a lone broker must get most of it.
const STORED_PER_FREE: usize = 7;
/// A broker that cannot take this much more has exhausted its share, in bytes.
const EXHAUSTED_BYTES: usize = 128 << 10;

/// Finds the account and the namespace of a broker. It must not wait.
pub type Holders = Arc<dyn Fn(BrokerId) -> Holder + Send + Sync>;

pub(super) struct Shares {
    most: usize,
    ledger: Ledger,
    holders: Holders,
    /// Without zeros. The holder is kept, because a broker may be deleted while it holds something.
    held: BTreeMap<Payer, (Holder, usize)>,
}

impl fmt::Debug for Shares {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.held.fmt(f)
    }
}

impl Shares {
    pub fn new(most: usize, holders: Holders) -> Self {
        Self { most, ledger: Ledger::new(Limits { node: most as u64, ..Limits::NONE }), holders, held: BTreeMap::new() }
    }

    pub fn total(&self) -> usize {
        self.ledger.held(&Holder::NODE) as usize
    }

    pub fn held(&self, payer: Payer) -> usize {
        self.of(payer).1
    }

    pub fn large(&self) -> Vec<(BrokerId, usize)> {
        let large = self.held.iter().filter_map(|(payer, (_, bytes))| match payer {
            Payer::Broker(broker) if *bytes >= LARGE_BYTES => Some((*broker, *bytes)),
            _ => None,
        });
        large.collect()
    }

    /// Something of `payer` has changed its size from `before` to `now` bytes.
    pub fn book(&mut self, payer: Payer, before: usize, now: usize) {
        let (holder, held) = self.of(payer);
        self.ledger.resize(&holder, before as u64, now as u64);
        match held + now - before {
            0 => self.held.remove(&payer),
            held => self.held.insert(payer, (holder, held)),
        };
    }

    /// Whether `payer` may take `more` bytes.
    pub fn has_room(&self, payer: Payer, more: usize) -> bool {
        payer == Payer::Cluster || self.ledger.check(&self.of(payer).0, more as u64).is_ok()
    }

    /// The same for what lasts, such as subscriptions and sessions. It leaves a quarter of the share, so that clients
    /// can still send packets.
    pub fn has_room_to_keep(&self, payer: Payer, more: usize) -> bool {
        self.has_room(payer, more + (self.of(payer).1 + more) / 3)
    }

    /// See [`Charge::can_spare`](super::Charge::can_spare).
    pub fn can_spare(&self, payer: Payer, more: usize) -> bool {
        self.has_room(payer, more + self.of(payer).1 / 7)
    }

    /// See [`Charge::has_plenty`](super::Charge::has_plenty).
    pub fn has_plenty(&self, payer: Payer, more: usize) -> bool {
        self.has_room(payer, 2 * more + self.of(payer).1)
    }

    /// Whether `payer` may store `more` bytes in shards.
    pub fn has_room_to_store(&self, payer: Payer, more: usize) -> bool {
        let left_free = (self.ledger.must_leave(&self.of(payer).0) as usize + more) / STORED_PER_FREE;
        self.total() + more + left_free <= self.most
    }

    /// How full these shares are, by the rule `has_room`.
    pub fn fill(&self, part: &'static str, has_room: impl Fn(&Self, Payer, usize) -> bool) -> Fill {
        let largest = self.large().into_iter().max_by_key(|(_, bytes)| *bytes);
        let is_exhausted = largest.is_some_and(|(broker, _)| !has_room(self, Payer::Broker(broker), EXHAUSTED_BYTES));
        Fill { part, used: self.total(), most: self.most, largest, is_exhausted }
    }

    fn of(&self, payer: Payer) -> (Holder, usize) {
        let holder = || match payer {
            Payer::Broker(broker) => (self.holders)(broker),
            Payer::Account(account) => Holder::account(account),
            Payer::Cluster => Holder::NODE,
        };
        self.held.get(&payer).copied().unwrap_or_else(|| (holder(), 0))
    }
}
