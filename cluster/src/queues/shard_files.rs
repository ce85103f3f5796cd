//! One shard's [`MessageStore`] as a part of its snapshots, and the task that looks after its files.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::{Keys, MessageStore, StoresConfig, copies};
use crate::blocking::blocking_io;
use crate::clock::Moment;
use crate::consensus::{BoxFuture, SnapshotFiles};
use crate::ids::{GroupId, NodeId};
use crate::limits::MESSAGE_UPKEEP_BYTES_PER_SECOND;

/// How often a store's files are looked after.
#[derive(Clone, Copy, Debug)]
pub struct Upkeep {
    /// The pause between two rounds. A round frees space, repairs what is missing, and checks one file.
    pub pause: Duration,
    /// While messages are being finished, a shard makes a snapshot at least this often. Only that frees their space.
    pub snapshot_every: Duration,
    /// The pause after all files were checked.
    pub check_every: Duration,
}

impl Default for Upkeep {
    fn default() -> Self {
        let [pause, snapshot_every, check_every] = [10, 60, 24 * 3600].map(Duration::from_secs);
        Self { pause, snapshot_every, check_every }
    }
}

/// What the shards of a node share.
pub(super) struct Node {
    pub(super) config: StoresConfig,
    /// Held while files are rewritten or checked, and during the pause that follows.
    pub(super) disk_work: tokio::sync::Mutex<()>,
}

/// The messages of one replica.
pub struct ShardFiles {
    group: GroupId,
    store: Arc<MessageStore>,
    node: Arc<Node>,
    /// Held while messages are copied to this replica.
    copying: Arc<tokio::sync::Mutex<()>>,
}

/// How far the upkeep has come.
#[derive(Default)]
struct Progress {
    /// The store's revisions after which space was freed, and at which nothing was missing.
    freed: u64,
    whole: u64,
    next_snapshot: Moment,
    /// The number of the last file that was checked, and when the check of all files begins again.
    checked: u64,
    next_check: Moment,
}

impl ShardFiles {
    pub(super) fn new(group: GroupId, store: Arc<MessageStore>, node: Arc<Node>) -> Self {
        Self { group, store, node, copying: Arc::default() }
    }

    /// The store.
    pub fn store(&self) -> &Arc<MessageStore> {
        &self.store
    }

    /// Runs for ever. It sleeps while the shard has no messages.
    pub(super) async fn keep_up(self: Arc<Self>) {
        let mut progress = Progress::default();
        loop {
            if self.store.is_unused() {
                self.store.upkeep_due.notified().await;
            }
            if let Err(error) = self.round(&mut progress).await {
                tracing::error!(group = %self.group, %error, "cannot look after the files of queued messages; check the disk");
            }
            let _ = timeout(self.node.config.upkeep.pause, self.store.upkeep_due.notified()).await;
        }
    }

    async fn round(&self, progress: &mut Progress) -> io::Result<()> {
        let (now, upkeep) = (self.node.config.clock.now(), self.node.config.upkeep);
        if now >= progress.next_snapshot && self.store.take_finished() {
            progress.next_snapshot = now + upkeep.snapshot_every;
            self.store.snapshot_due.notify_one();
        }
        // First, because on a full disk only removing files lets the other steps succeed.
        let revision = self.store.revision();
        if progress.freed != revision {
            for files in self.with_store(|store| Ok(store.plan_rewrites())).await? {
                self.paced(move |store| store.rewrite(&files)).await?;
            }
            progress.freed = revision;
        }
        for file in self.store.suspects() {
            self.paced(move |store| store.check(file)).await?;
        }
        if now >= progress.next_check {
            progress.checked = self.store.file_after(progress.checked).unwrap_or(0);
            match progress.checked {
                0 => progress.next_check = now + upkeep.check_every,
                file => self.paced(move |store| store.check(file)).await?,
            }
        }
        let revision = self.store.revision();
        if progress.whole != revision && self.repair().await? {
            progress.whole = revision;
        }
        Ok(())
    }

    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&MessageStore) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let store = self.store.clone();
        blocking_io(move || work(&store)).await
    }

    /// Does `work`, which returns the bytes that it has read, and leaves the disk to the logs for a while.
    async fn paced(&self, work: impl FnOnce(&MessageStore) -> io::Result<u64> + Send + 'static) -> io::Result<()> {
        let _turn = self.node.disk_work.lock().await;
        let bytes = self.with_store(work).await?;
        sleep(Duration::from_micros(bytes * 1_000_000 / MESSAGE_UPKEEP_BYTES_PER_SECOND)).await;
        Ok(())
    }

    /// Copies what the saved snapshot needs and no file has. Returns whether nothing is missing now.
    async fn repair(&self) -> io::Result<bool> {
        let Some(others) = (self.node.config.other_replicas)(self.group) else { return Ok(false) };
        let _copying = self.copying.lock().await;
        let mut missing = self.with_store(|store| Ok(store.missing())).await?;
        if !missing.is_empty() {
            for peer in others {
                match self.copy_from(peer, missing.clone()).await {
                    Ok(left) => missing = left,
                    Err(error) => {
                        tracing::warn!(group = %self.group, %peer, %error, "cannot copy queued messages from a replica")
                    }
                }
            }
            if !missing.is_empty() {
                // The others may have finished them, which this replica's next snapshot would show.
                self.store.snapshot_due.notify_one();
                tracing::error!(
                    group = %self.group,
                    "queued messages are missing on this node, and no replica that it reaches has them; their queues wait"
                );
                return Ok(false);
            }
            tracing::info!(group = %self.group, "this node has copied the queued messages that it lacked");
        }
        self.with_store(MessageStore::remove_damaged).await.map(|()| true)
    }

    /// Copies those of `wanted` that no file has. Returns the ones that `peer` does not have either.
    async fn copy_from(&self, peer: NodeId, mut wanted: Keys) -> io::Result<Keys> {
        loop {
            wanted = self.with_store(move |store| Ok(store.lacks(&wanted))).await?;
            let (peers, mut copied) = (&self.node.config.peers, false);
            if !wanted.is_empty() {
                let mut files = copies::ask(peers, peer, self.group, &wanted).await?;
                while let Some(file) = files.next().await? {
                    self.with_store(move |store| store.add_copy(&file)).await?;
                    copied = true;
                }
            }
            if !copied {
                return Ok(wanted);
            }
        }
    }
}

impl SnapshotFiles for ShardFiles {
    fn flush(&self, snapshot: Option<&[u8]>) -> io::Result<()> {
        self.store.flush(snapshot.map(self.node.config.retention_of).transpose()?.as_ref())
    }

    fn saved(&self, snapshot: &[u8]) -> io::Result<()> {
        (self.node.config.retention_of)(snapshot).map(|retention| self.store.saved(retention))
    }

    fn fetch(self: Arc<Self>, snapshot: Bytes, from: NodeId) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let needed = (self.node.config.retention_of)(&snapshot)?.needed;
            let copying = self.copying.clone().lock_owned().await;
            #[expect(clippy::disallowed_methods, reason = "one for each shard; it ends with the copy, or the store")]
            let copy = tokio::spawn(async move {
                let _copying = copying;
                self.copy_from(from, needed).await
            });
            match copy.await.map_err(io::Error::other)??.is_empty() {
                true => Ok(()),
                false => Err(io::Error::other("the leader does not have all messages of this snapshot any more")),
            }
        })
    }

    fn is_full(&self) -> bool {
        self.store.is_full()
    }

    fn is_whole(&self) -> bool {
        self.store.missing().is_empty()
    }

    fn snapshot_due(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.store.snapshot_due.notified())
    }
}
