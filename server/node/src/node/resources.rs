//! Measures what this node uses of its machine. Only the CPU time is measured while nobody asks.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rookery_base::blocking::spawn_blocking;
use rookery_base::disk::SharedDisk;
use rookery_base::headroom::resident_bytes;
use rookery_base::ids::CellId;
use rookery_config::Config;
use rookery_query::diagnostics::{ReadResources, Resources};
use rookery_shard::worker_api::{ClientsAsked, TrafficAsked};

use super::admin::Admin;
use super::clients;

pub(super) struct Gauges {
    cpu_percent: AtomicU32,
    memory_limit_bytes: Option<u64>,
    disk: SharedDisk,
    data_dir: PathBuf,
}

impl Gauges {
    pub fn new(config: &Config, disk: SharedDisk) -> Self {
        let memory_limit_bytes = config.limits.memory.map(|bytes| bytes as u64);
        Self { cpu_percent: AtomicU32::new(0), memory_limit_bytes, disk, data_dir: config.node.data_dir.clone() }
    }

    pub fn set_cpu(&self, used: Duration, elapsed: Duration) {
        self.cpu_percent.store((100.0 * used.div_duration_f64(elapsed)).round() as u32, Ordering::Relaxed);
    }
}

pub(super) async fn read(admin: Arc<Admin>, _: CellId, _: ReadResources) -> Option<Resources> {
    let found = clients::here(&admin.cells, ClientsAsked::Traffic(TrafficAsked::Counters(None))).await;
    let measure = move || Resources {
        cpu_percent: admin.gauges.cpu_percent.load(Ordering::Relaxed),
        cores: std::thread::available_parallelism().ok().and_then(|cores| cores.get().try_into().ok()),
        memory_bytes: resident_bytes(),
        memory_limit_bytes: admin.gauges.memory_limit_bytes,
        disk: admin.gauges.disk.space(&admin.gauges.data_dir).ok(),
        connections: found.map(|it| it.traffic.counters.values().map(|counters| counters.connections).sum()),
    };
    spawn_blocking(measure).await.ok()
}
