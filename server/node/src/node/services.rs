//! Connects the workers with the rest of the node, in both directions.

mod view;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::SharedClock;
use rookery_base::consensus::{BoxFuture, SharedConsensus};
use rookery_base::disk::LogAllowance;
use rookery_base::ids::{BrokerId, CellId, ClientId, Epoch, Incarnation, IngestId, LogIndex, NodeId, Nonce, WorkerId};
use rookery_base::level::Level;
use rookery_base::limits::SUBACK_BARRIER;
use rookery_broker::budgets::Budgets;
use rookery_broker::core::{
    Admitted, AuthRequest, Bulletin, ConnKey, HookMessage, IngestBatch, Passed, Quota, Refusal, Traffic, View,
};
use rookery_broker::transport::Incoming;
use rookery_broker::{Mail, Mailbox, Services, SharedQuota};
use rookery_cluster::claims::{Claims, LocalShards};
use rookery_cluster::control::{
    AppliedPort, ControlService, SharedControl, SharedMeta, StatusPort, SubscribersPort, subscribers_elsewhere,
};
use rookery_cluster::feeds::Feeds;
use rookery_cluster::forward::{Forward, ForwardService};
use rookery_cluster::leases::driver::Lease;
use rookery_edge::admission::Admission;
use rookery_metadata::Metadata;
use rookery_net::SharedPeers;
use rookery_proto::control::{ClientsRequest, ClientsResponse};
use rookery_query::Queries;
use rookery_shard::Progress;
use rookery_shard::worker_api::{
    ClaimRequest, EventsPublished, FeedPort, Leave, Need, Replicas, Report, Run, SendError, SubscriptionChanges,
};
use rookery_storage::retained::Time;
use rookery_storage::retained::store::Store;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tonic::Status;
use tonic::service::Routes;

use super::cells::Cells;
use super::home_cell::Contact;
use super::migrate;
use super::usage::UsageRecorder;
use crate::features::Features;
use crate::homes::Workers as _;
use crate::metrics::ServingStats;
use crate::metrics::sys_topics::NodeFigures;

/// SUBSCRIBEs that may count subscribers on other nodes at one time. Each waits for a dead peer, so the limit also
/// bounds the open calls to that peer (R18).
const COUNTS_AT_ONCE: usize = 64;

/// The rest of the node, as the workers of one incarnation see it. It derefs to the [`Parts`] of their cell.
pub struct NodeServices {
    parts: Parts,
    pub(super) cells: Weak<Cells>,
    /// Set once the workers take clients.
    pub(super) stats: Mutex<Option<ServingStats>>,
    /// Whether this incarnation has done its part of the queue migration.
    pub(super) has_imported: AtomicBool,
    pub sessions: Claims,
    pub control: Handle,
    pub(super) quota: SharedQuota,
    /// Permits to count subscribers on other nodes.
    counts: Semaphore,
    /// The figures below `$SYS`; `None` if they are off.
    pub(super) figures: Option<NodeFigures>,
    mailboxes: Vec<Arc<Mailbox>>,
    pub(super) forwarding: ForwardService,
    forward: OnceLock<Forward>,
    /// Set before the workers start.
    pub(super) feeds: OnceLock<Feeds>,
    /// The incarnation under which the workers serve.
    incarnation: OnceLock<Incarnation>,
    /// The metadata index up to which the workers know of changes.
    told: watch::Sender<LogIndex>,
    /// The same for the pauses of brokers, which they learn a little later.
    pub(super) told_of_pauses: watch::Sender<LogIndex>,
}

/// What the incarnations of one cell have in common.
#[derive(Clone)]
pub struct Parts {
    pub cell: CellId,
    pub lease: Lease,
    pub meta: SharedMeta,
    pub peers: SharedPeers,
    pub calls: SharedControl,
    pub shards: LocalShards,
    pub store: Store,
    // The same for all cells.
    pub node: NodeId,
    pub workers: usize,
    pub sys_interval: Option<Duration>,
    /// See [`NodeFigures::demand`].
    pub sys_demand: Arc<Notify>,
    pub(super) usage: Arc<UsageRecorder>,
    pub admission_delay: Duration,
    pub allowance: LogAllowance,
    pub clock: SharedClock,
    pub consensus: SharedConsensus,
    pub shard_threads: Handle,
    pub metadata: Metadata,
    pub queries: Queries,
    pub contact: Arc<Contact>,
    pub admission: Arc<Admission>,
    pub(crate) features: Arc<Features>,
    pub budgets: Arc<Budgets>,
}

impl Deref for NodeServices {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.parts
    }
}

impl NodeServices {
    /// To be called on the control plane.
    pub fn new(parts: Parts, cells: Weak<Cells>) -> Arc<Self> {
        let Parts { node, workers, clock, consensus, metadata, meta, calls, lease, shards, store, .. } = parts.clone();
        let sessions = {
            let _threads = parts.shard_threads.enter();
            Claims::start(node, clock.clone(), consensus, meta, calls, lease, shards)
        };
        let (since, watched) = (clock.now(), Arc::default());
        let demand = parts.sys_demand.clone();
        let figures = |interval| NodeFigures {
            interval,
            workers,
            node,
            clock,
            since,
            metadata,
            store,
            feeds: None,
            watched,
            demand,
        };
        Arc::new(Self {
            cells,
            stats: Mutex::default(),
            has_imported: AtomicBool::new(false),
            sessions,
            control: Handle::current(),
            quota: SharedQuota::default(),
            counts: Semaphore::new(COUNTS_AT_ONCE),
            figures: parts.sys_interval.map(figures),
            mailboxes: (0..workers).map(|_| Arc::default()).collect(),
            forwarding: ForwardService::default(),
            forward: OnceLock::new(),
            feeds: OnceLock::new(),
            incarnation: OnceLock::new(),
            told: watch::Sender::new(LogIndex(0)),
            told_of_pauses: watch::Sender::new(LogIndex(0)),
            parts,
        })
    }

    /// The gRPC services for the other nodes of the cell.
    pub fn routes(self: Arc<Self>) -> Routes {
        let (mut routes, claims) = (Routes::builder(), Arc::new(self.sessions.clone()));
        self.forwarding.clone().add_to(&mut routes);
        ControlService::new(self.lease.clone(), claims, self.meta.clone(), self.clone(), self.clone(), self)
            .add_to(&mut routes);
        routes.routes()
    }

    /// Whether the workers take connections.
    pub fn is_open(&self) -> bool {
        self.stats.lock().is_some()
    }

    /// Whether they do, and the lease is held.
    pub fn serves(&self) -> bool {
        self.is_open() && self.has_lease(self.clock.now())
    }

    /// Whether the broker belongs to this cell.
    pub fn is_in_cell(&self, broker: BrokerId) -> bool {
        self.metadata.view().cell_of(broker) == self.cell
    }

    /// The incarnation under which the workers serve, once it has begun.
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.incarnation.get().copied()
    }

    /// Starts forwarding under `incarnation`. To be called once, before the workers start.
    pub fn begin(&self, incarnation: Incarnation, forward: Forward) {
        let _ = self.incarnation.set(incarnation);
        let _ = self.forward.set(forward);
    }

    /// See [`Forward::wrong_clocks`].
    pub fn wrong_clocks(&self) -> Vec<(NodeId, i64)> {
        self.forward.get().map(Forward::wrong_clocks).unwrap_or_default()
    }

    pub fn mailboxes(&self) -> &[Arc<Mailbox>] {
        &self.mailboxes
    }

    /// The workers know of all changes up to `index`.
    pub fn told(&self, index: LogIndex) {
        self.told.send_replace(index);
    }

    /// Waits until the workers respect the metadata of `index`. Never returns if they end before.
    pub async fn sync(&self, index: LogIndex) {
        for told in [&self.told, &self.told_of_pauses] {
            // The sender is part of `self`.
            let _ = told.subscribe().wait_for(|told| *told >= index).await;
        }
        // A worker reaches this mail only after all earlier mail.
        for mailbox in &self.mailboxes {
            let (done, seen) = oneshot::channel();
            mailbox.post(Mail::Sync(Box::new(move || _ = done.send(()))));
            if seen.await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}

impl Services for NodeServices {
    fn ask_hook(self: Arc<Self>, answer: Arc<Mailbox>, messages: Vec<HookMessage>) {
        self.features.hooks.ask(answer, messages);
    }

    fn ingest(&self, answer: Arc<Mailbox>, ingest: IngestId, token: u64, batch: IngestBatch) {
        self.features.ingest.append(answer, ingest, token, &batch);
    }

    fn view(&self) -> &dyn View {
        self
    }

    fn quota(&self) -> Box<dyn Quota> {
        Box::new(self.quota.clone())
    }

    fn budgets(&self) -> &Arc<Budgets> {
        &self.budgets
    }

    fn bulletin(&self) -> Option<Box<dyn Bulletin>> {
        Some(Box::new(NodeFigures { feeds: self.feeds.get().cloned(), ..self.figures.clone()? }))
    }

    fn meter(&self, traffic: BTreeMap<BrokerId, Traffic>) {
        self.usage.count(traffic);
    }

    fn recognise(&self, request: &AuthRequest) -> Option<Admitted> {
        self.admission.recognise(request)
    }

    fn bearer(&self, request: &AuthRequest) -> Option<(BrokerId, ClientId)> {
        self.admission.bearer(request)
    }

    fn authenticate(self: Arc<Self>, answer: Arc<Mailbox>, conn: ConnKey, request: AuthRequest) {
        self.admission.clone().check_later(answer, conn, request, false);
    }

    fn refused(&self, refusal: Refusal) {
        self.admission.note_refusal(refusal.into());
    }

    fn pass(&self, incoming: Incoming, passed: Box<Passed>) {
        let Some(cells) = self.cells.upgrade() else { return };
        let broker = passed.admitted.broker;
        let own = cells.worker(broker, &passed.admitted.client).filter(|_| !self.metadata.view().is_paused(broker));
        own.as_ref().unwrap_or(&cells.proxy.mailbox).post(Mail::AdoptPassed { incoming, passed });
    }

    fn claim(&self, request: ClaimRequest) {
        self.sessions.claim(request);
    }

    fn abandon(&self, broker: BrokerId, client: ClientId, nonce: Nonce) {
        self.sessions.abandon(broker, client, nonce);
    }

    fn release(&self, broker: BrokerId, client: ClientId, epoch: Epoch, nonce: Nonce, leave: Leave) {
        self.sessions.release(broker, client, epoch, nonce, leave);
    }

    fn persist(&self, changes: SubscriptionChanges) {
        self.sessions.persist(changes);
    }

    fn recall(&self, broker: BrokerId, client: ClientId, nonce: Nonce) {
        self.sessions.recall(broker, client, nonce);
    }

    fn feeds(&self) -> Option<&dyn FeedPort> {
        Some(self.feeds.get()?)
    }

    fn progress(&self, nonce: Nonce, epoch: Epoch, progress: Progress) {
        self.sessions.progress(nonce, epoch, progress);
    }

    fn store(&self) -> Option<Store> {
        Some(self.store.clone())
    }

    fn replicas(&self) -> Arc<Replicas> {
        self.forward.get().map_or_else(Arc::default, Forward::replicas)
    }

    fn report(&self, nonce: Nonce, report: Report) {
        self.sessions.report(nonce, report);
    }

    fn events_published(&self, answer: EventsPublished) {
        self.sessions.events_published(answer);
    }

    fn will_timed(&self, token: u64, time: Time) {
        self.sessions.will_timed(token, time);
    }

    fn will_published(&self, token: u64) {
        self.sessions.will_published(token);
    }

    fn will_refused(&self, token: u64) {
        self.sessions.will_refused(token);
    }

    fn subscribe(&self, worker: WorkerId, broker: BrokerId, filter: Arc<str>, need: Need, token: u64) {
        if let Some(forward) = self.forward.get() {
            forward.subscribe(worker, broker, filter, need, token);
        }
    }

    fn unsubscribe(&self, worker: WorkerId, broker: BrokerId, filter: Arc<str>, need: Need) {
        if let Some(forward) = self.forward.get() {
            forward.unsubscribe(worker, broker, filter, need);
        }
    }

    fn count_subscribers(
        self: Arc<Self>,
        answer: Arc<Mailbox>,
        conn: ConnKey,
        broker: BrokerId,
        filters: Vec<Arc<str>>,
    ) {
        let Some(own) = self.incarnation() else { return answer.post(Mail::Counted { conn, elsewhere: None }) };
        // One task for each waiting SUBSCRIBE; it has a deadline of its own, and a connection has at most one.
        self.control.clone().spawn(async move {
            let asked = async {
                // The semaphore is never closed.
                let _turn = self.counts.acquire().await;
                subscribers_elsewhere(own, &self.meta, &self.calls, broker, filters.into()).await
            };
            let elsewhere = tokio::time::timeout(SUBACK_BARRIER, asked).await.unwrap_or(None);
            answer.post(Mail::Counted { conn, elsewhere });
        });
    }

    fn unsubscribe_soon(&self, worker: WorkerId, broker: BrokerId, filter: Arc<str>) {
        if let Some(forward) = self.forward.get() {
            forward.unsubscribe_soon(worker, broker, filter);
        }
    }

    fn interest_seen(&self, worker: WorkerId, token: u64) {
        if let Some(forward) = self.forward.get() {
            forward.interest_seen(worker, token);
        }
    }

    fn send(&self, worker: WorkerId, peer: NodeId, runs: Vec<Run>) -> Result<u64, (SendError, Vec<Run>)> {
        match self.forward.get() {
            Some(forward) => forward.send(worker, peer, runs),
            None => Err((SendError::NotLive, runs)),
        }
    }
}

impl SubscribersPort for NodeServices {
    fn subscribers(&self, broker: BrokerId, filters: &[Arc<str>]) -> Vec<u32> {
        self.quota.subscribers(broker, filters)
    }
}

impl AppliedPort for NodeServices {
    fn workers_applied(&self, index: LogIndex) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            match self.cells.upgrade() {
                Some(cells) => cells.workers_applied(index).await,
                None => std::future::pending().await,
            }
        })
    }
}

impl StatusPort for NodeServices {
    fn clients(&self, request: ClientsRequest) -> BoxFuture<'_, Result<ClientsResponse, Status>> {
        Box::pin(self.queries.serve_clients(request))
    }

    fn ready_for(&self, incarnation: Incarnation) -> Option<Level> {
        migrate::ready_for(self, incarnation)
    }
}
