//! Stands in for `broker::worker`: the mailbox, the turns of the loop, and carrying out the core's effects.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rookery_broker::core::{
    Admitted, AuthRequest, Batch, ConnKey, Core, Effect, Fetched, Input, Principal, Settings, Transport, Via, View,
    origin,
};
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_cluster::clock::{Moment, UnixMillis};
use rookery_cluster::handle::{ClaimEvent, EventBatch, FiringWill, Holder, InterestChange, Run, SendError};
use rookery_cluster::ids::{BrokerId, Incarnation, NodeId, WorkerId};
use rookery_cluster::interest::{self, Interest};
use rookery_cluster::metadata::State;
use rookery_cluster::topics::Acl;

use super::Node;
use super::kept::Asked;
use super::retained::News;
use crate::client::SockId;
use crate::net::Once;
use crate::world::{BROKER, Sabotage, World};

const PROGRESS_EVERY: Duration = Duration::from_millis(250);

pub struct Worker {
    pub core: Core,
    mail: VecDeque<Mail>,
    turn_due: bool,
    /// It does nothing before this.
    pub stalled_until: Duration,
    pub progress: u64,
    /// Claims that go back once a connection is flushed.
    pub releases: BTreeMap<ConnKey, Vec<Effect>>,
    pub socks: BTreeMap<ConnKey, SockId>,
    /// Batches that the store has taken and not on disk.
    pub storing: usize,
    /// Who asked for sessions that are kept here, until the core has answered.
    pub tickets: BTreeMap<u64, (Asked, Once<Fetched>)>,
    pub drains: BTreeMap<u64, Once<()>>,
    pub next_ticket: u64,
}

pub enum Mail {
    Adopt(SockId),
    Authenticated { conn: ConnKey, result: Result<Admitted, ReasonCode> },
    Claim(ClaimEvent),
    Local { from: u16, seq: u64, runs: Vec<Run> },
    LocalAccepted { from: u16, through: u64 },
    Forwarded { origin: u64, workers: Rc<Vec<WorkerId>>, seq: u64, runs: Rc<Vec<Run>>, receipt: u64 },
    Accepted { peer: NodeId, through: u64 },
    Room { peer: NodeId },
    PeerExpired { peer: NodeId, sent: u64 },
    Interest { token: u64, changes: Arc<[InterestChange]> },
    Barrier { token: u64, seen: bool },
    Complete,
    Retained(News),
    Asked { asked: Asked, answer: Once<Fetched> },
    Fetched { conn: ConnKey, reply: Fetched },
    Drain { broker: BrokerId, to: Holder, done: Once<()> },
    Will { token: u64, broker: BrokerId, will: FiringWill },
    Events(EventBatch),
    Recheck,
    Sync(Once<()>),
}

struct Sight<'a> {
    until: Moment,
    wall: UnixMillis,
    meta: &'a State,
}

impl View for Sight<'_> {
    fn serving_until(&self) -> Moment {
        self.until
    }
    fn elsewhere(&self, _: Transport) -> Option<String> {
        None
    }

    fn wall(&self) -> UnixMillis {
        self.wall
    }
    fn admits(&self, admitted: &Admitted) -> Result<(), ReasonCode> {
        let good = rookery::auth::admits(self.meta, admitted.broker, &admitted.jti, None, self.wall);
        good.map_err(|_| ReasonCode::NOT_AUTHORIZED)
    }
    fn settings(&self, _: BrokerId) -> Option<Arc<Settings>> {
        None
    }
}

impl Worker {
    pub fn new(id: u16, incarnation: Incarnation, seed: u64) -> Self {
        Self {
            core: Core::new(WorkerId(id), incarnation, seed),
            mail: VecDeque::new(),
            turn_due: false,
            stalled_until: Duration::ZERO,
            progress: 0,
            releases: BTreeMap::new(),
            socks: BTreeMap::new(),
            storing: 0,
            tickets: BTreeMap::new(),
            drains: BTreeMap::new(),
            next_ticket: 0,
        }
    }
}

impl World {
    /// The worker, if that incarnation still serves.
    pub fn worker(&mut self, incarnation: Incarnation, worker: u16) -> Option<&mut Worker> {
        let node = self.node(incarnation.node);
        if !node.serves_as(incarnation) {
            return None;
        }
        node.broker.as_mut().map(|b| &mut b.workers[usize::from(worker)])
    }

    pub fn start_worker(&mut self, incarnation: Incarnation, worker: u16) {
        self.after(Duration::from_micros(10), move |w| w.tick_worker(incarnation, worker));
    }

    pub fn post(&mut self, incarnation: Incarnation, worker: u16, mail: Mail) {
        if let Some(it) = self.worker(incarnation, worker) {
            it.mail.push_back(mail);
            self.turn_soon(incarnation, worker);
        }
    }

    /// The worker has something to do.
    pub fn turn_soon(&mut self, incarnation: Incarnation, worker: u16) {
        let delay = if self.cfg.dawdle { self.rng.micros(2, 700) } else { self.rng.micros(2, 30) };
        let now = self.now;
        let Some(it) = self.worker(incarnation, worker) else { return };
        if std::mem::replace(&mut it.turn_due, true) {
            return;
        }
        let delay = delay.max(it.stalled_until.saturating_sub(now));
        self.after(delay, move |w| w.turn(incarnation, worker));
    }

    fn stalled(&mut self, incarnation: Incarnation, worker: u16) -> Option<Duration> {
        let now = self.now;
        let left = self.worker(incarnation, worker)?.stalled_until.saturating_sub(now);
        (!left.is_zero()).then_some(left)
    }

    fn turn(&mut self, incarnation: Incarnation, worker: u16) {
        if let Some(left) = self.stalled(incarnation, worker) {
            return self.after(left, move |w| w.turn(incarnation, worker));
        }
        // Sockets and mailbox are looked at in any order: what is sent after mail was posted may be read before it.
        let reads_first = self.cfg.dawdle && self.rng.percent(40);
        let Some(it) = self.worker(incarnation, worker) else { return };
        it.turn_due = false;
        let mail = std::mem::take(&mut it.mail);
        if reads_first {
            self.read_socks(incarnation, worker);
        }
        let mut accepted: BTreeMap<u16, u64> = BTreeMap::new();
        for item in mail {
            if let Mail::Local { from, seq, .. } = &item {
                accepted.insert(*from, *seq);
            }
            self.open_mail(incarnation, worker, item);
        }
        for (to, through) in accepted {
            self.post(incarnation, to, Mail::LocalAccepted { from: worker, through });
        }
        self.read_socks(incarnation, worker);
        self.flush(incarnation, worker);
    }

    fn tick_worker(&mut self, incarnation: Incarnation, worker: u16) {
        if let Some(left) = self.stalled(incarnation, worker) {
            return self.after(left, move |w| w.tick_worker(incarnation, worker));
        }
        let Some(it) = self.worker(incarnation, worker) else { return };
        it.progress += 1;
        self.input(incarnation, worker, Input::Tick);
        self.flush(incarnation, worker);
        self.read_socks(incarnation, worker);
        let now = self.local(incarnation.node);
        let Some(it) = self.worker(incarnation, worker) else { return };
        let wait = it.core.next_wakeup().since(now).clamp(Duration::from_millis(1), PROGRESS_EVERY);
        let wait = self.node(incarnation.node).clock.truth_of(wait);
        self.after(wait, move |w| w.tick_worker(incarnation, worker));
    }

    fn open_mail(&mut self, incarnation: Incarnation, worker: u16, mail: Mail) {
        match mail {
            Mail::Adopt(sock) => self.adopt(incarnation, worker, sock),
            Mail::Authenticated { conn, result } => {
                self.input(incarnation, worker, Input::Authenticated { conn, result })
            }
            Mail::Claim(event) => self.input(incarnation, worker, Input::Claim(event)),
            Mail::Local { from, runs, .. } => {
                let origin = self.known_by(origin(incarnation, WorkerId(from)));
                self.input(incarnation, worker, Input::Forwarded { origin, via: Via::Worker, runs: &runs })
            }
            Mail::LocalAccepted { from, through } => {
                self.input(incarnation, worker, Input::Accepted { from: Holder::Worker(WorkerId(from)), through });
            }
            Mail::Forwarded { origin, runs, workers, seq, receipt } => {
                let origin = self.known_by(origin);
                let wrong = match self.cfg.sabotage {
                    Sabotage::AllServeShares => Some([WorkerId(worker)]),
                    Sabotage::NobodyServesShares => Some([WorkerId(worker + 1)]),
                    _ => None,
                };
                let via = Via::Node { workers: wrong.as_ref().map_or(&workers, |wrong| wrong), seq };
                self.input(incarnation, worker, Input::Forwarded { origin, via, runs: &runs });
                self.receipt(incarnation, receipt);
            }
            Mail::Accepted { peer, through } => {
                self.input(incarnation, worker, Input::Accepted { from: Holder::Peer(peer), through });
            }
            Mail::Room { peer } => self.input(incarnation, worker, Input::Credit { to: Holder::Peer(peer) }),
            Mail::PeerExpired { peer, sent } => {
                self.shared_expired();
                self.input(incarnation, worker, Input::Sent { to: Holder::Peer(peer), through: sent });
                self.input(incarnation, worker, Input::Expired { holder: Holder::Peer(peer) });
            }
            Mail::Interest { token, changes } => {
                self.input(incarnation, worker, Input::Interest { token, changes: &changes });
            }
            Mail::Barrier { token, seen } => self.input(incarnation, worker, Input::Barrier { token, seen }),
            Mail::Complete => self.input(incarnation, worker, Input::InterestComplete),
            Mail::Retained(news) => self.retained_news(incarnation, worker, news),
            Mail::Asked { asked, answer } => self.asked(incarnation, worker, asked, answer),
            Mail::Drain { broker, to, done } => self.drain_worker(incarnation, worker, broker, to, done),
            Mail::Fetched { conn, reply } => self.input(incarnation, worker, Input::Fetched { conn, reply }),
            Mail::Will { token, broker, will } => self.open_will(incarnation, worker, token, broker, &will),
            Mail::Events(batch) => self.input(incarnation, worker, Input::Events(&batch)),
            Mail::Recheck => self.input(incarnation, worker, Input::Recheck { broker: Some(BROKER) }),
            Mail::Sync(done) => done.call(self, ()),
        }
    }

    fn known_by(&mut self, origin: u64) -> u64 {
        if self.cfg.sabotage == Sabotage::NoDedupKeys { self.rng.next() >> 16 } else { origin }
    }

    /// One step of the core, and all that follows from it.
    pub fn input(&mut self, incarnation: Incarnation, worker: u16, input: Input<'_>) {
        let effects = self.core_step(incarnation, worker, input);
        self.perform(incarnation, worker, effects);
        self.look_at_dirty(incarnation, worker);
    }

    pub fn core_step(&mut self, incarnation: Incarnation, worker: u16, input: Input<'_>) -> VecDeque<Effect> {
        let (now, wall) = (self.now, self.wall(incarnation.node));
        self.store(incarnation.node);
        let mut out = Vec::new();
        let Node { broker, meta, lease, clock, .. } = self.node(incarnation.node);
        if let Some(broker) = broker.as_mut().filter(|b| b.incarnation == incarnation) {
            let sight = Sight { until: lease.until, wall, meta };
            broker.workers[usize::from(worker)].core.step(clock.now(now), input, &sight, &mut out);
        }
        out.into()
    }

    pub fn flush(&mut self, incarnation: Incarnation, worker: u16) {
        let now = self.local(incarnation.node);
        let Some(it) = self.worker(incarnation, worker) else { return };
        let mut out = Vec::new();
        it.core.flush(now, &mut out);
        self.perform(incarnation, worker, out.into());
        self.look_at_dirty(incarnation, worker);
        if self.worker(incarnation, worker).is_some_and(|it| it.core.has_batches()) {
            self.turn_soon(incarnation, worker);
        }
    }

    pub fn perform(&mut self, incarnation: Incarnation, worker: u16, mut effects: VecDeque<Effect>) {
        while let Some(effect) = effects.pop_front() {
            if let Effect::Send { to: Holder::Peer(peer), batch } = effect {
                effects.extend(self.send_to_peer(incarnation, worker, peer, batch));
            } else {
                self.perform_one(incarnation, worker, effect);
            }
        }
    }

    fn perform_one(&mut self, incarnation: Incarnation, worker: u16, effect: Effect) {
        let node = incarnation.node;
        match effect {
            Effect::Authenticate { conn, request } => self.authenticate(incarnation, worker, conn, *request),
            Effect::Claim(request) => self.claim(node, request),
            Effect::Report { nonce, report } => self.report(node, nonce, report),
            Effect::EventsPublished(answer) => self.events_published(node, answer),
            Effect::Abandon { broker, client, nonce } => self.abandon_claim(node, broker, client, nonce),
            Effect::Release { broker, client, epoch, nonce, leave, after } => {
                self.note(|| format!("worker {worker} of {incarnation}: gives {client} back: {leave:?}"));
                if let Some(home) = leave.keep.and_then(|keep| keep.home) {
                    self.kept_is_named(&client, home.incarnation);
                }
                match after {
                    Some(conn) if self.cfg.sabotage != Sabotage::ReleaseBeforeFlush => {
                        let release = Effect::Release { broker, client, epoch, nonce, leave, after };
                        if let Some(it) = self.worker(incarnation, worker) {
                            it.releases.entry(conn).or_default().push(release);
                        }
                    }
                    _ => self.release_claim(node, broker, client, epoch, nonce, leave),
                }
            }
            Effect::Subscribe { broker, filter, token } => {
                let interest = Interest { broker, filter };
                self.exchange(incarnation, interest::Input::Subscribe { worker: WorkerId(worker), interest, token });
            }
            Effect::Unsubscribe { broker, filter } => {
                let interest = Interest { broker, filter };
                self.exchange(incarnation, interest::Input::Unsubscribe { worker: WorkerId(worker), interest });
            }
            Effect::InterestSeen { token } => self.interest_seen(incarnation, worker, token),
            Effect::Send { to: Holder::Worker(to), batch } => {
                self.post(incarnation, to.0, Mail::Local { from: worker, seq: batch.seq, runs: batch.runs });
            }
            effect @ (Effect::Persist(..)
            | Effect::Recall { .. }
            | Effect::FindEnded(_)
            | Effect::Fetch { .. }
            | Effect::Answer { .. }
            | Effect::WillPublished { .. }
            | Effect::WillRefused { .. }
            | Effect::TimeWill { .. }
            | Effect::Drained { .. }) => self.session_effect(incarnation, worker, effect),
            Effect::Send { to: Holder::Store, batch } => self.keep_batch(incarnation, worker, batch),
            Effect::ReadRetained { conn, filter, after, most, .. } => {
                self.read_retained(incarnation, worker, conn, filter, after, most);
            }
            Effect::CountSubscribers { .. } => unreachable!("the brokers here do not limit subscribers"),
            Effect::Ingest { .. } => unreachable!("the brokers here have no ingests"),
            Effect::Kicked { .. } => unreachable!("nobody administers the nodes here"),
            Effect::AskHook(_) | Effect::Published { .. } => {
                unreachable!("the brokers here have no hooks, nor programs")
            }
            Effect::Entrusted { .. } => unreachable!("nodes here do not stop in good order"),
            Effect::Send { .. } | Effect::Close { .. } => {}
        }
    }

    fn send_to_peer(&mut self, incarnation: Incarnation, worker: u16, peer: NodeId, batch: Batch) -> VecDeque<Effect> {
        let Batch { seq, runs, bytes } = batch;
        let refused = match self.send_batch(incarnation, worker, peer, runs) {
            Ok(sent) => {
                if sent != seq {
                    self.broken(format!("worker {worker} of {incarnation} and its stream to {peer} count differently"));
                }
                if self.cfg.sabotage == Sabotage::AcceptedWhenSent {
                    self.post(incarnation, worker, Mail::Accepted { peer, through: seq });
                }
                return VecDeque::new();
            }
            Err((SendError::NoCredit, runs)) => {
                Input::NoCredit { to: Holder::Peer(peer), batch: Batch { seq, runs, bytes } }
            }
            Err((SendError::NotLive, _)) => {
                self.shared_expired();
                Input::Expired { holder: Holder::Peer(peer) }
            }
        };
        self.core_step(incarnation, worker, refused)
    }

    /// The token is its own identifier.
    fn authenticate(&mut self, incarnation: Incarnation, worker: u16, conn: ConnKey, request: AuthRequest) {
        let takes = self.rng.micros(100, 4000);
        self.after(takes, move |w| {
            let jti = String::from_utf8_lossy(request.password.as_deref().unwrap_or_default()).into_owned();
            let wall = UnixMillis(w.now.as_millis() as u64);
            let good = rookery::auth::admits(&w.node(incarnation.node).meta, BROKER, &jti, None, wall).is_ok();
            let admitted = || Admitted {
                broker: BROKER,
                client: request.client_id.as_str().into(),
                jti: jti.as_str().into(),
                subject: None,
                principal: Principal::Token("a".into()),
                expires: None,
                acl: Arc::new(Acl::new(&["#".into()], &["#".into(), "$events/#".into()], "").expect("valid")),
                settings: Arc::new(Settings { client_events: w.events.is_some(), ..Settings::default() }),
                certificate: None,
            };
            let result = if good { Ok(admitted()) } else { Err(ReasonCode::NOT_AUTHORIZED) };
            w.post(incarnation, worker, Mail::Authenticated { conn, result });
        });
    }

    /// The connection's output is with the socket, or will never be: its claim may go back.
    pub fn flushed(&mut self, incarnation: Incarnation, worker: u16, conn: ConnKey) {
        let Some(it) = self.worker(incarnation, worker) else { return };
        for effect in it.releases.remove(&conn).into_iter().flatten() {
            if let Effect::Release { broker, client, epoch, nonce, leave, .. } = effect {
                self.release_claim(incarnation.node, broker, client, epoch, nonce, leave);
            }
        }
    }
}
