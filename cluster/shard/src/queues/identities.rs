//! Counts the queued messages of each identity. Nodes use these counts to share a broker's queue limit fairly.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use rookery_base::ids::BrokerId;
use rookery_base::level::Level;
use serde::{Deserialize, Serialize};

use super::queue_limits::QueueSize;
use crate::worker_api::{ANONYMOUS, Owner};
use crate::{BrokerFill, ClaimKey, ShardCeiling, ShardState, Total};

/// The lower half of an [`Owner`]. It fits into the padding of a queue, of which a node may have millions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShortOwner(NonZeroU32);

impl From<Owner> for ShortOwner {
    fn from(owner: Owner) -> Self {
        Self(NonZeroU32::new(owner.get() as u32).unwrap_or(NonZeroU32::MAX))
    }
}

/// Whether a queue of `identity` has room in a full broker, because another identity has filled it.
pub(super) fn is_filled_by_another(filled_by: Option<ShortOwner>, identity: Option<ShortOwner>) -> bool {
    filled_by.is_some() && filled_by != identity
}

impl Total {
    /// How full the broker is for a queue of `identity`, and the ceiling for that queue. `fill` is that of all queues.
    #[inline]
    pub(super) fn for_queue(
        &self,
        fill: BrokerFill,
        identity: impl FnOnce() -> Option<ShortOwner>,
    ) -> (BrokerFill, &Option<ShardCeiling>) {
        // Usually all identities are alike, and the queue need not be looked up.
        if self.filled_by.is_none() && self.anonymous == BrokerFill::Room {
            return (fill, &self.ceiling);
        }
        let identity = identity();
        let own = if identity == Some(ANONYMOUS.into()) { self.anonymous } else { BrokerFill::Room };
        match is_filled_by_another(self.filled_by, identity) {
            true => (own, &self.ceiling_of_others),
            false => (own.max(fill), &self.ceiling),
        }
    }
}

/// The identities whose queues hold the most bytes and the most messages of a broker, and the one that has filled the
/// broker. Usually they are the same one. Anonymous clients are listed too, because they have a limit of their own.
pub type LargestIdentities = BTreeMap<ShortOwner, QueueSize>;

/// Only identities with messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IdentityUsage(BTreeMap<(BrokerId, ShortOwner), QueueSize>);

impl IdentityUsage {
    /// Counts that a queue of `identity` has changed its size.
    #[inline]
    pub fn resize(&mut self, broker: BrokerId, identity: Option<ShortOwner>, old: QueueSize, new: QueueSize) {
        let Some(identity) = identity.filter(|_| old != new) else { return };
        let held = self.0.entry((broker, identity)).or_default();
        *held = *held + new - old;
        if held.messages == 0 {
            self.0.remove(&(broker, identity));
        }
    }

    fn largest(&self, broker: BrokerId, filled_by: Option<ShortOwner>) -> LargestIdentities {
        let owners = (broker, ShortOwner(NonZeroU32::MIN))..=(broker, ShortOwner(NonZeroU32::MAX));
        let all = || self.0.range(owners.clone()).map(|((_, owner), size)| (*owner, *size));
        let by_bytes = all().max_by_key(|(_, size)| size.bytes);
        let by_messages = all().max_by_key(|(_, size)| size.messages);
        // Always report the identity that has filled the broker. Unreported messages count as those of other identities.
        let of = |owner| Some((owner, *self.0.get(&(broker, owner))?));
        [by_bytes, by_messages, filled_by.and_then(of), of(ANONYMOUS.into())].into_iter().flatten().collect()
    }
}

impl ShardState {
    /// A session of `owner` has joined a shared queue. The queue counts for an identity until a session of another joins.
    pub(super) fn attribute_shared(&mut self, key: &ClaimKey, owner: Option<Owner>) {
        if self.level() < Level::IDENTITY_SHARES || self.queues.partitions.contains_key(key) {
            return;
        }
        let Some(shared) = self.queues.shared.get(key) else { return };
        let id = shared.id;
        let is_only_member = shared.members.len() == 1;
        let joining = owner.map(ShortOwner::from);
        self.change_queue(id, |queue| {
            let identity = if is_only_member || queue.identity == joining { joining } else { None };
            queue.identity = identity;
            queue.change_extras(|extras| extras.identity = identity);
        });
        if let Some(limits) = self.terms(key.broker).refuses_at_once {
            self.announce_if_full(id, limits, false);
        }
    }

    /// Derives the identities of the shared queues, after a snapshot was read.
    pub(crate) fn count_shared_identities(&mut self) {
        for id in Vec::from_iter(self.queues.shared.values().map(|shared| shared.id)) {
            self.queues.change(id, |queue| queue.identity = queue.extras().and_then(|extras| extras.identity));
        }
    }

    /// The [`LargestIdentities`] of each broker that has any. It takes a pass over all identities with messages.
    pub fn largest_identities(&self) -> BTreeMap<BrokerId, LargestIdentities> {
        let of = |broker| self.queues.identities.largest(broker, self.terms(broker).filled_by);
        let all = self.queues.usage.keys().map(|broker| (*broker, of(*broker)));
        all.filter(|(_, largest)| !largest.is_empty()).collect()
    }
}
