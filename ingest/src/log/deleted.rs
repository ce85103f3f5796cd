//! Lists what a node still has of deleted ingests, and discards it.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::ids::IngestId;
use rookery_metadata::{Ingest, Undelivered};

use super::{LOOK_EVERY, Log, Logs, Shared};

/// The undelivered data of a deleted ingest on one node.
#[derive(Debug, Default)]
pub struct Deleted {
    /// The ingest's last record. `None` if its log could not be opened.
    pub record: Option<Arc<Ingest>>,
    /// The size of its segments, with the copies for other nodes.
    pub bytes: u64,
    /// Why the delivery fails.
    pub error: Option<String>,
}

impl Logs {
    /// The part of the [backlog](Logs::backlog) that belongs to deleted ingests.
    pub fn deleted(&self) -> Option<BTreeMap<IngestId, Deleted>> {
        let mut all = BTreeMap::<IngestId, Deleted>::new();
        for Undelivered { ingest, bytes, error, .. } in self.backlog()? {
            if self.shared.parts.node.ingest(ingest).is_none() {
                let deleted = all.entry(ingest).or_default();
                deleted.record = self.find(ingest).map(|log| log.record());
                deleted.bytes += bytes;
                deleted.error = deleted.error.take().or(error);
            }
        }
        Some(all)
    }

    /// Stops the delivery of a deleted ingest, and removes its files. Returns their bytes, or `None` if this node has
    /// nothing to deliver for it. The work goes on if the caller does not wait.
    ///
    /// # Errors
    /// Why some files may be left. The call can be repeated.
    pub async fn discard(&self, id: IngestId) -> Result<Option<u64>, String> {
        if self.shared.parts.node.ingest(id).is_some() {
            return Err("it has not learned of the deletion yet".to_owned());
        }
        let mut all = self.deleted().ok_or("it is stopping, or cannot list its ingest logs")?;
        let Some(Deleted { bytes, .. }) = all.remove(&id) else { return Ok(None) };
        let (shared, log) = (self.shared.clone(), self.find(id));
        let task = self.shared.parts.runtime.spawn(async move {
            if let Some(log) = &log {
                log.abort().await;
            }
            tokio::task::spawn_blocking(move || remove(&shared, id, log.as_deref())).await
        });
        task.await.flatten().map_err(|_| "it is stopping")??;
        self.refresh();
        Ok(Some(bytes))
    }
}

impl Log {
    /// Closes the log, ends its delivery, and waits until neither makes files any more.
    async fn abort(&self) {
        self.close();
        let Some(task) = self.task.get() else { return };
        task.abort();
        while !(task.is_finished() && self.state.lock().writer_has_ended) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

/// Removes the files, and frees the namespace's share of the disk. Blocks.
fn remove(shared: &Shared, id: IngestId, log: Option<&Log>) -> Result<(), String> {
    let _alone = log.map(|log| log.copying.lock());
    let removed = shared.files.remove_all(id).map_err(|error| format!("it cannot remove the files: {error}"));
    if let Some(log) = log {
        log.update(|state| match &removed {
            Ok(()) => state.discard(),
            Err(why) => state.delivery_error = Some(format!("the data was to be discarded, but {why}")),
        });
    }
    removed?;
    shared.unread.lock().iter_mut().for_each(|unread| unread.retain(|it| it.ingest != id));
    tracing::warn!(ingest = %id, "an administrator has discarded the undelivered data of a deleted ingest");
    Ok(())
}
