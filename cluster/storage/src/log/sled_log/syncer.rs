//! Makes the queued writes durable, raises the high-water mark, and then calls the callers back.

use std::io;

use super::Shared;
use super::mark::{Mark, MarkFile};
use crate::log::{Durable, tell};

/// Only one thread uses it.
pub(super) struct Syncer {
    pub(super) mark: MarkFile,
    pub(super) fatal_told: bool,
}

impl Syncer {
    /// Syncs one batch. False if there was nothing to do.
    pub(super) fn turn(&mut self, shared: &Shared) -> bool {
        let mut state = shared.state.lock();
        let batch = std::mem::take(&mut state.queue);
        if batch.is_empty() {
            return false;
        }
        let promised = state.head.mark();
        let failed = state.failed.clone();
        let store = state.store.clone();
        drop(state);
        let synced = match (failed, store) {
            (None, Some(store)) => store.sync().and_then(|()| self.mark.write(promised)),
            (why, _) => Err(io::Error::other(why.unwrap_or_default())),
        };
        let failed = shared.tell(batch, synced, promised);
        if let Some(why) = failed.filter(|_| !std::mem::replace(&mut self.fatal_told, true)) {
            shared.fatal.call(&why);
        }
        true
    }
}

impl Shared {
    /// Waits until something is queued. False once the log is closed and its queue is empty.
    pub(super) fn wait(&self) -> bool {
        let mut state = self.state.lock();
        while state.queue.is_empty() && !state.closing {
            self.wake.wait(&mut state);
        }
        !state.queue.is_empty()
    }

    /// Calls all callers back. Gives the error if the log has failed.
    fn tell(&self, batch: Vec<(io::Result<()>, Durable)>, synced: io::Result<()>, promised: Mark) -> Option<String> {
        let mut state = self.state.lock();
        let failed_now = match &synced {
            Ok(()) => {
                let truncations = &mut state.head.truncations;
                if truncations.count == promised.truncations {
                    truncations.lowest_end = u64::MAX;
                }
                None
            }
            Err(e) => Some(state.failed.get_or_insert_with(|| e.to_string()).clone()),
        };
        drop(state);
        for (result, durable) in batch {
            let failed = failed_now.as_ref().map(|why| io::Error::other(why.clone()));
            tell(durable, result.and(failed.map_or(Ok(()), Err)));
        }
        failed_now
    }
}
