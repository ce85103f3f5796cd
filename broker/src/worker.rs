//! A worker: a thread with its own single-threaded runtime. It owns its sockets and its [`Core`], and performs the
//! core's effects.

mod arrivals;
mod clients;
mod due;
mod feeds;
mod mail;
mod parked;
mod programs;
mod slots;
mod turns;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::blocking::spawn_blocking;
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::ids::{Incarnation, NodeId, WorkerId};
use rookery_base::threads;
use rookery_shard::worker_api::{Holder, SendError, Sharding};
use tokio::runtime::LocalOptions;
use tokio::sync::oneshot;

use self::due::{Due, READ_AHEAD_BYTES};
use self::turns::Ticker;
pub(crate) use self::turns::Turns;
use super::budgets::WorkerBudget;
use super::core::{Backlog, Batch, ConnKey, Core, Effect, Input, Stats, Usage};
use super::mailbox::{ClientsAnswer, LocalBatch, Mail, Mailbox, Published};
use super::retained::Keeper;
use super::{Accountant, Services};

/// What a worker is started with.
pub struct WorkerConfig {
    /// The worker's ID.
    pub id: WorkerId,
    /// The node's incarnation.
    pub incarnation: Incarnation,
    /// The rest of the node.
    pub services: Arc<dyn Services>,
    /// The shards that have the queues of sessions.
    pub sharding: Arc<dyn Sharding + Send + Sync>,
    /// The mailboxes of all workers of the node, including this one, by ID.
    pub mailboxes: Vec<Arc<Mailbox>>,
    /// The clock.
    pub clock: SharedClock,
    /// Secret seed for hashing topics.
    pub seed: u64,
    /// Adds up the buffered bytes of all workers.
    pub accountant: Arc<Accountant>,
    /// The worker increments this about once per `PROGRESS_EVERY`, which proves that it is not stuck (R4).
    pub progress: Arc<AtomicU64>,
}

/// About how often an idle worker reports progress. Short compared to `limits::LEASE_RENEW_EVERY`.
pub const PROGRESS_EVERY: Duration = Duration::from_millis(500);
/// What the names of the workers' threads begin with.
pub const WORKER_THREADS: &str = "worker-";

/// A running worker.
pub struct Worker {
    mailbox: Arc<Mailbox>,
    stats: Arc<Mutex<(Stats, usize)>>,
    runs: Runs,
}

/// Where a worker runs.
enum Runs {
    Thread(JoinHandle<()>),
    /// In a future, which drops the sender when it ends.
    Future(oneshot::Receiver<()>),
}

/// A recent copy of a worker's counters and its number of connections. Cheap to clone.
#[derive(Clone)]
pub struct WorkerStats(Arc<Mutex<(Stats, usize)>>);

impl WorkerStats {
    /// Reads them.
    pub fn read(&self) -> (Stats, usize) {
        self.0.lock().clone()
    }

    /// The clients that wait for admission.
    pub fn backlog(&self) -> Backlog {
        self.0.lock().0.backlog
    }
}

impl Worker {
    /// Starts the thread.
    ///
    /// # Errors
    /// The thread or its runtime cannot be created.
    pub fn start(config: WorkerConfig) -> io::Result<Self> {
        let mailbox = config.mailboxes[usize::from(config.id.0)].clone();
        let stats = Arc::new(Mutex::new((Stats::default(), 0)));
        let published = stats.clone();
        // The runtime cannot move between threads, so the worker's thread creates it.
        let (tell, made) = mpsc::sync_channel(1);
        let thread = threads::spawn(&format!("{WORKER_THREADS}{}", config.id), move || {
            let made = config.clock.now();
            match tokio::runtime::Builder::new_current_thread().enable_all().build_local(LocalOptions::default()) {
                Ok(runtime) => {
                    drop(tell);
                    // The runtime wakes a task without a system call, but not the future that it blocks on.
                    if let Err(error) = runtime.block_on(runtime.spawn_local(run(config, published, made))) {
                        std::panic::resume_unwind(error.into_panic());
                    }
                }
                // The caller waits for it.
                Err(error) => drop(tell.send(error)),
            }
        })?;
        match made.recv() {
            Ok(error) => Err(error),
            Err(mpsc::RecvError) => Ok(Self { mailbox, stats, runs: Runs::Thread(thread) }),
        }
    }

    /// Starts no thread: the worker and its connections run while the returned future is polled. For the simulator.
    pub fn without_thread(config: WorkerConfig) -> (Self, impl Future<Output = ()>) {
        let mailbox = config.mailboxes[usize::from(config.id.0)].clone();
        let stats = Arc::new(Mutex::new((Stats::default(), 0)));
        let (published, (running, ended)) = (stats.clone(), oneshot::channel());
        let work = async move {
            let made = config.clock.now();
            run(config, published, made).await;
            drop(running);
        };
        (Self { mailbox, stats, runs: Runs::Future(ended) }, work)
    }

    /// Its mailbox.
    pub fn mailbox(&self) -> &Arc<Mailbox> {
        &self.mailbox
    }

    /// A handle to its counters.
    pub fn stats(&self) -> WorkerStats {
        WorkerStats(self.stats.clone())
    }

    /// Waits until the worker has ended after [`Mail::Stop`].
    pub async fn ended(self) {
        match self.runs {
            Runs::Thread(_) => drop(spawn_blocking(move || self.join()).await),
            Runs::Future(ended) => drop(ended.await),
        }
    }

    /// Blocks until the worker's thread has ended after [`Mail::Stop`].
    pub fn join(self) {
        if let Runs::Thread(thread) = self.runs
            && thread.join().is_err()
        {
            tracing::error!("a worker panicked");
        }
    }
}

/// The state that the connections of one worker share. Borrows are short, and never held across an await.
pub(super) struct Shared {
    pub core: RefCell<Core>,
    pub buffer: RefCell<Vec<u8>>,
    effects: RefCell<Vec<Effect>>,
    dirty: RefCell<Vec<ConnKey>>,
    usage: RefCell<Vec<Usage>>,
    due: RefCell<Due>,
    /// Counts the bytes from clients, workers and nodes. It wraps.
    input_bytes: Cell<usize>,
    releases: RefCell<BTreeMap<ConnKey, Vec<Effect>>>,
    /// Whether the current flush may send one small batch without waking its receiver.
    may_stand_in: Cell<bool>,
    /// The receiver of that batch. This worker must take its turn, or wake it.
    unwoken: Cell<Option<WorkerId>>,
    /// Callbacks of [`Mail::Clients`] that wait until a client is disconnected. The core refuses more than it can handle.
    kicks: RefCell<BTreeMap<u64, ClientsAnswer>>,
    /// Callbacks of [`Mail::Publish`]. Their callers bound their number.
    programs: RefCell<BTreeMap<u64, Published>>,
    next_ticket: Cell<u64>,
    /// Batches that the store has received but not yet written to disk.
    pub(super) storing: Cell<usize>,
    pub(super) config: WorkerConfig,
}

impl Shared {
    /// Runs one step of the core, and performs its effects.
    pub fn step(&self, input: Input<'_>) {
        let bytes = match &input {
            Input::Read { bytes, .. } => bytes.len(),
            Input::Forwarded { runs, .. } => runs.iter().map(|run| run.body.len()).sum(),
            // Their sizes are not at hand.
            Input::Publish { .. }
            | Input::Address { .. }
            | Input::Will { .. }
            | Input::Events(_)
            | Input::Hooked(_) => READ_AHEAD_BYTES,
            _ => 0,
        };
        self.input_bytes.set(self.input_bytes.get().wrapping_add(bytes));
        let now = self.config.clock.now();
        {
            let mut effects = self.effects.borrow_mut();
            self.core.borrow_mut().step(now, input, self.config.services.view(), &mut effects);
        }
        self.perform();
    }

    fn perform(&self) {
        while !self.effects.borrow().is_empty() {
            let effects = self.effects.take();
            for effect in self.keep_retained(effects) {
                self.perform_one(effect);
            }
        }
        self.wake_dirty();
        self.settle();
    }

    /// Sends pending reports to the node's accountant.
    pub fn settle(&self) {
        let mut core = self.core.borrow_mut();
        if !core.has_usage() {
            return;
        }
        let mut usage = self.usage.borrow_mut();
        core.take_usage(&mut usage);
        for usage in usage.drain(..) {
            core.set_memory_limit(usage.broker, self.config.accountant.report(self.config.id, usage));
        }
    }

    pub(super) fn perform_one(&self, effect: Effect) {
        let services = &self.config.services;
        let worker = self.config.id;
        match effect {
            Effect::Authenticate { conn, request } => match services.recognise(&request) {
                Some(admitted) => self.go_on(Input::Authenticated { conn, result: Ok(admitted) }),
                None => services.clone().authenticate(self.mailbox(), conn, *request),
            },
            Effect::Claim(request) => services.claim(request),
            Effect::Abandon { broker, client, nonce } => services.abandon(broker, client, nonce),
            Effect::Release { broker, client, epoch, nonce, leave, after: None } => {
                services.release(broker, client, epoch, nonce, leave);
            }
            Effect::Release { after: Some(conn), .. } => {
                self.releases.borrow_mut().entry(conn).or_default().push(effect);
            }
            Effect::Subscribe { broker, filter, need, token } => {
                services.subscribe(worker, broker, filter, need, token)
            }
            Effect::Unsubscribe { broker, filter, need } => services.unsubscribe(worker, broker, filter, need),
            Effect::UnsubscribeSoon { broker, filter } => services.unsubscribe_soon(worker, broker, filter),
            Effect::CountSubscribers { conn, broker, filters } => {
                services.clone().count_subscribers(self.mailbox(), conn, broker, filters);
            }
            Effect::InterestSeen { token } => services.interest_seen(worker, token),
            Effect::Send { to: Holder::Worker(to), batch } => self.post(to, batch),
            Effect::Send { to: Holder::Peer(peer), batch } => self.send(peer, batch),
            Effect::Send {
                to: Holder::Shard(_) | Holder::FullQueues(_) | Holder::SlowQueues(_) | Holder::Fanout(..),
                ..
            }
            | Effect::Feed { .. }
            | Effect::Consume { .. }
            | Effect::ReadDropped { .. } => self.tell_feeds(effect),
            Effect::Progress { nonce, epoch, progress } => services.progress(nonce, epoch, *progress),
            Effect::Send { to: Holder::Store, batch } => self.keep_batch(Vec::new(), batch),
            Effect::ReadRetained { conn, broker, filter, after, most } => {
                self.read_retained(conn, broker, filter, after, most);
            }
            Effect::Close { conn } => self.due.borrow_mut().add(conn.index),
            Effect::Persist(changes) => services.persist(changes),
            Effect::Recall { broker, client, nonce } => services.recall(broker, client, nonce),
            Effect::Kicked { ticket, kicked } => self.kicked(ticket, kicked),
            Effect::AskHook(messages) => services.clone().ask_hook(self.mailbox(), messages),
            Effect::Ingest { ingest, token, batch } => services.ingest(self.mailbox(), ingest, token, batch),
            Effect::Published { ticket, reason } => self.published(ticket, reason),
            Effect::Report { nonce, report } => services.report(nonce, report),
            Effect::EventsPublished(answer) => services.events_published(answer),
            Effect::TimeWill { token, time } => services.will_timed(token, time),
            Effect::WillPublished { token } => services.will_published(token),
            Effect::WillRefused { token } => services.will_refused(token),
        }
    }

    fn post(&self, to: WorkerId, Batch { seq, runs, bytes }: Batch) {
        let mailbox = &self.config.mailboxes[usize::from(to.0)];
        if !mailbox.post_quietly(Mail::Local(LocalBatch { from: self.config.id, seq, runs })) {
            return;
        }
        if bytes <= SMALL_BATCH_BYTES && self.may_stand_in.take() {
            self.unwoken.set(Some(to));
        } else {
            mailbox.ring();
        }
    }

    fn send(&self, peer: NodeId, batch: Batch) {
        let to = Holder::Peer(peer);
        let refused = if self.core.borrow().has_credit(to) {
            let Batch { seq, runs, bytes } = batch;
            match self.config.services.send(self.config.id, peer, runs) {
                Ok(sent) => {
                    // The core and the stream must give a batch the same number. Otherwise publishes would be
                    // acknowledged too early or never.
                    if sent != seq {
                        tracing::error!(peer = %peer, sent, seq, "the worker and the stream number a batch differently: please report this");
                    }
                    return;
                }
                Err((SendError::NoCredit, runs)) => Input::NoCredit { to, batch: Batch { seq, runs, bytes } },
                Err((SendError::NotLive, _)) => Input::Expired { holder: to },
            }
        } else {
            Input::NoCredit { to, batch }
        };
        self.go_on(refused);
    }

    /// Runs a step of the core while effects are being performed. The new effects are performed after the current ones.
    fn go_on(&self, input: Input<'_>) {
        let now = self.config.clock.now();
        let mut effects = self.effects.borrow_mut();
        self.core.borrow_mut().step(now, input, self.config.services.view(), &mut effects);
    }

    /// The connection's output is flushed, or never will be. Releases its claim.
    pub fn flushed(&self, conn: ConnKey) {
        for effect in self.releases.borrow_mut().remove(&conn).into_iter().flatten() {
            if let Effect::Release { broker, client, epoch, nonce, leave, .. } = effect {
                self.config.services.release(broker, client, epoch, nonce, leave);
            }
        }
    }

    /// Cleans up after a connection that ends.
    pub fn forget(&self, conn: ConnKey) {
        self.flushed(conn);
        self.step(Input::Closed { conn });
        self.flushed(conn);
    }

    /// A new number that ties a callback to the core's answer.
    fn ticket(&self) -> u64 {
        self.next_ticket.replace(self.next_ticket.get() + 1)
    }

    fn wake_dirty(&self) {
        let mut dirty = self.dirty.borrow_mut();
        self.core.borrow_mut().take_dirty(&mut dirty);
        let mut due = self.due.borrow_mut();
        dirty.drain(..).for_each(|conn| due.add(conn.index));
    }

    fn needs_flush(&self) -> bool {
        let core = self.core.borrow();
        core.has_batches() || core.has_refusals() || core.has_broadcast()
    }

    /// Flushes, if there is a need. With `may_stand_in`, it may return a worker that has got a batch, and was not woken.
    fn flush_due(&self, may_stand_in: bool) -> Option<WorkerId> {
        if self.needs_flush() {
            self.may_stand_in.set(may_stand_in);
            self.flush();
            self.may_stand_in.set(false);
            if self.core.borrow().has_broadcast() {
                self.step(Input::NextTurn);
            }
        }
        self.unwoken.take()
    }

    /// Sends the collected messages to other workers and nodes.
    pub(super) fn flush(&self) {
        let now = self.config.clock.now();
        self.core.borrow_mut().flush(now, &mut self.effects.borrow_mut());
        self.perform();
        let refusals = self.core.borrow_mut().take_refusals();
        refusals.into_iter().for_each(|refusal| self.config.services.refused(refusal));
    }

    /// Now.
    pub fn now(&self) -> Moment {
        self.config.clock.now()
    }

    pub(super) fn mailbox(&self) -> Arc<Mailbox> {
        self.own_mailbox().clone()
    }

    fn own_mailbox(&self) -> &Arc<Mailbox> {
        &self.config.mailboxes[usize::from(self.config.id.0)]
    }
}

/// A larger batch is worth waking its receiver.
const SMALL_BATCH_BYTES: usize = 4 << 10;
/// Most bytes in one read.
const READ_BYTES: usize = 128 << 10;

/// `made` is when the runtime was made.
async fn run(config: WorkerConfig, stats: Arc<Mutex<(Stats, usize)>>, made: Moment) {
    let mut core = Core::new(config.id, config.incarnation, config.seed, config.sharding.clone());
    core.share_quota(config.services.quota());
    core.share_budget(Arc::new(WorkerBudget::new(config.services.budgets().clone())));
    core.limit_caches(config.accountant.cache_bytes() / config.mailboxes.len());
    core.share_bodies(Arc::new(config.accountant.bodies.clone()));
    if let Some(bulletin) = config.services.bulletin() {
        core.publish_figures(bulletin);
    }
    if let Some(keeper) = Keeper::of(&config) {
        core.retain(Arc::new(keeper));
    }
    let shared = Shared {
        core: RefCell::new(core),
        buffer: RefCell::new(vec![0; READ_BYTES]),
        effects: RefCell::default(),
        dirty: RefCell::default(),
        usage: RefCell::default(),
        due: RefCell::default(),
        input_bytes: Cell::new(0),
        releases: RefCell::default(),
        may_stand_in: Cell::new(false),
        unwoken: Cell::new(None),
        kicks: RefCell::default(),
        programs: RefCell::default(),
        next_ticket: Cell::new(0),
        storing: Cell::new(0),
        config,
    };
    Turns::new(shared).run(Ticker::new(stats, made)).await;
}
