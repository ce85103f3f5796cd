//! Stands in for the rest of a node and admits everybody.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_base::clock::{Clock, Moment, SystemClock, UnixMillis};
use rookery_base::ids::{BrokerId, ClientId, Epoch, NodeId, Nonce, WorkerId};
use rookery_broker::budgets::Budgets;
use rookery_broker::core::{
    Admitted, AuthRequest, Bulletin, ConnKey, HookMessage, Principal, Quota, Settings, Tally, Transport, Verdict, View,
};
use rookery_broker::mqtt::session::Ending;
use rookery_broker::{Mail, Mailbox, Services};
use rookery_shard::worker_api::{
    ClaimEvent, ClaimRequest, ClusterEvent, Holder, InterestChange, Leave, Need, Replicas, Run, SendError,
    SubscriptionChanges,
};
use rookery_storage::retained::store::Store;

type Owner = (BrokerId, ClientId);

/// The broker of all clients.
pub const BROKER: BrokerId = BrokerId(9);
/// The only other node.
pub const PEER: NodeId = NodeId(2);

/// Admits everybody, grants claims as a shard would, and tells workers of each other's subscriptions.
pub struct Fake {
    mailboxes: Vec<Arc<Mailbox>>,
    settings: Arc<Settings>,
    budgets: Arc<Budgets>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last: u64,
    held: BTreeMap<Owner, (WorkerId, Nonce, Epoch)>,
    waiting: BTreeMap<Owner, ClaimRequest>,
    /// Changes of interest that not all workers have seen: who asked with which token, and how many workers are
    /// missing.
    spreading: BTreeMap<u64, (WorkerId, u64, usize)>,
    names: Vec<Option<Arc<str>>>,
    sources: Vec<SocketAddr>,
    released: u64,
    has_reported_impatience: bool,
    /// While this is there, claims get no answer.
    stalled: Option<Vec<ClaimRequest>>,
    /// The released claims whose workers have not been told.
    unconfirmed: Vec<(WorkerId, Nonce)>,
    /// How many batches the peer accepts, and the last byte of each batch that it accepted.
    credit: usize,
    taken: Vec<u8>,
    at_release: Option<Box<dyn FnOnce() + Send>>,
}

impl State {
    fn fresh(&mut self) -> u64 {
        self.last += 1;
        self.last
    }
}

impl super::Workers for Fake {
    fn count(&self) -> usize {
        self.mailboxes.len()
    }

    fn post(&self, worker: usize, mail: Vec<Mail>) {
        self.mailboxes.post(worker, mail);
    }

    fn broker_named(&self, name: &str) -> Option<BrokerId> {
        (name == super::NAME).then_some(BROKER)
    }

    fn is_backlogged(&self, broker: BrokerId) -> bool {
        self.mailboxes.is_backlogged(broker)
    }

    fn is_impatient(&self, broker: BrokerId) -> bool {
        let is_impatient = self.mailboxes.is_impatient(broker);
        self.state.lock().has_reported_impatience |= is_impatient;
        is_impatient
    }
}

impl Fake {
    pub fn new(mailboxes: Vec<Arc<Mailbox>>, settings: Settings, budgets: Arc<Budgets>) -> Self {
        Self { mailboxes, settings: Arc::new(settings), budgets, state: Mutex::default() }
    }

    pub fn stall_claims(&self) {
        self.state.lock().stalled = Some(Vec::new());
    }

    pub fn resume_claims(&self) {
        let stalled = self.state.lock().stalled.take();
        stalled.into_iter().flatten().for_each(|request| self.claim(request));
    }

    /// Whether a listener has learned that clients give up at a worker.
    pub fn has_reported_impatience(&self) -> bool {
        self.state.lock().has_reported_impatience
    }

    /// The server names that clients used since the last call.
    pub fn names(&self) -> Vec<Option<Arc<str>>> {
        std::mem::take(&mut self.state.lock().names)
    }

    /// The addresses that clients connected from since the last call.
    pub fn sources(&self) -> Vec<SocketAddr> {
        std::mem::take(&mut self.state.lock().sources)
    }

    /// How many claims were released.
    pub fn released(&self) -> u64 {
        self.state.lock().released
    }

    /// Tells the workers that their releases are committed.
    pub fn confirm_releases(&self) {
        let unconfirmed = std::mem::take(&mut self.state.lock().unconfirmed);
        for (worker, nonce) in unconfirmed {
            self.claim_event(worker, ClaimEvent::Released { nonce });
        }
    }

    /// The peer accepts `batches` more.
    pub fn give_credit(&self, batches: usize) {
        self.state.lock().credit = batches;
        (0..self.mailboxes.len() as u16).for_each(|id| self.post(WorkerId(id), ClusterEvent::Credit { peer: PEER }));
    }

    /// The last byte of each batch that the peer accepted.
    pub fn taken(&self) -> Vec<u8> {
        self.state.lock().taken.clone()
    }

    /// Calls `then` on the worker's thread when the next claim is released.
    pub fn at_release(&self, then: impl FnOnce() + Send + 'static) {
        self.state.lock().at_release = Some(Box::new(then));
    }

    /// Revokes the claim of `client`, as if another node had a newer one.
    pub fn revoke(&self, client: &str) {
        let owner = (BROKER, client.into());
        let (worker, nonce, epoch) = self.state.lock().held[&owner];
        self.claim_event(worker, ClaimEvent::Revoked { broker: owner.0, client: owner.1, nonce, epoch });
    }

    fn claim_event(&self, worker: WorkerId, event: ClaimEvent) {
        self.post(worker, ClusterEvent::Claim(event));
    }

    pub fn admitted(&self, client: &str) -> Admitted {
        Admitted {
            broker: BROKER,
            client: client.into(),
            jti: "any".into(),
            subject: None,
            principal: Principal::Token("any".into()),
            expires: None,
            acl: Arc::new(rookery_base::topics::Acl::all()),
            settings: self.settings.clone(),
            certificate: None,
            ownership: Default::default(),
        }
    }

    fn post(&self, worker: WorkerId, event: ClusterEvent) {
        self.mailboxes[usize::from(worker.0)].post(Mail::Cluster(event));
    }

    fn grant(&self, state: &mut State, request: ClaimRequest) {
        let ClaimRequest { broker, client, nonce, worker, .. } = request;
        let epoch = Epoch(state.fresh());
        state.held.insert((broker, client.clone()), (worker, nonce, epoch));
        self.claim_event(worker, ClaimEvent::Granted { broker, client, nonce, epoch, session: None });
    }

    /// Tells all workers except `origin`, then `origin` if it asked with a token.
    fn spread(&self, origin: WorkerId, change: InterestChange, asked: Option<u64>) {
        let others = (0..self.mailboxes.len() as u16).map(WorkerId).filter(|&worker| worker != origin);
        let others: Vec<WorkerId> = others.collect();
        let token = {
            let mut state = self.state.lock();
            let token = state.fresh();
            if let Some(asked) = asked {
                state.spreading.insert(token, (origin, asked, others.len() + 1));
            }
            token
        };
        for worker in others {
            self.post(worker, ClusterEvent::Interest { token, changes: [change.clone()].into() });
        }
        self.interest_seen(origin, token);
    }
}

impl View for Fake {
    fn has_lease(&self, _: Moment) -> bool {
        true
    }
    fn elsewhere(&self, _: Transport) -> Option<String> {
        None
    }

    fn wall(&self) -> UnixMillis {
        SystemClock.wall()
    }
    fn admits(&self, _: &Admitted) -> Result<(), Ending> {
        Ok(())
    }
    fn settings(&self, _: BrokerId) -> Option<Arc<Settings>> {
        None
    }
}

impl Services for Fake {
    fn pass(&self, _: rookery_broker::transport::Incoming, _: Box<rookery_broker::core::Passed>) {}

    fn feeds(&self) -> Option<&dyn rookery_shard::worker_api::FeedPort> {
        None
    }

    fn progress(&self, _: Nonce, _: Epoch, _: rookery_shard::Progress) {}

    fn budgets(&self) -> &Arc<Budgets> {
        &self.budgets
    }

    fn ingest(&self, _: Arc<Mailbox>, _: rookery_base::ids::IngestId, _: u64, _: rookery_broker::core::IngestBatch) {}
    fn view(&self) -> &dyn View {
        self
    }

    fn quota(&self) -> Box<dyn Quota> {
        Box::new(Tally::default())
    }

    fn meter(&self, _: std::collections::BTreeMap<BrokerId, rookery_broker::core::Traffic>) {}

    fn bulletin(&self) -> Option<Box<dyn Bulletin>> {
        None
    }

    /// Recognises the tokens of clients whose names begin with "known".
    fn recognise(&self, request: &AuthRequest) -> Option<Admitted> {
        request.client_id.starts_with("known").then(|| self.admitted(&request.client_id))
    }

    fn bearer(&self, request: &AuthRequest) -> Option<(BrokerId, ClientId)> {
        self.recognise(request).map(|admitted| (admitted.broker, admitted.client))
    }

    fn authenticate(self: Arc<Self>, answer: Arc<Mailbox>, conn: ConnKey, request: AuthRequest) {
        {
            let mut state = self.state.lock();
            state.names.push(request.server_name);
            state.sources.push(request.from);
        }
        let result = Ok(self.admitted(&request.client_id));
        answer.post(Mail::Authenticated { conn, result });
    }

    fn refused(&self, _: rookery_broker::core::Refusal) {}

    fn ask_hook(self: Arc<Self>, answer: Arc<Mailbox>, messages: Vec<HookMessage>) {
        answer
            .post(Mail::Hooked(messages.into_iter().map(|message| (message.token, Verdict::Publish(None))).collect()));
    }

    fn claim(&self, request: ClaimRequest) {
        let mut state = self.state.lock();
        if let Some(stalled) = &mut state.stalled {
            return stalled.push(request);
        }
        let owner = (request.broker, request.client.clone());
        let Some(&(worker, nonce, epoch)) = state.held.get(&owner) else { return self.grant(&mut state, request) };
        state.waiting.insert(owner.clone(), request);
        self.claim_event(worker, ClaimEvent::Revoked { broker: owner.0, client: owner.1, nonce, epoch });
    }

    fn abandon(&self, broker: BrokerId, client: ClientId, nonce: Nonce) {
        let mut state = self.state.lock();
        let owner = (broker, client);
        if state.waiting.get(&owner).is_some_and(|request| request.nonce == nonce) {
            state.waiting.remove(&owner);
        }
    }

    fn persist(&self, _: SubscriptionChanges) {}

    fn recall(&self, _: BrokerId, _: ClientId, _: Nonce) {}

    fn report(&self, _: Nonce, _: rookery_shard::worker_api::Report) {}

    fn events_published(&self, _: rookery_shard::worker_api::EventsPublished) {}

    fn will_timed(&self, _: u64, _: rookery_storage::retained::Time) {}

    fn will_published(&self, _: u64) {}

    fn will_refused(&self, _: u64) {}

    fn store(&self) -> Option<Store> {
        None
    }

    fn replicas(&self) -> Arc<Replicas> {
        Arc::default()
    }

    fn release(&self, broker: BrokerId, client: ClientId, epoch: Epoch, _: Nonce, _: Leave) {
        let then = self.state.lock().at_release.take();
        if let Some(then) = then {
            then();
        }
        let mut state = self.state.lock();
        let owner = (broker, client);
        if state.held.get(&owner).is_none_or(|&(_, _, held)| held != epoch) {
            return;
        }
        if let Some((worker, nonce, _)) = state.held.remove(&owner) {
            state.unconfirmed.push((worker, nonce));
        }
        state.released += 1;
        if let Some(next) = state.waiting.remove(&owner) {
            self.grant(&mut state, next);
        }
    }

    fn subscribe(&self, worker: WorkerId, broker: BrokerId, filter: Arc<str>, _: Need, token: u64) {
        self.spread(
            worker,
            InterestChange::Add { holder: Holder::Worker(worker), broker, filter, need: Need::Acceptance },
            Some(token),
        );
    }

    fn unsubscribe(&self, worker: WorkerId, broker: BrokerId, filter: Arc<str>, _: Need) {
        self.spread(worker, InterestChange::Remove { holder: Holder::Worker(worker), broker, filter }, None);
    }

    fn count_subscribers(self: Arc<Self>, answer: Arc<Mailbox>, conn: ConnKey, _: BrokerId, filters: Vec<Arc<str>>) {
        answer.post(Mail::Counted { conn, elsewhere: Some(vec![0; filters.len()]) });
    }

    fn interest_seen(&self, _: WorkerId, token: u64) {
        let mut state = self.state.lock();
        let Some((origin, asked, left)) = state.spreading.get_mut(&token) else { return };
        *left -= 1;
        if *left == 0 {
            self.post(*origin, ClusterEvent::Barrier { token: *asked, seen: true });
            state.spreading.remove(&token);
        }
    }

    fn send(&self, _: WorkerId, peer: NodeId, runs: Vec<Run>) -> Result<u64, (SendError, Vec<Run>)> {
        let mut state = self.state.lock();
        assert_eq!(peer, PEER);
        if state.credit == 0 {
            return Err((SendError::NoCredit, runs));
        }
        state.credit -= 1;
        state.taken.extend(runs.last().and_then(|run| run.body.last()));
        Ok(state.taken.len() as u64)
    }
}
