//! What a node runs on: this machine, or one of [the simulator](../../../../docs/internals/simulator.md).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rookery_admin::api::Service;
use rookery_base::blocking::spawn_blocking;
use rookery_base::clock::{SharedClock, SystemClock};
use rookery_base::ids::{CellId, IncarnationNumber};
use rookery_base::rng::SystemRng;
use rookery_base::thread_times::{self, ThreadTimes};
use rookery_base::threads::Threads;
use rookery_broker::{Mailbox, Worker, WorkerConfig};
use rookery_cluster::control::SharedControl;
use rookery_config::Config;
use rookery_metadata::Metadata;
use rookery_net::SharedNet;
use rookery_raft::{GroupConfig, Groups};
use rookery_storage::log::LogOpenError;
use rookery_telemetry::Health;

use crate::lifecycle::watchdog::RunningFile;
use crate::replicas::stores::Stores;

/// Gives a node its clock, network, threads and disk. Only a node that starts, registers or starts a replica calls it.
pub trait Host: Send + Sync + 'static {
    /// The clocks.
    fn clock(&self) -> SharedClock;

    /// The network between nodes.
    fn net(&self) -> SharedNet;

    /// Starts `count` threads for tasks.
    ///
    /// # Errors
    /// The system's error.
    fn threads(&self, name: &'static str, count: usize) -> io::Result<Threads>;

    /// As [`Host::threads`], for threads that start when they are first used.
    fn threads_on_demand(&self, name: &'static str, count: usize) -> Threads {
        Threads::on_demand(name, count)
    }

    /// Starts a worker.
    ///
    /// # Errors
    /// The system's error.
    fn worker(&self, config: WorkerConfig) -> io::Result<Worker>;

    /// Opens the stores in the data folder.
    ///
    /// # Errors
    /// A log is damaged, or the disk fails.
    fn stores(&self, config: &Config) -> Result<Arc<Stores>, LogOpenError>;

    /// For each thread of the process, how long it has run or waited for a CPU. Empty if that is not known, or if the
    /// process has hardly run since `cpu_time`, which the call brings up to date.
    fn thread_times(&self, _cpu_time: &mut Duration) -> ThreadTimes {
        ThreadTimes::new()
    }

    /// The process has registered an incarnation, which a watchdog may end once the process has ended.
    fn registered(&self, cell: CellId, number: IncarnationNumber);

    /// Sees each replica before it starts, and may change its settings.
    fn replica(&self, config: GroupConfig) -> GroupConfig {
        config
    }

    /// Sees the client for calls about leases and claims, and may wrap it.
    fn control(&self, control: SharedControl) -> SharedControl {
        control
    }

    /// Offers the host to call the node directly. If it returns `true`, the node opens no ports for administration and
    /// monitoring.
    fn administers(&self, _node: Administration) -> bool {
        false
    }
}

/// What the ports for administration and monitoring serve.
#[derive(Clone)]
pub struct Administration {
    /// The administration API.
    pub service: Service,
    /// Readiness and metrics.
    pub health: Arc<dyn Health>,
    /// The workers that get new connections; none while the ports for clients are closed.
    pub accepting: Arc<dyn Fn() -> Vec<Arc<Mailbox>> + Send + Sync>,
    /// The Raft groups.
    pub groups: Groups,
    /// The metadata.
    pub metadata: Metadata,
}

/// The machine that this process runs on.
pub(super) struct ThisMachine {
    /// The network between nodes.
    pub net: SharedNet,
    pub running: Option<&'static RunningFile>,
}

impl Host for ThisMachine {
    fn clock(&self) -> SharedClock {
        Arc::new(SystemClock)
    }

    fn net(&self) -> SharedNet {
        self.net.clone()
    }

    fn threads(&self, name: &'static str, count: usize) -> io::Result<Threads> {
        Threads::start(name, count)
    }

    fn thread_times(&self, cpu_time: &mut Duration) -> ThreadTimes {
        thread_times::read_if_busy(cpu_time)
    }

    fn registered(&self, cell: CellId, number: IncarnationNumber) {
        if let Some(running) = self.running {
            spawn_blocking(move || running.note(cell, number));
        }
    }

    fn worker(&self, config: WorkerConfig) -> io::Result<Worker> {
        Worker::start(config)
    }

    fn stores(&self, config: &Config) -> Result<Arc<Stores>, LogOpenError> {
        Stores::open(&config.node.data_dir, config.limits.retained, self.clock(), Arc::new(SystemRng)).map(Arc::new)
    }
}
