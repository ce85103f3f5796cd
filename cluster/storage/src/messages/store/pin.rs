//! Keeps finished messages for a reader that is not done with them.

use std::borrow::Cow;
use std::sync::Arc;

use super::MessageStore;
use crate::messages::keys::{Keys, Retention};

/// The store frees none of the pinned messages until this is dropped. A restart ends all pins.
#[must_use]
pub struct StorePin {
    store: Arc<MessageStore>,
    keys: Arc<Keys>,
}

impl MessageStore {
    /// Pins `keys`. That comes too late for a message that a snapshot has called finished, unless another pin has it.
    /// So the caller must keep the shard from applying entries between its choice of the keys and this call.
    pub fn pin(self: &Arc<Self>, keys: Keys) -> StorePin {
        let keys = Arc::new(keys);
        self.state.lock().pins.push(keys.clone());
        StorePin { store: self.clone(), keys }
    }
}

impl StorePin {
    /// The pinned keys.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }
}

impl Drop for StorePin {
    fn drop(&mut self) {
        let state = &mut *self.store.state.lock();
        state.pins.retain(|keys| !Arc::ptr_eq(keys, &self.keys));
        state.revision += 1;
    }
}

/// The keys that must stay in the files.
pub(super) fn kept_with<'a>(retention: &'a Retention, pins: &[Arc<Keys>]) -> Cow<'a, Keys> {
    pins.iter().fold(Cow::Borrowed(&retention.kept), |kept, pin| Cow::Owned(kept.with(pin)))
}
