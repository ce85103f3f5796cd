//! One shard's [`MessageStore`] as a part of its snapshots, and the task that looks after its files.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use parking_lot::Mutex;
use rookery_base::blocking::{blocking_io, pause};
use rookery_base::clock::Moment;
use rookery_base::consensus::{BoxFuture, SnapshotFiles};
use rookery_base::ids::{GroupId, NodeId};
use rookery_base::limits::{MESSAGE_UPKEEP_BYTES_PER_SECOND, disk_reserve};
use rookery_storage::messages::{Keys, MessageStore};
use tokio::sync::{MutexGuard, Notify};
use tokio::time::{sleep, timeout};

use super::{StoresConfig, copies};

/// A merge writes messages once more, at the expense of new ones. So a saturated node postpones merges, until a shard has
/// so many files to merge.
pub(super) const MOST_UNMERGED_FILES: usize = 64;
/// A saturated node pauses for so long between the pieces of a file. It is half the usual period of a CPU quota.
const PIECE_PAUSE: Duration = Duration::from_millis(50);

/// How often a store's files are looked after.
#[derive(Clone, Copy, Debug)]
pub struct Upkeep {
    /// The pause between two rounds. A round frees space, repairs what is missing, and checks one file.
    pub pause: Duration,
    /// How long a store that opens with files neither merges nor checks them. A node that starts needs its CPU time to load
    /// the shards. Repairs do not wait, and files with only finished messages are removed at once.
    pub after_start: Duration,
    /// How often a shard decides whether its finished messages are worth a snapshot. Only that frees their space.
    pub snapshot_every: Duration,
    /// The pause after all files were checked.
    pub check_every: Duration,
}

impl Default for Upkeep {
    fn default() -> Self {
        let [pause, after_start, snapshot_every, check_every] = [10, 60, 60, 24 * 3600].map(Duration::from_secs);
        Self { pause, after_start, snapshot_every, check_every }
    }
}

/// What the shards of a node share.
pub(super) struct Shared {
    pub(super) config: StoresConfig,
    /// Held while files are rewritten or checked, and during the pause that follows.
    pub(super) disk_work: tokio::sync::Mutex<()>,
    /// Held while recent messages are moved to a file. Shards fill up at the same rate, so they all want that at once.
    /// A thread for each would take the CPU from commits and leases, and hold a file in memory.
    pub(super) flushing: Mutex<()>,
}

/// The messages of one replica.
pub struct ShardFiles {
    group: GroupId,
    store: Arc<MessageStore>,
    node: Arc<Shared>,
    /// Held while messages are copied to this replica.
    copying: Arc<tokio::sync::Mutex<()>>,
    /// Ends the copy that is under way.
    has_left: Notify,
}

/// How far the upkeep has come.
#[derive(Default)]
struct Progress {
    /// The store's revision at which space was last freed, and whether files were merged too.
    freed: (u64, bool),
    /// The store's revision at which no message was missing.
    complete: u64,
    first_merge: Moment,
    next_snapshot: Moment,
    /// The number of the last file that was checked, and when the check of all files begins again.
    checked: u64,
    next_check: Moment,
}

impl ShardFiles {
    pub(super) fn new(group: GroupId, store: Arc<MessageStore>, node: Arc<Shared>) -> Self {
        Self { group, store, node, copying: Arc::default(), has_left: Notify::new() }
    }

    /// The store.
    pub fn store(&self) -> &Arc<MessageStore> {
        &self.store
    }

    /// Runs for ever. It sleeps while the shard has no messages.
    pub(super) async fn run_upkeep(self: Arc<Self>) {
        // A round may wait for other shards and other nodes, and a flush must not.
        join(self.run_flushes(), self.run_rounds()).await;
    }

    /// After a failure, the next round asks again.
    async fn run_flushes(self: &Arc<Self>) {
        loop {
            self.store.flush_due.notified().await;
            let files = self.clone();
            self.logged(blocking_io(move || files.flush(None)).await);
        }
    }

    async fn run_rounds(&self) {
        let mut progress = Progress::default();
        if !self.store.is_unused() {
            let later = self.node.config.clock.now() + self.node.config.upkeep.after_start;
            (progress.first_merge, progress.next_check) = (later, later);
        }
        loop {
            if self.store.is_unused() {
                self.store.upkeep_due.notified().await;
            }
            self.round(&mut progress).await;
            let _ = timeout(self.node.config.upkeep.pause, self.store.upkeep_due.notified()).await;
        }
    }

    /// A step that fails is tried again in the next round, and does not hold up the others.
    async fn round(&self, progress: &mut Progress) {
        let (now, upkeep) = (self.node.config.clock.now(), self.node.config.upkeep);
        if self.store.free_memory() || now >= progress.next_snapshot && self.store.free_finished() {
            progress.next_snapshot = now + upkeep.snapshot_every;
        }
        // First, because on a full disk only removing files lets the other steps succeed.
        let (revision, may_merge) = (self.store.revision(), now >= progress.first_merge);
        if progress.freed != (revision, may_merge) && self.free_space(may_merge).await {
            progress.freed = (revision, may_merge);
        }
        for file in self.store.suspects() {
            self.paced(self.turn().await, move |store| store.check(file)).await;
        }
        if now >= progress.next_check {
            progress.checked = self.store.file_after(progress.checked).unwrap_or(0);
            match progress.checked {
                0 => progress.next_check = now + upkeep.check_every,
                file => _ = self.paced(self.turn().await, move |store| store.check(file)).await,
            }
        }
        let revision = self.store.revision();
        if progress.complete != revision && self.logged(self.repair().await) == Some(true) {
            progress.complete = revision;
        }
    }

    fn logged<T>(&self, result: io::Result<T>) -> Option<T> {
        let group = self.group;
        let log = |error: &io::Error| tracing::error!(%group, %error, "cannot maintain the files of queued messages; check the disk");
        result.inspect_err(log).ok()
    }

    /// Returns whether all rewrites are done.
    async fn free_space(&self, may_merge: bool) -> bool {
        let Some(rewrites) = self.logged(self.with_store(|store| Ok(store.plan_rewrites())).await) else {
            return false;
        };
        let unmerged: usize = rewrites.iter().map(Vec::len).filter(|files| *files > 1).sum();
        let mut are_done = true;
        for files in rewrites.into_iter().filter(|files| may_merge || files.len() == 1) {
            let can_wait = files.len() > 1 && unmerged < MOST_UNMERGED_FILES;
            // The node may become saturated while the merges of other shards go first.
            let turn = self.turn().await;
            if can_wait && self.node.config.is_saturated.load(Ordering::Relaxed) {
                are_done = false;
            } else {
                are_done &= self.paced(turn, move |store| store.rewrite(&files)).await;
            }
        }
        are_done
    }

    /// Removes all messages, because the replica has left this node.
    pub(super) async fn clear(&self) -> io::Result<()> {
        self.has_left.notify_waiters();
        let _copying = self.copying.lock().await;
        self.with_store(MessageStore::clear).await
    }

    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&MessageStore) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let store = self.store.clone();
        blocking_io(move || work(&store)).await
    }

    async fn turn(&self) -> MutexGuard<'_, ()> {
        self.node.disk_work.lock().await
    }

    /// Does `work`, which returns the bytes that it has read. Then it pauses, so that Raft's logs get the disk. Returns
    /// whether the work has succeeded.
    async fn paced(
        &self,
        _turn: MutexGuard<'_, ()>,
        work: impl FnOnce(&MessageStore) -> io::Result<u64> + Send + 'static,
    ) -> bool {
        let Some(bytes) = self.logged(self.with_store(work).await) else { return false };
        sleep(Duration::from_micros(bytes * 1_000_000 / MESSAGE_UPKEEP_BYTES_PER_SECOND)).await;
        true
    }

    /// Copies what the saved snapshot needs and no file has. Returns whether nothing is missing now.
    async fn repair(&self) -> io::Result<bool> {
        let Some(others) = (self.node.config.other_replicas)(self.group) else { return Ok(false) };
        let _copying = self.copying.lock().await;
        let mut missing = self.with_store(|store| Ok(store.missing())).await?;
        if !missing.is_empty() {
            for peer in others {
                match self.copy_from(peer, missing.clone()).await {
                    Ok(left) => missing = left.missing,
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

    /// Copies those of `wanted` that no file has.
    async fn copy_from(&self, peer: NodeId, wanted: Keys) -> io::Result<Left> {
        tokio::select! {
            () = self.has_left.notified() => Err(io::Error::other("the replica has left this node")),
            left = self.copy_all(peer, wanted) => left,
        }
    }

    /// A new replica must not take the disk's reserve, or the death of one node could fill the disk of another. A replica
    /// that has messages may: it can free their space only after it has caught up.
    async fn check_room(&self, bytes: u64) -> io::Result<()> {
        let (disk, dir) = (self.node.config.disk.clone(), self.node.config.dir.clone());
        // The folder is created with its first file.
        let space = move || dir.ancestors().find_map(|dir| disk.space(dir).ok());
        let space = self.with_store(move |store| Ok(store.needed().is_empty().then(space).flatten())).await?;
        if space.is_none_or(|(free, size)| free >= disk_reserve(size) + bytes) {
            return Ok(());
        }
        tracing::error!(group = %self.group, "the disk has no room for the messages of a new replica; free some space, or add a node");
        Err(io::ErrorKind::StorageFull.into())
    }

    async fn copy_all(&self, peer: NodeId, wanted: Keys) -> io::Result<Left> {
        let (wanted, mut lost) = (self.with_store(move |store| Ok(store.lacks(&wanted))).await?, Vec::new());
        for ranges in wanted.ranges().chunks(copies::RANGES) {
            self.check_room(0).await?;
            let mut files = copies::ask(&self.node.config.peers, peer, self.group, ranges).await?;
            while let Some(file) = files.next().await? {
                self.check_room(file.len() as u64).await?;
                self.with_store(move |store| store.add_copy(&file)).await?;
            }
            lost.extend_from_slice(files.lost.ranges());
        }
        Ok(Left { missing: self.with_store(move |store| Ok(store.lacks(&wanted))).await?, lost: lost.into() })
    }
}

/// What a copy has not brought.
struct Left {
    missing: Keys,
    /// Those that the peer needs too. It has finished the others, or has yet to notice their damage.
    lost: Keys,
}

impl SnapshotFiles for ShardFiles {
    fn flush(&self, snapshot: Option<&[u8]>) -> io::Result<()> {
        let _turn = self.node.flushing.lock();
        let retention = snapshot.map(self.node.config.retention_of).transpose()?;
        let pause = || self.node.config.is_saturated.load(Ordering::Relaxed) && pause(PIECE_PAUSE);
        self.store.flush_with_pauses(retention.as_ref(), pause)
    }

    fn saved(&self, snapshot: &[u8]) -> io::Result<()> {
        (self.node.config.retention_of)(snapshot).map(|retention| self.store.saved(retention, snapshot.len()))
    }

    fn fetch(self: Arc<Self>, snapshot: Option<Bytes>, leader: NodeId) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let needed = match &snapshot {
                Some(snapshot) => (self.node.config.retention_of)(snapshot)?.needed,
                None => self.store.needed(),
            };
            let (copying, files) = (self.copying.clone().lock_owned().await, self.clone());
            #[expect(clippy::disallowed_methods, reason = "one for each shard; it ends with the copy, or the store")]
            let copy = tokio::spawn(async move {
                let _copying = copying;
                files.copy_from(leader, needed).await
            });
            let Left { missing, lost } = copy.await.map_err(io::Error::other)??;
            // A message that all replicas have lost stops its queue. It must not stop the whole shard.
            if missing.without(&lost).is_empty() {
                return Ok(());
            }
            if snapshot.is_none() {
                self.store.snapshot_due.notify_one();
            }
            Err(io::Error::other("the leader has already deleted messages of this snapshot; a later one is needed"))
        })
    }

    fn is_full(&self) -> bool {
        self.store.is_full()
    }

    fn snapshot_due(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.store.snapshot_due.notified())
    }
}
