//! Brokers that enter and leave a store. `docs/internals/moves.md` has the reasons.
//!
//! Rules:
//! 1. A broker's copy has a version. Nodes exchange records only between copies of the same version.
//! 2. A copy that takes a later version is emptied first, unless it is sealed as that version.
//! 3. A staged copy has no version. It mirrors a store of another cell, whatever the stamps say.
//! 4. A version reaches the disk after the changes before it, and before any later change is acknowledged.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use rookery_base::ids::{BrokerId, LogIndex};
use rookery_base::limits::disk_low_watermark;

use super::version_file::Versions;
use super::{Store, Write};
use crate::retained::table::CHANGES_AT_ONCE;
use crate::retained::{CopyEffect, Range, Record, Table};

/// The version of each copy after the file of versions was damaged. Such a copy is kept, because it may be the only one.
const UNKNOWN: LogIndex = LogIndex(u64::MAX);

/// Lock this before the table.
pub(super) struct Copies {
    /// Brokers without an entry have version 0.
    versions: Versions,
    /// The step of the move for each staged copy.
    staged: Versions,
}

/// Why a store does not take records from another cell or from a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// The copy is at another step or version.
    #[error("the broker has changed meanwhile")]
    Outdated,
    /// The namespace has its share of the node.
    #[error("the namespace has used up its share of the node's memory or disk; delete retained messages")]
    Share,
    /// The disk runs low.
    #[error("the disk has too little free space; add some")]
    Disk,
}

impl Copies {
    pub fn new(stored: Option<Versions>, table: &Table) -> Self {
        let unknown = || table.brokers(BrokerId(0)).map(|broker| (broker, UNKNOWN)).collect();
        Self { versions: stored.unwrap_or_else(unknown), staged: Versions::new() }
    }

    fn last_version(&self, broker: BrokerId) -> LogIndex {
        self.versions.get(&broker).copied().filter(|version| *version != UNKNOWN).unwrap_or_default()
    }

    fn version(&self, broker: BrokerId) -> Option<LogIndex> {
        (!self.staged.contains_key(&broker)).then(|| self.last_version(broker))
    }

    /// Whether the copy is still staged at `step`. False if it was sealed at that step.
    fn is_staged(&self, broker: BrokerId, step: LogIndex) -> Result<bool, ImportError> {
        let is_staged = self.staged.get(&broker) == Some(&step);
        if is_staged || self.version(broker) == Some(step) { Ok(is_staged) } else { Err(ImportError::Outdated) }
    }
}

impl Store {
    /// The version of the broker's copy. `None` while it is staged.
    pub fn version(&self, broker: BrokerId) -> Option<LogIndex> {
        self.shared.copies.read().version(broker)
    }

    /// The broker belongs to this store's cell with this version, even if it was removed before.
    pub fn keep(&self, broker: BrokerId, version: LogIndex) {
        let mut copies = self.shared.copies.write();
        if copies.versions.get(&broker) == Some(&UNKNOWN) {
            self.set_version(&mut copies, broker, version);
        } else if copies.version(broker) < Some(version) {
            self.start_empty(&mut copies, broker, version);
        }
        self.shared.removed.write().forget(broker);
    }

    /// The broker is moving to this store's cell, and the move is at `step`.
    pub fn stage(&self, broker: BrokerId, step: LogIndex) {
        let mut copies = self.shared.copies.write();
        if copies.last_version(broker) < step {
            copies.staged.insert(broker, step);
        }
        self.shared.removed.write().forget(broker);
    }

    /// The copy that is staged at `step` is complete, and gets that step as its version.
    ///
    /// # Errors
    /// [`ImportError::Outdated`].
    pub fn seal(&self, broker: BrokerId, step: LogIndex) -> Result<(), ImportError> {
        let mut copies = self.shared.copies.write();
        if copies.is_staged(broker, step)? {
            self.set_version(&mut copies, broker, step);
        }
        Ok(())
    }

    /// Deletes a broker's messages, in memory and on disk. None is accepted until [`Store::keep`] or [`Store::stage`].
    pub fn remove(&self, broker: BrokerId) {
        self.shared.bounds.write().remove(&broker);
        let mut copies = self.shared.copies.write();
        let mut table = self.shared.table.write();
        self.shared.removed.write().add(broker);
        self.drop_records(&mut table, broker);
        self.set_version(&mut copies, broker, LogIndex(0));
    }

    /// Handles the version of a peer's copy, and returns whether to compare the two. A starting node may have missed
    /// the end of a move's copy, so it takes the sealed one of its peers.
    pub fn meet_version(&self, broker: BrokerId, theirs: LogIndex) -> bool {
        let mut copies = self.shared.copies.write();
        if !self.complete() && copies.staged.get(&broker).is_some_and(|step| *step <= theirs) {
            self.start_empty(&mut copies, broker, theirs);
        }
        copies.version(broker) == Some(theirs) && !self.shared.removed.read().all.contains(&broker)
    }

    /// As [`Store::copy`], for records of one version of one broker.
    ///
    /// # Errors
    /// [`ImportError::Outdated`].
    pub fn copy_version(
        &self,
        broker: BrokerId,
        version: LogIndex,
        records: impl IntoIterator<Item = (impl Into<Arc<str>>, Record)>,
    ) -> Result<CopyEffect, ImportError> {
        let writes = records.into_iter().map(|(topic, record)| Write { broker, topic: topic.into(), record });
        let copies = self.shared.copies.read();
        if copies.version(broker) != Some(version) {
            return Err(ImportError::Outdated);
        }
        Ok(self.copy(&Vec::from_iter(writes)))
    }

    /// Erases some of the staged records in `range` that have no message in `source`, which is in the order of the
    /// index. Returns whether more may be left. A sealed copy loses nothing, because it may already be served.
    ///
    /// # Errors
    /// [`ImportError::Outdated`].
    pub fn erase_staged(
        &self,
        broker: BrokerId,
        step: LogIndex,
        range: &Range,
        source: &[(String, Record)],
    ) -> Result<bool, ImportError> {
        let copies = self.shared.copies.read();
        if !copies.is_staged(broker, step)? {
            return Ok(false);
        }
        let erased = self.shared.table.write().erase_others(broker, range, source);
        if erased > 0 {
            self.shared.tell(|_| {});
        }
        Ok(erased == CHANGES_AT_ONCE)
    }

    /// Stores the messages of a move's source in the copy that is staged at `step`, or was sealed then.
    ///
    /// # Errors
    /// [`ImportError::Outdated`].
    pub fn put_staged(&self, broker: BrokerId, step: LogIndex, source: &[(String, Record)]) -> Result<(), ImportError> {
        for some in source.chunks(CHANGES_AT_ONCE) {
            let copies = self.shared.copies.read();
            if !copies.is_staged(broker, step)? {
                drop(copies);
                self.copy_version(broker, step, some.iter().cloned())?;
                continue;
            }
            let mut table = self.shared.table.write();
            for (topic, record) in some.iter().filter(|(_, record)| record.message.is_some()) {
                table.replace(broker, topic, record.clone());
            }
            self.shared.time.hybrid.fetch_max(table.latest().0, Ordering::AcqRel);
            self.shared.tell(|_| {});
        }
        Ok(())
    }

    /// Checks that the node has room for records from another cell or from a backup. It may wait for the disk.
    ///
    /// # Errors
    /// [`ImportError::Share`] or [`ImportError::Disk`].
    pub fn room_to_import(&self, broker: BrokerId, records: &[(String, Record)]) -> Result<(), ImportError> {
        let is_low = |(free, size)| free < disk_low_watermark(size);
        if !records.is_empty() && self.shared.disk.space(&self.shared.dir).is_ok_and(is_low) {
            return Err(ImportError::Disk);
        }
        if self.shared.table.read().has_share_for(broker, records) { Ok(()) } else { Err(ImportError::Share) }
    }

    fn start_empty(&self, copies: &mut Copies, broker: BrokerId, version: LogIndex) {
        let mut table = self.shared.table.write();
        let namespace = table.namespace(broker);
        self.drop_records(&mut table, broker);
        table.assign(broker, namespace);
        // The file may have records that the table has forgotten.
        self.shared.tell(|queue| queue.removed.push(broker));
        self.set_version(copies, broker, version);
    }

    fn drop_records(&self, table: &mut Table, broker: BrokerId) {
        if let Some(records) = table.remove(broker) {
            table.forget_unwritten(broker);
            self.shared.tell(|queue| {
                queue.removed.push(broker);
                queue.garbage.push(records);
            });
        }
    }

    fn set_version(&self, copies: &mut Copies, broker: BrokerId, version: LogIndex) {
        copies.staged.remove(&broker);
        let before = match version {
            LogIndex(0) => copies.versions.remove(&broker),
            _ => copies.versions.insert(broker, version),
        };
        if before.unwrap_or_default() != version {
            self.shared.tell(|queue| queue.versions = Some(copies.versions.clone()));
        }
    }
}
