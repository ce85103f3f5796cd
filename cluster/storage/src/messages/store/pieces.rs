//! Spreads the writing of a file of recent messages over time.
//!
//! Writing megabytes at once can use up a small CPU quota for several periods, and all commits of the node stop meanwhile.

use std::mem;

use super::MessageStore;

/// Each piece costs a sync, so none is smaller.
pub(super) const LEAST_PIECE_BYTES: usize = 256 << 10;
/// A piece is so many times as large as the messages that have arrived since the last one. So files keep up with any load.
const LEAD: usize = 2;

/// The pieces of a file. Before each, it calls `pause`, unless memory is short.
pub(super) struct Pieces<'a, P> {
    store: &'a MessageStore,
    rest: &'a [u8],
    /// Returns whether it has paused. If not, the rest of the file is one piece.
    pause: P,
    /// The memory that the node's recent messages took at the last piece.
    used: usize,
}

impl<'a, P> Pieces<'a, P> {
    pub(super) fn new(store: &'a MessageStore, content: &'a [u8], pause: P) -> Self {
        Self { store, rest: content, pause, used: store.state.lock().share.used_by_all() }
    }
}

impl<'a, P: FnMut() -> bool> Iterator for Pieces<'a, P> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let mut size = self.rest.len();
        let has_time = size > LEAST_PIECE_BYTES && self.store.state.lock().share.has_time();
        if has_time && (self.pause)() {
            let used = self.store.state.lock().share.used_by_all();
            let arrived = used.saturating_sub(mem::replace(&mut self.used, used));
            size = size.min(LEAST_PIECE_BYTES.max(LEAD * arrived));
        }
        self.rest.split_off(..size).filter(|piece| !piece.is_empty())
    }
}
