//! What one process of a node gets from its simulated machine.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::Mutex;
use rookery_base::clock::SharedClock;
use rookery_base::disk::{LogAllowance, PacedDisk, SharedDisk};
use rookery_base::ids::{CellId, GroupId, IncarnationNumber};
use rookery_base::rng::SystemRng;
use rookery_base::threads::Threads;
use rookery_broker::{Mailbox, Services, Worker, WorkerConfig};
use rookery_check::history::Node;
use rookery_cluster::control::SharedControl;
use rookery_cluster::join::crashes::Registered;
use rookery_config::Config;
use rookery_net::SharedNet;
use rookery_node::node::{Administration, Host, Stores};
use rookery_raft::GroupConfig;
use rookery_storage::log::{FatalHook, LogOpenError, SegmentLog, SegmentLogConfig, SledLog, SledLogConfig};
use rookery_storage::retained::store::{Store, StoreConfig};

use super::calls::LostCalls;
use super::database::Journal;
use crate::replicas::Replicas;

/// Sizes that are far smaller than a real node's, so that a short run has snapshots and fills segments.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    pub snapshot_bytes: u64,
    pub kept_bytes: u64,
    pub segment_bytes: u64,
}

pub struct SimulatedHost {
    pub node: Node,
    pub clock: SharedClock,
    pub net: SharedNet,
    pub disk: SharedDisk,
    pub sizes: Sizes,
    pub replicas: Replicas,
    pub lost_calls: LostCalls,
    pub parts: Arc<Mutex<Parts>>,
}

/// The parts of the node that the simulator reaches into.
#[derive(Default)]
pub struct Parts {
    pub stores: Option<Arc<Stores>>,
    pub administration: Option<Administration>,
    pub workers: Vec<RunningWorker>,
    pub registered: Registered,
    /// Why the node has ended its process after a failure of its disk.
    pub fatal: Option<String>,
}

#[derive(Clone)]
pub struct RunningWorker {
    pub mailbox: Arc<Mailbox>,
    pub services: Arc<dyn Services>,
    brake: Arc<Mutex<Brake>>,
}

#[derive(Default)]
struct Brake {
    is_on: bool,
    waker: Option<Waker>,
}

impl RunningWorker {
    /// Makes the worker stand still while the rest of its node runs, or lets it go on.
    pub fn stall(&self, is_on: bool) {
        let waker = std::mem::replace(&mut *self.brake.lock(), Brake { is_on, waker: None }).waker;
        waker.into_iter().for_each(Waker::wake);
    }
}

impl Host for SimulatedHost {
    fn clock(&self) -> SharedClock {
        self.clock.clone()
    }

    fn net(&self) -> SharedNet {
        self.net.clone()
    }

    fn threads(&self, _: &'static str, _: usize) -> io::Result<Threads> {
        Ok(Threads::of_caller())
    }

    fn threads_on_demand(&self, _: &'static str, _: usize) -> Threads {
        Threads::of_caller()
    }

    fn worker(&self, config: WorkerConfig) -> io::Result<Worker> {
        let (services, brake) = (config.services.clone(), Arc::<Mutex<Brake>>::default());
        let (worker, work) = Worker::without_thread(config);
        let running = RunningWorker { mailbox: worker.mailbox().clone(), services, brake: brake.clone() };
        self.parts.lock().workers.push(running);
        let (parts, mailbox) = (self.parts.clone(), worker.mailbox().clone());
        super::spawn(async move {
            let mut work = pin!(work);
            poll_fn(|cx| {
                let mut brake = brake.lock();
                if brake.is_on {
                    brake.waker = Some(cx.waker().clone());
                    return Poll::Pending;
                }
                drop(brake);
                work.as_mut().poll(cx)
            })
            .await;
            parts.lock().workers.retain(|it| !Arc::ptr_eq(&it.mailbox, &mailbox));
        });
        Ok(worker)
    }

    fn stores(&self, config: &Config) -> Result<Arc<Stores>, LogOpenError> {
        let (data, disk, parts) = (&config.node.data_dir, self.disk.clone(), self.parts.clone());
        // A real process has ended by now. The simulator ends this one only after the current step.
        if let Some(why) = &parts.lock().fatal {
            return Err(LogOpenError::Io { path: data.clone(), source: io::Error::other(why.clone()) });
        }
        let fatal = FatalHook::new(move |why| parts.lock().fatal = Some(why.to_owned()));
        let (folder, path) = (data.join("metadata"), data.join("metadata/sled/db"));
        let journal = Journal::open(&*disk, &path).map_err(|source| LogOpenError::Io { path, source })?;
        let settings = SledLogConfig { fatal: fatal.clone(), ..SledLogConfig::default() };
        let metadata = Arc::new(SledLog::open_by_hand(&folder, &*disk, &settings, Arc::new(journal))?);
        let segment_bytes = self.sizes.segment_bytes;
        let settings = SegmentLogConfig {
            by_hand: true,
            fatal,
            segment_bytes,
            cache_bytes_per_group: 512,
            ..SegmentLogConfig::default()
        };
        let shards = SegmentLog::open(&data.join("shards"), disk.clone(), settings)?;
        let settings = StoreConfig {
            by_hand: true,
            compact_least: segment_bytes,
            // Only a few messages fit, so most pages come from the disk.
            cache: 1024,
            ..StoreConfig::new(self.clock(), Arc::new(SystemRng))
        };
        let retained = Store::open(&data.join("retained"), disk.clone(), settings.clone())?;
        self.replicas.check_log(self.node, GroupId::METADATA, &*metadata);
        for group in (1..=config.cluster.shards).map(GroupId) {
            self.replicas.check_log(self.node, group, &*shards.group(group));
        }
        let stores = Arc::new(Stores {
            is_saturated: Arc::default(),
            metadata,
            shards,
            allowance: LogAllowance::on_disk(u64::MAX),
            retained,
            home_retained: Mutex::default(),
            homes: (data.join("homes"), settings),
            paced: PacedDisk::new(disk.clone(), self.clock()),
            disk,
            snapshots: data.join("snapshots"),
            queues: data.join("queues"),
        });
        let earlier = self.parts.lock().stores.replace(stores.clone());
        drop(earlier);
        Ok(stores)
    }

    fn registered(&self, cell: CellId, number: IncarnationNumber) {
        self.parts.lock().registered.insert(cell, number);
    }

    fn replica(&self, config: GroupConfig) -> GroupConfig {
        let Sizes { snapshot_bytes, kept_bytes, .. } = self.sizes;
        self.replicas.watch(self.node, GroupConfig { snapshot_bytes, kept_bytes, ..config })
    }

    fn control(&self, control: SharedControl) -> SharedControl {
        self.lost_calls.around(control)
    }

    fn administers(&self, node: Administration) -> bool {
        let earlier = self.parts.lock().administration.replace(node);
        drop(earlier);
        true
    }
}
