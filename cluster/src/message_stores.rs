//! The message stores of all shards of a node.

mod copies;
mod shard_files;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use rookery_base::blocking::blocking_io;
use rookery_base::clock::SharedClock;
use rookery_base::disk::SharedDisk;
use rookery_base::ids::{GroupId, NodeId};
use rookery_net::SharedPeers;
use rookery_storage::messages::{Budget, MessageStore, Retention};
use tokio::task::JoinSet;
use tonic::service::RoutesBuilder;

use self::copies::CopyService;
use self::shard_files::Shared;
pub use self::shard_files::{ShardFiles, Upkeep};

/// What the stores of a node need.
pub struct StoresConfig {
    /// Their disk.
    pub disk: SharedDisk,
    /// The folder of their files. Created with the first one.
    pub dir: PathBuf,
    /// Bytes for the recent messages of all shards, see [`Budget`].
    pub memory: usize,
    /// Connections to the other replicas.
    pub peers: SharedPeers,
    /// Times the upkeep and the copies.
    pub clock: SharedClock,
    /// How often the files are looked after.
    pub upkeep: Upkeep,
    /// Set while the node's CPU or disk is saturated, or a broker overloads it, and for some seconds afterwards.
    pub is_saturated: Arc<AtomicBool>,
    /// Reads the retention from a shard's snapshot.
    pub retention_of: fn(&[u8]) -> io::Result<Retention>,
    /// The other replicas of a shard. `None` if the shard is not placed on this node; then nothing is copied.
    pub other_replicas: Box<dyn Fn(GroupId) -> Option<Vec<NodeId>> + Send + Sync>,
}

/// The message stores of a node. Dropping it ends their upkeep.
pub struct MessageStores {
    node: Arc<Shared>,
    budget: Arc<Budget>,
    copies: CopyService,
    /// Held while a store is opened.
    open: tokio::sync::Mutex<BTreeMap<GroupId, Arc<ShardFiles>>>,
    upkeep: Mutex<JoinSet<()>>,
}

impl MessageStores {
    /// No store is open yet.
    pub fn new(config: StoresConfig) -> Self {
        let (budget, copies) = (Budget::new(config.memory), CopyService::new(config.clock.clone()));
        let node = Arc::new(Shared { config, disk_work: tokio::sync::Mutex::default(), flushing: Mutex::default() });
        Self { node, budget, copies, open: tokio::sync::Mutex::default(), upkeep: Mutex::default() }
    }

    /// Adds the service through which other replicas copy messages.
    pub fn add_service_to(&self, routes: &mut RoutesBuilder) {
        routes.add_service(self.copies.clone().server());
    }

    /// The store of a shard. The first call opens it, and starts its upkeep on the current runtime.
    ///
    /// # Errors
    /// See [`MessageStore::open`].
    pub async fn of(&self, group: GroupId) -> io::Result<Arc<ShardFiles>> {
        let mut open = self.open.lock().await;
        if let Some(files) = open.get(&group) {
            return Ok(files.clone());
        }
        let (disk, dir, budget) = (self.node.config.disk.clone(), self.node.config.dir.clone(), self.budget.clone());
        let store = Arc::new(blocking_io(move || MessageStore::open(disk, &dir, group, budget)).await?);
        self.copies.offer(group, store.clone());
        let files = Arc::new(ShardFiles::new(group, store, self.node.clone()));
        self.upkeep.lock().spawn(files.clone().run_upkeep());
        open.insert(group, files.clone());
        Ok(files)
    }

    /// Removes the messages of a shard whose replica has left this node.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn clear(&self, group: GroupId) -> io::Result<()> {
        self.of(group).await?.clear().await
    }

    /// Bytes of the recent messages of all shards.
    pub fn memory(&self) -> usize {
        self.budget.used()
    }

    /// Ends the upkeep, and waits until no file changes any more.
    pub async fn close(&self) {
        self.upkeep.lock().abort_all();
        for files in std::mem::take(&mut *self.open.lock().await).into_values() {
            // Closing cannot fail.
            let _ = rookery_base::blocking::spawn_blocking(move || files.store().close()).await;
        }
    }
}
