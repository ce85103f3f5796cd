//! What a node keeps on disk: the logs of its Raft groups, and the retained messages.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use rookery_base::clock::SharedClock;
use rookery_base::disk::{LogAllowance, PacedDisk, SharedDisk, SystemDisk};
use rookery_base::ids::{CellId, NodeId};
use rookery_base::rng::SharedRng;
use rookery_cluster::message_stores::{MessageStores, StoresConfig, Upkeep};
use rookery_metadata::Metadata;
use rookery_net::SharedPeers;
use rookery_shard::retention_of;
use rookery_storage::log::{FatalHook, LogOpenError, SegmentLog, SegmentLogConfig, SledLog, SledLogConfig};
use rookery_storage::retained::store::{Store, StoreConfig};

use super::disk_space;

/// The logs of all groups, and the retained messages.
pub struct Stores {
    /// The log of the metadata group.
    pub metadata: Arc<SledLog>,
    /// The log that all session shards share.
    pub shards: SegmentLog,
    /// What that log may take of the disk.
    pub allowance: LogAllowance,
    /// The retained messages of the cluster's cell.
    pub retained: Store,
    /// Those of the node's home, after [`Stores::open_home`].
    pub home_retained: Mutex<Option<Store>>,
    /// The folder that has a store for each home, and their settings.
    pub homes: (PathBuf, StoreConfig),
    /// The disk of all these, of the snapshots, and of the saved sessions.
    pub disk: SharedDisk,
    /// The same disk. Snapshots and files of queued messages use it in the background.
    pub paced: PacedDisk,
    /// See [`StoresConfig::is_saturated`].
    pub is_saturated: Arc<AtomicBool>,
    /// The folder of the snapshots.
    pub snapshots: PathBuf,
    /// The folder of the queued messages.
    pub queues: PathBuf,
}

impl Stores {
    /// Opens the logs under `data`. If the disk later refuses a write, the process ends, see [`disk_space::refused`].
    ///
    /// # Errors
    /// A log is damaged. The error names the file and the record, and the node does not start.
    pub fn open(data: &Path, retained_bytes: usize, clock: SharedClock, rng: SharedRng) -> Result<Self, LogOpenError> {
        let paced = PacedDisk::new(Arc::new(SystemDisk), clock.clone());
        let disk: SharedDisk = Arc::new(paced.clone());
        let folder = data.to_path_buf();
        let fatal = FatalHook::new(move |why| disk_space::refused(&folder, why));
        let metadata = SledLog::open(
            &data.join("metadata"),
            disk.clone(),
            SledLogConfig { fatal: fatal.clone(), ..SledLogConfig::default() },
        )?;
        let allowance = LogAllowance::on_disk(disk.space(data).map_or(u64::MAX, |(_, size)| size));
        let shards = SegmentLog::open(
            &data.join("shards"),
            disk.clone(),
            SegmentLogConfig { fatal, segment_bytes: allowance.segment_bytes(), ..SegmentLogConfig::default() },
        )?;
        let config = StoreConfig { memory: retained_bytes, ..StoreConfig::new(clock, rng) };
        let retained = Store::open(&data.join("retained"), disk.clone(), config.clone())?;
        Ok(Self {
            metadata: Arc::new(metadata),
            shards,
            allowance,
            retained,
            home_retained: Mutex::default(),
            homes: (data.join("homes"), config),
            disk,
            paced,
            is_saturated: Arc::default(),
            snapshots: data.join("snapshots"),
            queues: data.join("queues"),
        })
    }

    /// Opens the retained messages of a home, and closes those of an earlier one.
    ///
    /// # Errors
    /// The disk fails.
    pub fn open_home(&self, home: CellId) -> Result<Store, LogOpenError> {
        let (folder, config) = &self.homes;
        let store = Store::open(&folder.join(home.to_string()), self.disk.clone(), config.clone())?;
        let earlier = self.home_retained.lock().replace(store.clone());
        earlier.iter().for_each(Store::close);
        Ok(store)
    }

    /// The stores of the queued messages of the node `own`. None is open yet. Beyond `memory` bytes, they write files.
    pub fn messages(
        &self,
        own: NodeId,
        metadata: &Metadata,
        peers: SharedPeers,
        clock: &SharedClock,
        memory: usize,
    ) -> MessageStores {
        let metadata = metadata.clone();
        let other_replicas = move |group| {
            let mut replicas = metadata.view().replicas(group).to_vec();
            replicas.remove(replicas.iter().position(|node| *node == own)?);
            Some(replicas)
        };
        MessageStores::new(StoresConfig {
            disk: self.paced.background(),
            dir: self.queues.clone(),
            memory,
            peers,
            clock: clock.clone(),
            upkeep: Upkeep::default(),
            is_saturated: self.is_saturated.clone(),
            retention_of,
            other_replicas: Box::new(other_replicas),
        })
    }

    /// Writes everything that waits to disk, and closes the files.
    pub fn close(&self) {
        self.metadata.close();
        self.shards.close();
        self.retained.close();
        self.home_retained.lock().iter().for_each(Store::close);
    }
}
