//! Driver of leases. Every node renews its own, and the metadata leader ends those that have expired. The nodes of a
//! home run a second one, in which the home's lease group takes the place of the metadata group.

mod holding;
mod leading;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::consensus::SharedConsensus;
use rookery_base::ids::{GroupId, Incarnation, NodeId, WorkerId};
use rookery_base::limits::DISK_HANGS;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tracing::warn;

use super::LeaseTable;
use crate::control::{SharedControl, SharedMeta};

/// The state of this node's lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseStatus {
    /// The registered incarnation. When it changes, all claims of the last one are void, and all connections must be
    /// closed.
    pub incarnation: Option<Incarnation>,
    /// Whether the lease is held. When it lapses, connections of strict brokers must be closed. If it is renewed before
    /// group 0 ends it, the incarnation continues.
    pub held: bool,
    /// A later incarnation that another process registered for this node. This process renews no lease any more.
    pub superseded: Option<Incarnation>,
    /// Set by [`Lease::begin`], until that incarnation has ended.
    pub has_begun: bool,
    /// Whether the leader's last verdict was that this node's links go off and on.
    pub is_quarantined: bool,
}

/// Counts since the start.
#[derive(Debug, Default)]
pub struct LeaseStats {
    /// How often the lease lapsed.
    pub lapsed: AtomicU64,
    /// Requests that were not sent because a worker was stuck (R4).
    pub stuck_workers: AtomicU64,
    /// Requests that failed or were not granted.
    pub not_granted: AtomicU64,
    /// Incarnations that this node has ended as the metadata leader.
    pub expiries: AtomicU64,
    /// Reports to this node, as the metadata leader, of incarnations that do not carry out a revocation (R4).
    pub reported_stuck: AtomicU64,
}

/// This node's lease, and the table of all leases if it is the metadata leader. Cheap to clone.
#[derive(Clone)]
pub struct Lease(Arc<Inner>);

/// How long the oldest write has taken that other nodes wait for. `None` if they wait for none.
pub type DiskWait = Box<dyn Fn() -> Option<Duration> + Send + Sync>;

struct Inner {
    node: NodeId,
    /// The group that keeps the leases.
    group: GroupId,
    clock: SharedClock,
    consensus: SharedConsensus,
    meta: SharedMeta,
    control: SharedControl,
    /// The [`Moment`] before which this node may serve, nanoseconds. 0 if it may not.
    until: AtomicU64,
    /// The last value of `until` that was not 0.
    held_until: AtomicU64,
    status: watch::Sender<LeaseStatus>,
    workers: Mutex<Vec<Arc<AtomicU64>>>,
    disk: OnceLock<DiskWait>,
    /// Whether the log says that the disk hangs.
    disk_logged: AtomicBool,
    table: Mutex<LeaseTable>,
    /// The last term in which this node has tried to take over the leases, whether it succeeded or not.
    took_over: watch::Sender<u64>,
    stats: LeaseStats,
    tasks: Mutex<JoinSet<()>>,
    /// The task that renews this node's lease.
    holder: Mutex<Option<AbortHandle>>,
}

impl Lease {
    /// Starts tasks on the current tokio runtime. They renew the lease of `node` after [`Lease::begin`], and end
    /// expired leases while this node leads group 0.
    pub fn start(
        node: NodeId,
        clock: SharedClock,
        consensus: SharedConsensus,
        meta: SharedMeta,
        control: SharedControl,
    ) -> Self {
        let inner = Inner {
            node,
            group: meta.cell().lease_group(),
            held_until: AtomicU64::new(0),
            clock,
            consensus,
            meta,
            control,
            until: AtomicU64::new(0),
            status: watch::Sender::new(LeaseStatus::default()),
            workers: Mutex::default(),
            disk: OnceLock::new(),
            disk_logged: AtomicBool::new(false),
            table: Mutex::default(),
            took_over: watch::Sender::new(0),
            stats: LeaseStats::default(),
            tasks: Mutex::default(),
            holder: Mutex::default(),
        };
        let lease = Self(Arc::new(inner));
        let mut tasks = lease.0.tasks.lock();
        *lease.0.holder.lock() = Some(tasks.spawn(lease.clone().hold()));
        tasks.spawn(lease.clone().watch_lapse());
        tasks.spawn(lease.clone().lead());
        drop(tasks);
        lease
    }

    /// Registers an incarnation. All nodes wait for it from then on, so the workers of the last one must have ended.
    pub fn begin(&self) {
        self.0.workers.lock().clear();
        self.0.status.send_modify(|status| status.has_begun = true);
    }

    /// The end of the latest lease that this process has held, under any incarnation.
    pub fn held_until(&self) -> Option<Moment> {
        let nanos = self.0.held_until.load(Ordering::Acquire);
        (nanos > 0).then(|| Moment(Duration::from_nanos(nanos)))
    }

    /// The end of the last grant, on this node's own clock. One atomic read.
    pub fn serving_until(&self) -> Moment {
        Moment(Duration::from_nanos(self.0.until.load(Ordering::Acquire)))
    }

    /// Whether this node may serve at `now`. Mostly one atomic read.
    pub fn is_held(&self, now: Moment) -> bool {
        now < self.serving_until() || self.is_uncontested()
    }

    /// As [`Lease::is_held`], for what runs under `incarnation`. The lease of the next incarnation is not theirs, and
    /// their claims are void by then (R3).
    pub fn is_held_as(&self, incarnation: Option<Incarnation>, now: Moment) -> bool {
        // The order matters: a lease is granted after its incarnation is known.
        self.is_held(now) && self.incarnation() == incarnation
    }

    /// Whether this node may serve now.
    pub fn may_serve(&self) -> bool {
        self.is_held(self.0.clock.now())
    }

    /// Whether the lease was granted, and no other node exists that could end it (R2). Then it outlasts a pause of any
    /// length. A node is added only after this one has applied that, so the answer must not be cached.
    #[cold]
    fn is_uncontested(&self) -> bool {
        let Inner { until, meta, consensus, group, node, .. } = &*self.0;
        let is_only_voter = || {
            let status = consensus.status(*group);
            status.leads && status.voters == [*node]
        };
        until.load(Ordering::Acquire) > 0
            && meta.has_one_node()
            && is_only_voter()
            && self.incarnation().is_some_and(|incarnation| !meta.has_ended(incarnation))
    }

    /// The registered incarnation.
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.0.status.borrow().incarnation
    }

    /// The state of the lease, and its changes.
    pub fn status(&self) -> watch::Receiver<LeaseStatus> {
        self.0.status.subscribe()
    }

    /// A counter for `worker`. If the worker does not raise it at least once in `limits::LEASE_RENEW_EVERY`, the lease
    /// is not renewed (R4).
    pub fn worker_progress(&self, worker: WorkerId) -> Arc<AtomicU64> {
        let mut workers = self.0.workers.lock();
        let at = usize::from(worker.0);
        if workers.len() <= at {
            workers.resize_with(at + 1, Arc::default);
        }
        workers[at].clone()
    }

    /// From now on, requests for renewal say whether this node's disk hangs. Then other nodes need not wait for it.
    pub fn watch_disk(&self, wait: DiskWait) {
        // Called once, because a cell has one store of retained messages.
        let _ = self.0.disk.set(wait);
    }

    /// How long the disk has hung, if it hangs.
    pub fn disk_hangs(&self) -> Option<Duration> {
        self.0.disk.get().and_then(|wait| wait()).filter(|waited| *waited >= DISK_HANGS)
    }

    /// Counts since the start.
    pub fn stats(&self) -> &LeaseStats {
        &self.0.stats
    }

    /// Stops renewing the lease, and ends this incarnation in group 0, so that no node has to wait until the lease
    /// expires. Call this after all connections were closed.
    pub async fn end(&self) {
        if let Some(incarnation) = self.stop_holding()
            && let Err(why) = self.0.meta.expire(incarnation, None).await
        {
            warn!(%incarnation, %why, "this node's lease could not be released; it will expire");
        }
    }

    /// Stops renewing the lease, and waits for [`Lease::begin`]. Call this after all connections were closed.
    pub fn abandon(&self) {
        if !self.0.status.borrow().has_begun {
            return;
        }
        self.stop_holding();
        let holder = self.0.tasks.lock().spawn(self.clone().hold());
        *self.0.holder.lock() = Some(holder);
    }

    fn stop_holding(&self) -> Option<Incarnation> {
        if let Some(holder) = self.0.holder.lock().take() {
            holder.abort();
        }
        self.0.until.store(0, Ordering::Release);
        self.0.status.send_replace(LeaseStatus::default()).incarnation
    }

    /// Stops all tasks, as a crash would.
    pub fn stop(&self) {
        self.0.tasks.lock().abort_all();
    }
}
