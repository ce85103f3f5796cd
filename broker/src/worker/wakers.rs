//! The wakers of the connections' tasks.

use std::task::Waker;

use crate::core::ConnKey;

/// By the slots of the connections. A connection keeps its slot until its task has ended it.
#[derive(Default)]
pub(super) struct Wakers(Vec<Option<Waker>>);

impl Wakers {
    pub(super) fn set(&mut self, conn: ConnKey, waker: Option<Waker>) {
        let slot = conn.index as usize;
        self.0.resize(self.0.len().max(slot + 1), None);
        self.0[slot] = waker;
    }

    /// An old key may wake the slot's next connection, which finds nothing to do.
    pub(super) fn wake(&self, conn: ConnKey) {
        if let Some(Some(waker)) = self.0.get(conn.index as usize) {
            waker.wake_by_ref();
        }
    }
}
