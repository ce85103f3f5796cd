//! Driver of leases. Every node renews its own, and the metadata leader ends those that have expired. The nodes of a
//! home run a second one, in which the home's lease group takes the place of the metadata group.

mod leading;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tracing::{error, info, warn};

use super::{Ask, Holder, LeaseTable, Renewal, Verdict};
use crate::clock::{Moment, SharedClock};
use crate::consensus::SharedConsensus;
use crate::control::{SharedControl, SharedMeta};
use crate::ids::{GroupId, Incarnation, NodeId, WorkerId};
use crate::limits::{DISK_HANGS, LEASE, LEASE_ANSWER, LEASE_ASKS, LEASE_RENEW_EVERY, PROPOSE_TIMEOUT};
use crate::names::named;

/// Pause after a request that failed. Short enough for several attempts between two renewals.
const RETRY: Duration = Duration::from_millis(200);
/// How long a node waits until it has applied its own registration. Then it registers again, because the lease has run
/// out.
const APPLY_WITHIN: Duration = LEASE.saturating_mul(2);
const _: () = assert!(RETRY.as_millis() * 4 < LEASE_RENEW_EVERY.as_millis());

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

    /// This node may serve strictly before this moment of its own clock. One atomic read.
    pub fn serving_until(&self) -> Moment {
        Moment(Duration::from_nanos(self.0.until.load(Ordering::Acquire)))
    }

    /// As [`Lease::serving_until`], for what runs under `incarnation`. The lease of the next incarnation is not theirs,
    /// and their claims are void by then (R3).
    pub fn serving_until_as(&self, incarnation: Option<Incarnation>) -> Moment {
        // The order matters: a lease is granted after its incarnation is known.
        let until = self.serving_until();
        if self.incarnation() == incarnation { until } else { Moment::default() }
    }

    /// Whether this node may serve now.
    pub fn may_serve(&self) -> bool {
        self.0.clock.now() < self.serving_until()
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
            warn!(%incarnation, %why, "this node's lease could not be ended; it runs out by itself");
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

    async fn hold(self) {
        loop {
            // The sender is part of `self`.
            let _ = self.status().wait_for(|status| status.has_begun).await;
            let incarnation = self.register().await;
            info!(%incarnation, group = %self.0.group, "registered");
            self.0.status.send_modify(|status| status.incarnation = Some(incarnation));
            self.keep(incarnation).await;
            self.0.until.store(0, Ordering::Release);
            // All nodes would wait for the disk of the next incarnation.
            while self.check_disk() {
                tokio::time::sleep(RETRY).await;
            }
            let superseded = self.superseded(incarnation).await;
            self.0.status.send_replace(LeaseStatus { superseded, ..LeaseStatus::default() });
            if let Some(other) = superseded {
                error!(%incarnation, %other, "another process runs as this node; this one serves no more");
                return;
            }
            warn!(%incarnation, group = %self.0.group, "the cluster ended this node's lease");
        }
    }

    /// The later incarnation of another process, if that is what ended `incarnation`. (This process registers none
    /// before the last one has ended.)
    async fn superseded(&self, incarnation: Incarnation) -> Option<Incarnation> {
        // The metadata leader may know of the end before this node does.
        let _known_or_not = tokio::time::timeout(PROPOSE_TIMEOUT, self.ended(incarnation)).await;
        self.0.meta.newest(incarnation.node).filter(|newest| *newest > incarnation)
    }

    async fn ended(&self, incarnation: Incarnation) {
        loop {
            let applied = self.0.meta.applied();
            if self.0.meta.has_ended(incarnation) {
                return;
            }
            self.0.meta.changed(applied).await;
        }
    }

    /// Registers an incarnation, and waits until this node has applied that. Then the node knows every revocation that
    /// was acknowledged while it was away (P2).
    async fn register(&self) -> Incarnation {
        loop {
            match self.0.meta.register().await {
                Ok(incarnation) => match tokio::time::timeout(APPLY_WITHIN, self.seen(incarnation)).await {
                    Ok(()) => return incarnation,
                    Err(_) => info!(%incarnation, "registered, but the metadata does not arrive; registering again"),
                },
                Err(why) => {
                    info!("not registered with the cluster yet: {why}");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }

    async fn seen(&self, incarnation: Incarnation) {
        loop {
            let applied = self.0.meta.applied();
            if self.0.meta.live().contains(&incarnation) || self.0.meta.has_ended(incarnation) {
                return;
            }
            self.0.meta.changed(applied).await;
        }
    }

    /// Renews the lease of `incarnation` until group 0 has ended it.
    async fn keep(&self, incarnation: Incarnation) {
        let mut holder = Holder::new(incarnation);
        let mut asks = FuturesUnordered::new();
        let mut leader = self.0.consensus.status(self.0.group).leader;
        loop {
            holder.measured(leader.map_or(Duration::ZERO, |leader| self.0.control.round_trip(leader)));
            let now = self.0.clock.now();
            let wait = if holder.next_ask() <= now { Duration::ZERO } else { holder.next_ask().lazily().since(now) };
            tokio::select! {
                next = self.next_leader(leader) => {
                    leader = Some(next);
                    // The earlier leader may never answer, and only so many requests may be open.
                    asks.clear();
                    holder.new_leader(self.0.clock.now());
                }
                Some((sent, verdict)) = asks.next() => if self.answered(&mut holder, sent, verdict) {
                    return;
                },
                () = tokio::time::sleep(wait), if asks.len() < LEASE_ASKS => {
                    if self.0.meta.has_ended(incarnation) {
                        return;
                    }
                    if let Some(sent) = self.may_ask(&mut holder) {
                        asks.push(async move { (sent, self.ask(incarnation).await) });
                    }
                }
            }
        }
    }

    /// Waits until another node than `known` leads group 0.
    async fn next_leader(&self, known: Option<NodeId>) -> NodeId {
        let mut status = self.0.consensus.status(self.0.group);
        loop {
            match status.leader {
                Some(leader) if Some(leader) != known => return leader,
                _ => status = self.0.consensus.changed(self.0.group, status).await,
            }
        }
    }

    /// The moment from which the lease will count. `None` if a worker is stuck: then no request may be sent.
    fn may_ask(&self, holder: &mut Holder) -> Option<Moment> {
        let turns: Vec<u64> = self.0.workers.lock().iter().map(|w| w.load(Ordering::Relaxed)).collect();
        let sent = self.0.clock.now();
        match holder.ask(sent, &turns) {
            Ask::Send => Some(sent),
            Ask::Stuck(workers) => {
                self.0.stats.stuck_workers.fetch_add(1, Ordering::Relaxed);
                error!(?workers, "threads that serve clients hang, so this node's lease is not renewed");
                None
            }
        }
    }

    /// Takes an answer. Returns whether the incarnation has ended.
    fn answered(&self, holder: &mut Holder, sent: Moment, verdict: Verdict) -> bool {
        match verdict {
            Verdict::Granted => {
                holder.granted(sent);
                self.granted(holder.serving_until());
            }
            Verdict::Ended => return true,
            Verdict::Refused | Verdict::NotLeader => {
                self.0.stats.not_granted.fetch_add(1, Ordering::Relaxed);
                holder.failed(sent, self.0.clock.now() + RETRY);
            }
        }
        false
    }

    /// Whether the disk hangs. Logs when that changes.
    fn check_disk(&self) -> bool {
        let hangs = self.disk_hangs();
        match (hangs, self.0.disk_logged.swap(hangs.is_some(), Ordering::Relaxed)) {
            (Some(waited), false) => {
                error!(
                    ?waited,
                    "the disk hangs; if most nodes can write, the others go on without this one until its disk works"
                );
            }
            (None, true) => info!("the disk works again"),
            _ => {}
        }
        hangs.is_some()
    }

    async fn ask(&self, incarnation: Incarnation) -> Verdict {
        let disk_hangs = self.check_disk();
        let Some(leader) = self.0.consensus.status(self.0.group).leader else { return Verdict::NotLeader };
        let renewal = Renewal { incarnation, disk_hangs, follows: None };
        if leader == self.0.node {
            let answer = tokio::time::timeout(LEASE_ANSWER, self.renew_for(renewal)).await;
            return answer.unwrap_or(Verdict::NotLeader);
        }
        let follows = self.0.consensus.follows(self.0.group, leader).await;
        match self.0.control.renew(leader, Renewal { follows, ..renewal }).await {
            Ok(verdict) => verdict,
            Err(why) => {
                info!(node = %leader, "node {} did not renew this node's lease: {why}", named(leader));
                Verdict::NotLeader
            }
        }
    }

    fn granted(&self, until: Moment) {
        let nanos = u64::try_from(until.0.as_nanos()).unwrap_or(u64::MAX);
        self.0.until.store(nanos, Ordering::Release);
        self.0.held_until.store(nanos, Ordering::Release);
        let held = self.0.clock.now() < until;
        self.0.status.send_if_modified(|s| std::mem::replace(&mut s.held, held) != held);
    }

    /// Updates the status when the lease lapses. A task of its own, because the others may be waiting for an answer.
    async fn watch_lapse(self) {
        let mut status = self.0.status.subscribe();
        loop {
            if status.borrow_and_update().held {
                let left = self.serving_until().since(self.0.clock.now());
                if left.is_zero() {
                    self.lapsed();
                } else {
                    tokio::time::sleep(left).await;
                }
            } else if status.changed().await.is_err() {
                return;
            }
        }
    }

    fn lapsed(&self) {
        let lapsed = self.0.status.send_if_modified(|s| !self.may_serve() && std::mem::take(&mut s.held));
        if lapsed {
            self.0.stats.lapsed.fetch_add(1, Ordering::Relaxed);
            warn!(group = %self.0.group, "the lease expired; the clients that depend on it are not served until it is renewed");
        }
    }
}
