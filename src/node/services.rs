//! Connects the workers with the rest of the node, in both directions.

mod view;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};

use rookery_broker::budgets::Budgets;
use rookery_broker::core::{Admitted, AuthRequest, Bulletin, ConnKey, HookMessage, IngestBatch, Quota, View};
use rookery_broker::{Answer, Mail, Mailbox, Services, SharedQuota};
use rookery_cluster::claims::Claims;
use rookery_cluster::clock::SharedClock;
use rookery_cluster::consensus::BoxFuture;
use rookery_cluster::control::{
    AppliedPort, Handover, SharedControl, SharedMeta, SubscribersPort, subscribers_elsewhere,
};
use rookery_cluster::feeds::Feeds;
use rookery_cluster::forward::Forward;
use rookery_cluster::handle::{
    ClaimRequest, EventsPublished, Home, KeptSession, Leave, Need, Replicas, Report, Run, SendError, SessionAsked,
    SubscriptionChanges,
};
use rookery_cluster::ids::{BrokerId, ClientId, Epoch, Incarnation, IngestId, LogIndex, NodeId, Nonce, WorkerId};
use rookery_cluster::leases::driver::Lease;
use rookery_cluster::limits::SUBACK_BARRIER;
use rookery_cluster::metadata::Metadata;
use rookery_cluster::retained::Time;
use rookery_cluster::retained::store::Store;
use rookery_cluster::rng::SharedRng;
use rookery_cluster::sessions::Progress;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot, watch};

use super::handover;
use super::local::LocalNode;
use super::switch::Stage;
use crate::admission::Admission;
use crate::features::Features;
use crate::local::Local;
use crate::metrics::sys_topics::NodeFigures;

/// SUBSCRIBEs that may count subscribers on other nodes at one time. Each waits for a dead peer, so the limit also
/// bounds the open calls to that peer (R18).
const COUNTS_AT_ONCE: usize = 64;

/// The rest of the node, as its workers see it.
pub struct NodeServices {
    pub(super) me: Weak<Self>,
    /// The node is stopping, so it accepts no more sessions.
    pub(super) stops: AtomicBool,
    /// Whether the workers keep sessions, and have those that were saved on disk. Until then, the node saves none, which
    /// would replace that file. So it takes none over either.
    pub(super) is_home: AtomicBool,
    pub(super) stage: watch::Sender<Stage>,
    pub lease: Lease,
    pub metadata: Metadata,
    pub sessions: Claims,
    pub handover: Handover,
    pub meta: SharedMeta,
    pub calls: SharedControl,
    pub clock: SharedClock,
    pub control: Handle,
    pub admission: Arc<Admission>,
    pub features: Features,
    quota: SharedQuota,
    pub(super) budgets: Arc<Budgets>,
    /// Permits to count subscribers on other nodes.
    counts: Semaphore,
    figures: Option<NodeFigures>,
    pub(super) drains: handover::Drains,
    mailboxes: Vec<Arc<Mailbox>>,
    pub(super) store: Store,
    forward: OnceLock<Forward>,
    /// Set if shards have the queues of sessions.
    pub(super) feeds: Arc<OnceLock<Feeds>>,
    /// The incarnation under which the workers serve.
    incarnation: OnceLock<Incarnation>,
    /// The metadata index up to which the workers know of changes.
    told: watch::Sender<LogIndex>,
}

/// The parts that [`NodeServices`] is made of.
pub struct Parts {
    pub lease: Lease,
    pub metadata: Metadata,
    pub sessions: Claims,
    pub handover: Handover,
    pub meta: SharedMeta,
    pub calls: SharedControl,
    pub clock: SharedClock,
    pub admission: Arc<Admission>,
    pub features: Features,
    pub mailboxes: Vec<Arc<Mailbox>>,
    pub store: Store,
    pub budgets: Arc<Budgets>,
    /// The figures below `$SYS`; `None` if they are off.
    pub figures: Option<NodeFigures>,
}

impl NodeServices {
    pub fn new(parts: Parts) -> Arc<Self> {
        let Parts { lease, metadata, sessions, handover, meta, calls, clock, admission, features, .. } = parts;
        let Parts { mailboxes, store, figures, budgets, .. } = parts;
        Arc::new_cyclic(|me| Self {
            me: me.clone(),
            stops: AtomicBool::new(false),
            is_home: AtomicBool::new(false),
            stage: watch::Sender::default(),
            lease,
            metadata,
            sessions,
            handover,
            meta,
            calls,
            clock,
            budgets,
            control: Handle::current(),
            admission,
            features,
            quota: SharedQuota::default(),
            counts: Semaphore::new(COUNTS_AT_ONCE),
            figures,
            drains: handover::Drains::default(),
            mailboxes,
            store,
            forward: OnceLock::new(),
            feeds: Arc::default(),
            incarnation: OnceLock::new(),
            told: watch::Sender::new(LogIndex(0)),
        })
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

    /// Publishes and subscribes through a client inside this node.
    pub fn local(self: &Arc<Self>, rng: &SharedRng) -> Local {
        Local::new(Arc::new(LocalNode::new(self.clone())), self.clock.clone(), rng.clone())
    }

    pub fn mailboxes(&self) -> &[Arc<Mailbox>] {
        &self.mailboxes
    }

    /// The workers know of all changes up to `index`.
    pub fn told(&self, index: LogIndex) {
        self.told.send_replace(index);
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
        self.figures.clone().map(|figures| Box::new(figures) as Box<dyn Bulletin>)
    }

    fn recognise(&self, request: &AuthRequest) -> Option<Admitted> {
        self.admission.recognise(request)
    }

    fn authenticate(self: Arc<Self>, answer: Arc<Mailbox>, conn: ConnKey, request: AuthRequest) {
        self.admission.clone().check_later(answer, conn, request, false);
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

    fn recall(self: Arc<Self>, worker: WorkerId, broker: BrokerId, client: ClientId, nonce: Nonce) {
        match self.feeds() {
            Some(_) => self.sessions.recall(broker, client, nonce),
            None => handover::recall(self, worker, broker, client, nonce),
        }
    }

    fn feeds(&self) -> Option<&Feeds> {
        self.feeds.get()
    }

    fn progress(&self, nonce: Nonce, epoch: Epoch, progress: Progress) {
        self.sessions.progress(nonce, epoch, progress);
    }

    fn find_ended(&self, worker: WorkerId, kept: Vec<KeptSession>) {
        self.sessions.find_ended(worker, kept);
    }

    fn fetch(self: Arc<Self>, worker: WorkerId, home: Home, asked: SessionAsked, answer: Answer) {
        handover::fetch(self, worker, home, asked, answer);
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
            let mut told = self.told.subscribe();
            if told.wait_for(|told| *told >= index).await.is_err() {
                return std::future::pending().await;
            }
            // A worker reaches this mail only after all earlier mail.
            for mailbox in &self.mailboxes {
                let (done, seen) = oneshot::channel();
                mailbox.post(Mail::Sync(Box::new(move || {
                    let _ = done.send(());
                })));
                if seen.await.is_err() {
                    return std::future::pending().await;
                }
            }
        })
    }
}
