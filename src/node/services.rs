//! Connects the workers with the rest of the node, in both directions.

mod view;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};

use rookery_broker::budgets::Budgets;
use rookery_broker::core::{Admitted, AuthRequest, Bulletin, ConnKey, HookMessage, IngestBatch, Quota, View};
use rookery_broker::{Answer, Mail, Mailbox, Services, SharedQuota};
use rookery_cluster::claims::Sessions;
use rookery_cluster::clock::{SharedClock, UnixMillis};
use rookery_cluster::consensus::BoxFuture;
use rookery_cluster::control::{
    AppliedPort, Handover, SharedControl, SharedMeta, SubscribersPort, subscribers_elsewhere,
};
use rookery_cluster::forward::Forward;
use rookery_cluster::handle::{
    ClaimRequest, EventsPublished, Home, KeptSession, Leave, Replicas, Report, Run, SendError, SessionAsked,
    SubscriptionChanges,
};
use rookery_cluster::ids::{BrokerId, ClientId, Epoch, IngestId, LogIndex, NodeId, NodeLife, Nonce, WorkerId};
use rookery_cluster::leases::driver::Lease;
use rookery_cluster::limits::SUBACK_BARRIER;
use rookery_cluster::metadata::{Metadata, Proof, State};
use rookery_cluster::retained::Time;
use rookery_cluster::retained::store::Store;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot, watch};

use super::admission::{admit, admit_certified};
use super::catch_up::CatchUp;
use super::checks::Checks;
use super::figures::NodeFigures;
use super::hooks::NodeHooks;
use super::ingests::{NodeIngests, admit_key};
use super::log_limit::LogLimit;
use super::logins::Logins;
use super::moves;
use super::visitors::Tickets;
use crate::auth::{Denied, Verified, Verifier, certified, is_ingest_key};
use crate::outbound::Outbound;
use crate::push::PushStats;

/// SUBSCRIBEs that may count subscribers on other nodes at one time. All of them wait for a dead node, so this also
/// bounds the open calls to it (R18).
const COUNTS_AT_ONCE: usize = 64;

/// The rest of the node, as its workers see it.
pub struct NodeServices {
    pub(super) me: Weak<Self>,
    /// The node is stopping, so it accepts no more sessions.
    pub(super) stops: AtomicBool,
    pub lease: Lease,
    pub metadata: Metadata,
    pub sessions: Sessions,
    pub handover: Handover,
    pub meta: SharedMeta,
    pub calls: SharedControl,
    pub clock: SharedClock,
    pub domain: String,
    pub control: Handle,
    /// The runtime on which tokens are checked.
    pub(super) handshakes: Handle,
    pub(super) verifier: Verifier,
    quota: SharedQuota,
    pub(super) budgets: Arc<Budgets>,
    /// Permits to count subscribers on other nodes.
    counts: Semaphore,
    figures: Option<NodeFigures>,
    pub(super) log: LogLimit,
    pub(super) checks: Checks,
    pub(super) fences: moves::Fences,
    pub(super) catch_up: CatchUp,
    pub(super) tickets: Tickets,
    mailboxes: Vec<Arc<Mailbox>>,
    store: Store,
    forward: OnceLock<Forward>,
    /// The life under which the workers serve.
    life: OnceLock<NodeLife>,
    /// The metadata index up to which the workers know of changes.
    told: watch::Sender<LogIndex>,
    /// Sends requests to URLs of tenants.
    pub outbound: Arc<Outbound>,
    pub hooks: NodeHooks,
    pub(super) pushes: Arc<PushStats>,
    pub(super) ingests: NodeIngests,
    pub(super) hubs: super::hubs::NodeHubs,
    pub(super) logins: Logins,
}

/// The parts that [`NodeServices`] is made of.
pub struct Parts {
    pub lease: Lease,
    pub metadata: Metadata,
    pub sessions: Sessions,
    pub handover: Handover,
    pub meta: SharedMeta,
    pub calls: SharedControl,
    pub clock: SharedClock,
    pub handshakes: Handle,
    pub domain: String,
    pub mailboxes: Vec<Arc<Mailbox>>,
    pub store: Store,
    pub budgets: Arc<Budgets>,
    /// The figures below `$SYS`; `None` if they are off.
    pub figures: Option<NodeFigures>,
    pub outbound: Arc<Outbound>,
}

impl NodeServices {
    pub fn new(parts: Parts) -> Arc<Self> {
        let Parts { lease, metadata, sessions, handover, meta, calls, clock, handshakes, domain, .. } = parts;
        let Parts { mailboxes, store, figures, outbound, budgets, .. } = parts;
        let catch_up = CatchUp::new(metadata.clone(), clock.clone());
        let logins = Logins::new(outbound.clone(), metadata.clone(), clock.clone());
        Arc::new_cyclic(|me| Self {
            me: me.clone(),
            stops: AtomicBool::new(false),
            lease,
            metadata,
            sessions,
            handover,
            meta,
            calls,
            clock,
            catch_up,
            budgets,
            domain,
            control: Handle::current(),
            handshakes,
            verifier: Verifier::new(),
            quota: SharedQuota::default(),
            counts: Semaphore::new(COUNTS_AT_ONCE),
            figures,
            log: LogLimit::default(),
            checks: Checks::default(),
            fences: moves::Fences::default(),
            tickets: Tickets::default(),
            mailboxes,
            store,
            forward: OnceLock::new(),
            life: OnceLock::new(),
            told: watch::Sender::new(LogIndex(0)),
            outbound,
            hooks: NodeHooks::default(),
            pushes: Arc::default(),
            ingests: NodeIngests::default(),
            hubs: Default::default(),
            logins,
        })
    }

    /// The life under which the workers serve, once it has begun.
    pub fn life(&self) -> Option<NodeLife> {
        self.life.get().copied()
    }

    /// Starts forwarding under `life`. To be called once, before the workers start.
    pub fn begin(&self, life: NodeLife, forward: Forward) {
        let _ = self.life.set(life);
        let _ = self.forward.set(forward);
    }

    pub fn mailboxes(&self) -> &[Arc<Mailbox>] {
        &self.mailboxes
    }

    /// The workers know of all changes up to `index`.
    pub fn told(&self, index: LogIndex) {
        self.told.send_replace(index);
    }

    /// Verifies tokens, and remembers those whose signature was valid.
    pub fn verifier(&self) -> &Verifier {
        &self.verifier
    }

    pub(super) fn check(
        &self,
        request: &AuthRequest,
        verify: impl FnOnce(&State, Option<BrokerId>, &str, UnixMillis) -> Result<Verified, Denied>,
    ) -> Result<Admitted, Denied> {
        let state = self.metadata.view();
        let expected = match request.server_name.as_deref().map(|name| broker_of_name(&state, name, &self.domain)) {
            Some(NameOf::Broker(broker)) => Some(broker),
            Some(NameOf::Nobody) => return Err(Denied::NoBroker),
            Some(NameOf::Other) | None => None,
        };
        let now = self.clock.wall();
        let shown = |broker| certified(&state, broker, request.certificates.as_deref(), now);
        let right_id = |client: &str| request.client_id.is_empty() || request.client_id == client;
        if let Some(broker) = expected.filter(|broker| !state.proof(*broker).has_token()) {
            let certified = shown(broker)?;
            return if right_id(&certified.client) {
                admit_certified(&state, broker, certified)
            } else {
                Err(Denied::OtherClient)
            };
        }
        let token = request.password.as_deref().unwrap_or_default();
        let token = std::str::from_utf8(token).map_err(|_| Denied::Malformed("not text".into()))?;
        if is_ingest_key(token) {
            return admit_key(&state, expected, (request, token), now);
        }
        let verified = verify(&state, expected, token, now);
        let verified = verified.or_else(|denied| self.log_in(&state, expected, request, (token, denied), now))?;
        if !right_id(&verified.client_id) {
            return Err(Denied::OtherClient);
        }
        let certified = match state.proof(verified.broker) {
            Proof::Token => None,
            // It has a token, and connected without the broker's host name.
            Proof::Certificate => return Err(Denied::NoCertificate),
            Proof::Both => Some(shown(verified.broker)?),
        };
        if certified.as_ref().is_some_and(|certified| certified.client != verified.client_id) {
            return Err(Denied::OtherClient);
        }
        admit(&state, verified, certified)
    }
}

/// What a server name or Host header means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameOf {
    /// It is the name of this broker.
    Broker(BrokerId),
    /// It is inside the domain, but no broker has it.
    Nobody,
    /// It is outside the domain, so it is ignored.
    Other,
}

/// The broker with the host name `name`, which has the form `broker.namespace.domain`.
pub fn broker_of_name(state: &State, name: &str, domain: &str) -> NameOf {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let Some(inside) = name.strip_suffix(domain).and_then(|rest| rest.strip_suffix('.')) else {
        return NameOf::Other;
    };
    let found = inside.split_once('.').and_then(|(broker, namespace)| state.find_broker(namespace, broker));
    found.map_or(NameOf::Nobody, |broker| NameOf::Broker(broker.id))
}

impl Services for NodeServices {
    fn ask_hook(self: Arc<Self>, answer: Arc<Mailbox>, messages: Vec<HookMessage>) {
        self.hooks.ask(answer, messages);
    }

    fn ingest(&self, answer: Arc<Mailbox>, ingest: IngestId, token: u64, batch: IngestBatch) {
        self.ingests.append(answer, ingest, token, &batch);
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
        if let Some(admitted) = self.tickets.redeem(request.password.as_deref()) {
            return Some(admitted);
        }
        // To check a certificate takes too long for a worker.
        if request.certificates.is_some() {
            return None;
        }
        let known = |state: &State, expected, token: &str, now| {
            let may_check = || self.checks.comes_alone(self.clock.now());
            self.verifier.recognise(state, expected, token, now, may_check).ok_or(Denied::Unknown)
        };
        self.check(request, known).ok()
    }

    fn authenticate(self: Arc<Self>, answer: Arc<Mailbox>, conn: ConnKey, request: AuthRequest) {
        self.check_later(answer, conn, request, false);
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
        moves::recall(self, worker, broker, client, nonce);
    }

    fn find_ended(&self, worker: WorkerId, kept: Vec<KeptSession>) {
        self.sessions.find_ended(worker, kept);
    }

    fn fetch(self: Arc<Self>, worker: WorkerId, home: Home, asked: SessionAsked, answer: Answer) {
        moves::fetch(self, worker, home, asked, answer);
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

    fn subscribe(&self, worker: WorkerId, broker: BrokerId, filter: Arc<str>, token: u64) {
        if let Some(forward) = self.forward.get() {
            forward.subscribe(worker, broker, filter, token);
        }
    }

    fn unsubscribe(&self, worker: WorkerId, broker: BrokerId, filter: Arc<str>) {
        if let Some(forward) = self.forward.get() {
            forward.unsubscribe(worker, broker, filter);
        }
    }

    fn count_subscribers(
        self: Arc<Self>,
        answer: Arc<Mailbox>,
        conn: ConnKey,
        broker: BrokerId,
        filters: Vec<Arc<str>>,
    ) {
        let Some(own) = self.life() else { return answer.post(Mail::Counted { conn, elsewhere: None }) };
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
