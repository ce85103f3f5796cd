//! Measures this node's load and finds its bottleneck. The status and the metrics show both, and file merges wait
//! while the node is saturated.

mod flood;
mod saturation;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rookery_admin::api::Service;
use rookery_base::disk::PacedDisk;
use rookery_base::ids::BrokerId;
use rookery_base::thread_times::{self, ThreadTimes};
use rookery_broker::budgets::Fill;
use rookery_broker::core::{Backlog, Work};
use rookery_broker::{WORKER_THREADS, WorkerStats};
use rookery_cluster::feeds::DiskFill;
use rookery_cluster::join::load::{DiskShortage, Load, Overload, Shortage};
use tokio::time::sleep;

use self::flood::Floods;
use self::saturation::Saturation;
use super::Host;
use super::admin::Admin;
use super::cells::Cells;

/// The time over which the use of CPU and disk is measured.
const MEASURE_EVERY: Duration = Duration::from_secs(2);

/// Runs for ever. `shard_threads`: their name and number.
pub async fn watch(
    admin: Arc<Admin>,
    api: Service,
    admission_delay: Duration,
    host: Arc<dyn Host>,
    shard_threads: (&str, u32),
    disk: PacedDisk,
    is_saturated: Arc<AtomicBool>,
) {
    let clock = host.clock();
    let (mut cpu_time, mut threads) = (Duration::ZERO, ThreadTimes::new());
    let (mut floods, mut saturation) = (Floods::default(), Saturation::default());
    loop {
        let (began, disk_before) = (clock.now(), disk.busy_time());
        sleep(began.about(MEASURE_EVERY).lazily().since(began)).await;
        let cpu_before = cpu_time;
        let threads_before = std::mem::replace(&mut threads, host.thread_times(&mut cpu_time));
        let elapsed = clock.now().since(began);
        admin.gauges.set_cpu(cpu_time.saturating_sub(cpu_before), elapsed);
        let percent = |busy: Duration| (100.0 * busy.div_duration_f64(elapsed).min(1.0)) as u32;
        let worker_percent = percent(thread_times::busiest_named(&threads_before, &threads, WORKER_THREADS));
        let flooding = floods.measure(worker_percent, elapsed, || admin.cells.cluster().usage.traffic());
        let requests = api.take_request_backlog(admission_delay).map(overload_of_requests);
        let load = Load {
            cpu_percent: percent(thread_times::busiest(&threads_before, &threads, shard_threads)),
            disk_percent: percent(disk.busy_time().saturating_sub(disk_before)),
            overload: overload(backlog(&admin.cells))
                .or_else(|| overload_of_logins(&admin.cells))
                .or(requests)
                .or_else(|| flooding.map(overload_of_messages)),
            shortages: shortages(&admin),
            disk_shortage: disk_shortage(&admin.cells),
            full_ingests: full_ingests(&admin),
            anonymous_without_disk: anonymous_without_disk(&admin.cells),
        };
        is_saturated.store(saturation.measure(clock.now(), &load), Ordering::Relaxed);
        admin.links.set_load(load);
    }
}

/// The clients that wait for admission at all workers.
pub fn backlog(cells: &Cells) -> Backlog {
    let of_cells = cells.all().filter_map(|cell| {
        Some(Backlog::from_iter(cell.stats.lock().as_ref()?.workers.iter().map(WorkerStats::backlog)))
    });
    of_cells.collect()
}

fn overload(backlog: Backlog) -> Option<Overload> {
    let waiting = Work::ALL.into_iter().map(|work| backlog.waiters(work) as u64).sum();
    backlog.overload.map(|it| Overload { broker: it.broker, work: it.work.label().to_owned(), waiting })
}

fn overload_of_logins(cells: &Cells) -> Option<Overload> {
    let backlog = cells.cluster().admission.login_backlog()?;
    Some(Overload { broker: backlog.broker, work: "logins".to_owned(), waiting: backlog.waiting as u64 })
}

fn overload_of_requests((broker, waiting): (BrokerId, usize)) -> Overload {
    Overload { broker, work: "HTTP requests".to_owned(), waiting: waiting as u64 }
}

fn overload_of_messages(broker: BrokerId) -> Overload {
    Overload { broker, work: "messages".to_owned(), waiting: 0 }
}

fn shortages(admin: &Admin) -> Vec<Shortage> {
    let cells = &admin.cells;
    let buffers = cells.all().filter_map(|cell| Some(cell.stats.lock().as_ref()?.accountant.fill()));
    let shortage = |fill: Fill| Shortage { part: fill.part.to_owned(), broker: fill.largest.map(|(broker, _)| broker) };
    let exhausted = buffers.chain(cells.cluster().budgets.fills()).filter(|fill| fill.is_exhausted).map(shortage);
    let retaining = cells.all().find_map(|cell| cell.store.short_of_memory());
    let others = [("retained", retaining), ("transfer", admin.features.ingest.take_short_of_memory())].into_iter();
    let others = others.filter(|(_, broker)| broker.is_some());
    exhausted.chain(others.map(|(part, broker)| Shortage { part: part.to_owned(), broker })).collect()
}

fn disk_shortage(cells: &Cells) -> Option<DiskShortage> {
    let feeds = Vec::from_iter(cells.running().filter_map(|cell| cell.feeds.get().cloned()));
    let fill = feeds.iter().map(|feeds| feeds.disk_fill()).max().filter(|fill| *fill != DiskFill::Room)?;
    Some(DiskShortage::new(fill == DiskFill::Full, feeds.iter().flat_map(|feeds| feeds.stored_bytes())))
}

fn anonymous_without_disk(cells: &Cells) -> Vec<BrokerId> {
    let queueing = cells.running().filter_map(|cell| Some(cell.feeds.get()?.anonymous_without_disk()));
    let retaining = cells.running().map(|cell| Vec::from_iter(cell.store.anonymous_limits().into_keys()));
    Vec::from_iter(BTreeSet::from_iter(queueing.chain(retaining).flatten()))
}

fn full_ingests(admin: &Admin) -> Vec<BrokerId> {
    let full = admin.features.ingest.progress_by_broker().into_iter().filter(|(_, progress)| progress.full);
    Vec::from_iter(BTreeSet::from_iter(full.map(|(broker, _)| broker)))
}
