//! Empties the logs of a node that is drained or removed, and says what is left.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use rookery_base::disk::SharedDisk;
use rookery_base::ids::NodeId;
use rookery_metadata::Undelivered;

use super::files::{Files, SegmentId, Stage};
use super::{Log, Logs, Shared};

impl Shared {
    pub(super) fn is_emptying(&self) -> bool {
        self.is_emptying.load(Ordering::SeqCst)
    }
}

impl Logs {
    /// While the logs are emptying, they refuse frames, and seal their segments at once. They still take copies.
    /// `decide` gets whether they are emptying now. Only one decision runs at a time, so none overtakes a later one.
    pub fn set_emptying(&self, decide: impl FnOnce(bool) -> bool) {
        let all = self.all.lock();
        let is_emptying = decide(self.shared.is_emptying());
        let was_emptying = self.shared.is_emptying.swap(is_emptying, Ordering::SeqCst);
        drop(all);
        if is_emptying && !was_emptying {
            self.known().iter().for_each(|log| log.update(|_| _ = log.to_write.notify_one()));
        }
    }

    /// What the logs have not delivered, and their copies. While they are emptying, no other frame can be acknowledged.
    /// `None` if that is unknown, because the node stops or the folder could not be listed.
    pub fn backlog(&self) -> Option<Vec<Undelivered>> {
        let logs: Vec<_> = self.all.lock().as_ref()?.values().cloned().collect();
        let unread = self.shared.unread.lock().clone()?;
        Some(logs.iter().flat_map(|log| log.backlog()).chain(unread).collect())
    }
}

impl Log {
    fn backlog(&self) -> Vec<Undelivered> {
        let (state, ingest) = (self.state.lock(), self.id);
        let mut copies = BTreeMap::<NodeId, u64>::new();
        state.copies.iter().for_each(|(id, bytes)| *copies.entry(id.node).or_default() += bytes);
        let copies =
            copies.into_iter().map(|(node, bytes)| Undelivered { ingest, bytes, copies_of: Some(node), error: None });
        let is_writing = !state.waiting.is_empty() || state.writer_has_frames && !state.writer_has_ended;
        let bytes = state.counted.backlog_bytes;
        let error = state.delivery_error.clone().or_else(|| state.write_error.clone().filter(|_| is_writing));
        let has_own = is_writing || bytes > 0 || !state.sealed.is_empty();
        has_own.then_some(Undelivered { ingest, bytes, copies_of: None, error }).into_iter().chain(copies).collect()
    }
}

/// Whether the `folder` of a stopped node may have undelivered frames. Copies for a node that `delivers` do not count.
///
/// # Errors
/// The folder cannot be read.
pub fn has_frames(disk: SharedDisk, folder: PathBuf, delivers: impl Fn(NodeId) -> bool) -> io::Result<bool> {
    let found = Files::new(disk, folder).list()?;
    let counts = |(id, stage): (&SegmentId, &Stage)| *stage != Stage::Open || !delivers(id.node);
    Ok(found.values().any(|it| it.has_kept || !it.damaged.is_empty() || it.segments.iter().any(counts)))
}
