//! Counts the queued messages of each identity. Nodes use these counts to share a broker's queue limit fairly.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use rookery_base::ids::BrokerId;
use serde::{Deserialize, Serialize};

use super::queue_limits::QueueSize;
use crate::ShardState;
use crate::worker_api::Owner;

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

/// The identities whose queues hold the most bytes and the most messages of a broker, and the one that has filled the
/// broker. Usually they are the same one.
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
        let filling = filled_by.and_then(|owner| Some((owner, *self.0.get(&(broker, owner))?)));
        [by_bytes, by_messages, filling].into_iter().flatten().collect()
    }
}

impl ShardState {
    /// The [`LargestIdentities`] of each broker that has any. It takes a pass over all identities with messages.
    pub fn largest_identities(&self) -> BTreeMap<BrokerId, LargestIdentities> {
        let of = |broker| self.queues.identities.largest(broker, self.terms(broker).filled_by);
        let all = self.queues.usage.keys().map(|broker| (*broker, of(*broker)));
        all.filter(|(_, largest)| !largest.is_empty()).collect()
    }
}
