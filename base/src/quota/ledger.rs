//! PURE. Counts what each tenant holds of a resource, and decides who may take more.
//!
//! Nothing that a tenant holds can be taken away again, so some of each limit must stay free for those who come later.
//! The rule: **a holder leaves as much of a limit free as it holds itself.** A holder is counted at several tiers, such
//! as its account and its namespace. It then leaves the average of what it holds at the tiers below the limit.
//!
//! So a holder that is alone gets half of a limit, however many tiers there are. When it can take no more, every other
//! holder that has less still can.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use crate::ids::{AccountId, BrokerId, NamespaceId};

/// Where a limit applies. Each tier is a part of the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// All tenants together.
    Node,
    /// One account.
    Account,
    /// One namespace.
    Namespace,
    /// One broker.
    Broker,
    /// One client, or another part of a broker.
    Client,
}

const TIERS: [Tier; 5] = [Tier::Node, Tier::Account, Tier::Namespace, Tier::Broker, Tier::Client];

/// The most that one node, account, namespace, broker or client may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// All tenants together.
    pub node: u64,
    /// One account.
    pub account: u64,
    /// One namespace.
    pub namespace: u64,
    /// One broker.
    pub broker: u64,
    /// One client.
    pub client: u64,
}

impl Limits {
    /// No limit at any tier.
    pub const NONE: Self =
        Self { node: u64::MAX, account: u64::MAX, namespace: u64::MAX, broker: u64::MAX, client: u64::MAX };

    /// The same limits, with at most `node` for all tenants together.
    #[must_use]
    pub fn at_most(self, node: u64) -> Self {
        Self { node: self.node.min(node), ..self }
    }

    fn at(&self, tier: Tier) -> u64 {
        [self.node, self.account, self.namespace, self.broker, self.client][tier as usize]
    }
}

/// Who holds something: its ID at each tier at which it is counted. The tenants of one resource should be counted at the
/// same tiers: otherwise their averages do not compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder([Option<Id>; TIERS.len()]);

/// As bytes, because the alignment of `u128` would double the size of a [`Holder`].
type Id = [u8; 16];

impl Holder {
    /// Is counted for the node only.
    pub const NODE: Self = Self([Some([0; 16]), None, None, None, None]);

    /// Its broker, if it is one or belongs to one.
    pub fn broker_id(&self) -> Option<BrokerId> {
        self.0[Tier::Broker as usize].map(|id| BrokerId(u128::from_be_bytes(id)))
    }

    /// A namespace of an account.
    pub const fn namespace(account: AccountId, namespace: NamespaceId) -> Self {
        Self([Some([0; 16]), Some(account.0.to_be_bytes()), Some(namespace.0.to_be_bytes()), None, None])
    }

    /// What belongs to an account but to none of its namespaces. It counts as one more namespace.
    pub const fn account(account: AccountId) -> Self {
        Self::namespace(account, NamespaceId(account.0))
    }

    /// A broker of this namespace.
    #[must_use]
    pub const fn broker(mut self, broker: BrokerId) -> Self {
        self.0[Tier::Broker as usize] = Some(broker.0.to_be_bytes());
        self
    }

    /// A client of this holder. `name` identifies the client: a client ID, an address or an ingest.
    #[must_use]
    pub fn client(mut self, name: &(impl Hash + ?Sized)) -> Self {
        let mut hasher = DefaultHasher::new();
        (self.0, name).hash(&mut hasher);
        // With the broker's ID, so that no name can be chosen to collide with a client of another broker.
        let broker = self.0[Tier::Broker as usize].map_or(0, u128::from_be_bytes);
        self.0[Tier::Client as usize] = Some((broker ^ u128::from(hasher.finish())).to_be_bytes());
        self
    }

    pub(super) fn keys(&self) -> impl DoubleEndedIterator<Item = (Tier, u128)> {
        TIERS.into_iter().zip(self.0).filter_map(|(tier, id)| Some((tier, u128::from_be_bytes(id?))))
    }
}

/// A holder may take no more: it has its share of the limit at this tier. Nothing was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exceeded(pub Tier);

/// What everybody holds of one resource. It has entries only for those who hold something.
#[derive(Clone, Debug)]
pub struct Ledger {
    limits: Limits,
    held: BTreeMap<(Tier, u128), u64>,
}

impl Ledger {
    /// Nobody holds anything yet.
    pub const fn new(limits: Limits) -> Self {
        Self { limits, held: BTreeMap::new() }
    }

    /// Whether `holder` may take `amount` more.
    ///
    /// # Errors
    /// The lowest tier whose limit forbids it.
    pub fn check(&self, holder: &Holder, amount: u64) -> Result<(), Exceeded> {
        let mut below = Average::default();
        for key in holder.keys().rev() {
            let after = self.at(key).saturating_add(amount);
            if after.saturating_add(below.get()) > self.limits.at(key.0) {
                return Err(Exceeded(key.0));
            }
            // Without the last unit, so that a holder that has nothing can take the last one of a limit.
            below.add(after.saturating_sub(1));
        }
        Ok(())
    }

    /// Counts `amount` more for `holder`, even beyond its share.
    pub fn add(&mut self, holder: &Holder, amount: u64) {
        if amount > 0 {
            holder.keys().for_each(|key| *self.held.entry(key).or_default() += amount);
        }
    }

    /// Counts `amount` less for `holder`.
    pub fn subtract(&mut self, holder: &Holder, amount: u64) {
        for key in holder.keys() {
            match self.held.get_mut(&key) {
                Some(held) if *held > amount => *held -= amount,
                _ => _ = self.held.remove(&key),
            }
        }
    }

    /// Something of `holder` has changed its size from `before` to `now`, even beyond the holder's share.
    pub fn resize(&mut self, holder: &Holder, before: u64, now: u64) {
        if now < before { self.subtract(holder, before - now) } else { self.add(holder, now - before) }
    }

    /// What is held at the lowest tier of `holder`. For [`Holder::NODE`], that is everything.
    pub fn held(&self, holder: &Holder) -> u64 {
        holder.keys().next_back().map_or(0, |key| self.at(key))
    }

    /// How much of the node's limit `holder` must leave free.
    pub fn must_leave(&self, holder: &Holder) -> u64 {
        let mut below = Average::default();
        holder.keys().skip(1).for_each(|key| below.add(self.at(key)));
        below.get()
    }

    fn at(&self, key: (Tier, u128)) -> u64 {
        self.held.get(&key).copied().unwrap_or(0)
    }
}

#[derive(Default)]
struct Average {
    sum: u64,
    count: u64,
}

impl Average {
    fn add(&mut self, value: u64) {
        self.sum = self.sum.saturating_add(value);
        self.count += 1;
    }

    fn get(&self) -> u64 {
        self.sum.div_ceil(self.count.max(1))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn broker(account: u128, namespace: u128, broker: u128) -> Holder {
        Holder::namespace(AccountId(account), NamespaceId(namespace)).broker(BrokerId(broker))
    }

    /// Takes all that `holder` can get. Returns how much that is, and what stops it.
    fn fill(ledger: &mut Ledger, holder: &Holder) -> (u64, Tier) {
        let mut taken = 0;
        loop {
            if let Err(Exceeded(tier)) = ledger.check(holder, 1) {
                return (taken, tier);
            }
            ledger.add(holder, 1);
            taken += 1;
        }
    }

    #[test]
    fn a_holder_that_is_alone_gets_half_at_any_depth() {
        let namespace = Holder::namespace(AccountId(1), NamespaceId(1));
        for holder in [Holder::NODE.client("a"), namespace, broker(1, 1, 1), broker(1, 1, 1).client("a")] {
            assert_eq!(fill(&mut Ledger::new(Limits { node: 64, ..Limits::NONE }), &holder), (32, Tier::Node));
        }
        assert_eq!(fill(&mut Ledger::new(Limits { node: 64, ..Limits::NONE }), &Holder::NODE), (64, Tier::Node));
    }

    #[test]
    fn the_brokers_of_one_namespace_leave_a_part_to_other_namespaces_and_accounts() {
        let mut ledger = Ledger::new(Limits { node: 256, account: 128, broker: 16, ..Limits::NONE });
        assert_eq!(fill(&mut ledger, &broker(1, 1, 1)), (16, Tier::Broker));
        (2..100).for_each(|id| _ = fill(&mut ledger, &broker(1, 1, id)));
        assert_eq!(fill(&mut ledger, &broker(1, 1, 100)), (0, Tier::Account));
        assert_eq!(fill(&mut ledger, &broker(1, 2, 200)), (16, Tier::Broker));
        assert_eq!(fill(&mut ledger, &broker(2, 3, 300)), (16, Tier::Broker));
    }

    #[test]
    fn clients_with_one_name_in_two_brokers_are_two_clients() {
        let mut ledger = Ledger::new(Limits { client: 2, ..Limits::NONE });
        for id in [1, 2] {
            assert_eq!(fill(&mut ledger, &broker(1, 1, id).client("a")), (2, Tier::Client));
        }
    }

    proptest! {
        #[test]
        fn no_limit_is_exceeded_and_one_account_never_takes_the_last_of_a_node(
            steps in prop::collection::vec((0..3_u128, 0..9_u128, 0..4_u8, 1..40_u64), 1..300)
        ) {
            let mut ledger = Ledger::new(Limits { node: 200, namespace: 150, client: 50, ..Limits::NONE });
            let mut taken = Vec::new();
            for (namespace, id, client, amount) in steps {
                let holder = broker(1, namespace, namespace * 10 + id).client(&client);
                if ledger.check(&holder, amount).is_ok() {
                    ledger.add(&holder, amount);
                    taken.push((holder, amount));
                }
                prop_assert!(ledger.held(&holder) <= 50 && ledger.held(&Holder::NODE) <= 200);
                prop_assert_eq!(ledger.check(&broker(2, 9, 99).client("new"), 20), Ok(()));
            }
            taken.iter().for_each(|(holder, amount)| ledger.subtract(holder, *amount));
            prop_assert!(ledger.held.is_empty());
        }
    }
}
