//! Bounds the memory that the bodies of one account's requests take on this node.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rookery_cluster::ids::AccountId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Bodies up to this size do not count against the account's limit, and never wait. Their number is bounded, because
/// each subscription has one request at a time.
pub(super) const SMALL_BODY_BYTES: usize = 128 << 10;
/// Most bytes of one account's larger bodies. Further requests wait, in the order in which they came.
pub(super) const ACCOUNT_BODY_BYTES: usize = 32 << 20;

/// The free bytes of each account that has large bodies under way.
#[derive(Default)]
pub struct Rooms(Mutex<BTreeMap<AccountId, Weak<Semaphore>>>);

/// The room for one body. It is given back when this is dropped.
pub(super) struct Room(Option<OwnedSemaphorePermit>);

impl Rooms {
    /// Waits until the account has room for a body of up to `bytes` bytes.
    pub(super) async fn take(&self, account: AccountId, bytes: usize) -> Room {
        if bytes <= SMALL_BODY_BYTES {
            return Room(None);
        }
        let bytes = u32::try_from(bytes.min(ACCOUNT_BODY_BYTES)).unwrap_or(u32::MAX);
        // The semaphore is never closed.
        Room(self.of(account).acquire_many_owned(bytes).await.ok())
    }

    fn of(&self, account: AccountId) -> Arc<Semaphore> {
        let mut all = self.0.lock();
        all.get(&account).and_then(Weak::upgrade).unwrap_or_else(|| {
            let free = Arc::new(Semaphore::new(ACCOUNT_BODY_BYTES));
            all.retain(|_, free| free.strong_count() > 0);
            all.insert(account, Arc::downgrade(&free));
            free
        })
    }
}

impl Room {
    /// The body has been written and has `bytes` bytes. Gives back the rest.
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        let needed = if bytes <= SMALL_BODY_BYTES { 0 } else { bytes };
        if let Some(held) = &mut self.0 {
            drop(held.split(held.num_permits().saturating_sub(needed)));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn large_bodies_wait_only_for_large_bodies_of_their_account() {
        let rooms = Rooms::default();
        let take = |account, bytes| rooms.take(AccountId(account), bytes).now_or_never();
        let mut first = take(1, usize::MAX).unwrap();
        assert!(take(1, SMALL_BODY_BYTES + 1).is_none());
        assert!(take(1, SMALL_BODY_BYTES).is_some() && take(2, ACCOUNT_BODY_BYTES).is_some());
        first.shrink_to(ACCOUNT_BODY_BYTES / 2);
        assert!(take(1, ACCOUNT_BODY_BYTES / 2).is_some() && take(1, ACCOUNT_BODY_BYTES / 2 + 1).is_none());
        first.shrink_to(SMALL_BODY_BYTES);
        assert!(take(1, ACCOUNT_BODY_BYTES).is_some());
    }
}
