//! A worker's loop. One pass is a *turn*: handle the mail, read the sockets, send batches, write the output.
//!
//! Waking a thread takes more CPU time than delivering a message. So a sleeping worker stores its state in its mailbox. A
//! lightly loaded worker that sends it a small batch uses that state to deliver the batch itself.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::task::waker_ref;
use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, WorkerId};
use rookery_shard::worker_api::InterestChange;
use tokio::runtime::Handle;
use tokio::task::{coop, yield_now};
use tokio::time::{Sleep, sleep, timeout};

use super::arrivals::Arrivals;
use super::due::{Alarm, Traffic};
use super::parked::ParkedSockets;
use super::slots::Slots;
use super::{Input, PROGRESS_EVERY, Shared, Stats};
use crate::core::{ConnKey, ConnectQueues};
use crate::mailbox::{Mail, Mailbox};
use crate::mqtt::codec::ReasonCode;
use crate::serve::Connection;
use crate::transport::Incoming;

/// How often a worker's counters are published.
const STATS_EVERY: Duration = Duration::from_millis(500);
/// If a tick comes this much too late, the process has not run.
const PAUSED_AFTER: Duration = Duration::from_secs(1);
/// How long a stopping worker waits until its clients' sockets are closed.
const DRAIN: Duration = Duration::from_secs(2);
/// A worker has little to do if a turn concerns at most so many connections. It also serves at most so many for a sleeper.
const FEW_CONNECTIONS: usize = 8;
/// Most ready sockets in one turn. Mail and ticks must not wait for all of them.
const SOCKETS_PER_TURN: usize = 128;
/// How long a turn delivers batches, and how long it reads sockets. Sockets that it leaves become a backlog, in which
/// brokers take turns.
pub(super) const LONGEST_STEP: Duration = Duration::from_millis(10);
/// How long a turn works on a backlog of sockets before it looks for those of other brokers.
const BACKLOG_TURN: Duration = Duration::from_millis(2);

/// All state of a worker. One thread at a time has it.
pub(crate) struct Turns {
    pub(super) shared: Shared,
    /// By the slots of their keys.
    connections: Vec<Option<Served>>,
    pub(super) arrivals: Arrivals,
    pub(super) parked: ParkedSockets,
    /// Taken from the mailbox, and not handled yet.
    pub(super) mail: Vec<Mail>,
    /// How many runs of the first batch in `mail` are delivered.
    pub(super) delivered_runs: usize,
    /// The connections whose sockets or timers are ready, each once.
    ready: Slots,
    /// The reason code for clients, once [`Mail::Stop`] has come.
    pub(super) stop: Option<ReasonCode>,
    /// Has the worker's sockets and timers.
    runtime: Handle,
}

struct Served {
    connection: Connection,
    alarm: Arc<Alarm>,
}

/// Sends ticks to the core, and publishes its counters.
pub(super) struct Ticker {
    next: Pin<Box<Sleep>>,
    /// When `next` ends.
    due: Moment,
    stats: Arc<Mutex<(Stats, usize)>>,
    published: Moment,
    /// When the worker's runtime was made.
    made: Moment,
}

impl Ticker {
    pub(super) fn new(stats: Arc<Mutex<(Stats, usize)>>, made: Moment) -> Self {
        Self { next: Box::pin(sleep(Duration::ZERO)), due: made, stats, published: made, made }
    }

    fn tick(&mut self, shared: &Shared) {
        shared.config.progress.fetch_add(1, Ordering::Relaxed);
        if shared.now().since(self.due) >= PAUSED_AFTER {
            shared.step(Input::Resumed);
        }
        shared.step(Input::Tick);
        shared.flush();
        let (now, mut core) = (shared.now(), shared.core.borrow_mut());
        *shared.own_mailbox().connect_queues.lock() = core.connect_queues(now);
        if now.since(self.published) >= STATS_EVERY {
            self.published = now;
            *self.stats.lock() = (core.stats.clone(), core.connections());
            shared.config.services.meter(core.take_traffic());
        }
        self.due = core.next_wakeup().min(now + PROGRESS_EVERY).lazily_since(self.made);
        self.next.set(sleep(self.due.since(now).max(Duration::from_millis(1))));
    }
}

/// Takes the state from the mailbox if the worker's future is dropped while it sleeps. That closes its sockets.
struct Owner(Arc<Mailbox>);

impl Drop for Owner {
    fn drop(&mut self) {
        let turns = self.0.sleeper.lock().take();
        drop(turns);
        *self.0.connect_queues.lock() = ConnectQueues::default();
    }
}

impl Turns {
    pub(super) fn new(shared: Shared) -> Box<Self> {
        let (connections, arrivals, parked, mail, delivered_runs, ready) = Default::default();
        Box::new(Self {
            shared,
            connections,
            arrivals,
            parked,
            mail,
            delivered_runs,
            ready,
            stop: None,
            runtime: Handle::current(),
        })
    }

    /// Takes turns until [`Mail::Stop`] has come, and the sockets are closed.
    pub(super) async fn run(mut self: Box<Self>, mut ticker: Ticker) {
        let owner = Owner(self.shared.mailbox());
        ticker.tick(&self.shared);
        loop {
            self.turn(&mut ticker).await;
            if self.stop.is_some() {
                return self.wind_down(&mut ticker).await;
            }
            if self.has_work() {
                yield_now().await;
                continue;
            }
            let mut awake = Some(self);
            // The waker comes first: whoever finds the state may leave work, and must be able to wake the worker.
            sleep_once(&owner.0, &mut ticker, || *owner.0.sleeper.lock() = awake.take()).await;
            let Some(turns) = awake.or_else(|| owner.0.sleeper.lock().take()) else { return };
            self = turns;
        }
    }

    async fn turn(&mut self, ticker: &mut Ticker) {
        // Only a timer that was polled can end, and a busy worker never sleeps.
        if poll_fn(|cx| Poll::Ready(ticker.next.as_mut().poll(cx).is_ready())).await {
            ticker.tick(&self.shared);
            self.parked.tick();
            self.arrivals.tick();
        }
        self.shared.own_mailbox().take(&mut self.mail, &mut self.ready.recent);
        let is_quiet = self.mail.len() + self.ready.len() <= FEW_CONNECTIONS;
        let has_mail = !self.mail.is_empty();
        self.sweep();
        // A stopping worker also closes the connections that this mail has brought.
        if has_mail && let Some(reason) = self.stop {
            self.close_all(reason);
        }
        if self.has_arrivals() {
            self.serve_arrivals();
        }
        self.read_sockets().await;
        if let Some(sleeper) = self.shared.flush_due(is_quiet && self.due() <= FEW_CONNECTIONS) {
            self.stand_in_for(sleeper);
        }
        for _ in 0..self.next_slice() {
            renew_budget().await;
            self.serve_next_due();
        }
    }

    async fn read_sockets(&mut self) {
        let input_before = self.shared.input_bytes.get();
        self.ready.share_above(SOCKETS_PER_TURN, brokers(&self.shared, &self.connections));
        let sockets = self.ready.len().min(SOCKETS_PER_TURN);
        let time = if self.ready.has_backlog() { BACKLOG_TURN } else { LONGEST_STEP };
        let deadline = (sockets > 1).then(|| self.shared.now() + time);
        for _ in 0..sockets {
            renew_budget().await;
            let Some(slot) = self.ready.take() else { break };
            self.serve(slot, true);
            if self.shared.due.get_mut().has_read_enough(self.shared.input_bytes.get().wrapping_sub(input_before))
                || deadline.is_some_and(|deadline| self.shared.now() >= deadline)
            {
                return self.ready.share_above(0, brokers(&self.shared, &self.connections));
            }
        }
    }

    /// Returns how many connections this turn writes to.
    fn next_slice(&self) -> usize {
        let traffic =
            Traffic { input: self.shared.input_bytes.get(), output: self.shared.core.borrow().output_bytes() };
        self.shared.due.borrow_mut().next_slice(traffic, brokers(&self.shared, &self.connections))
    }

    fn due(&self) -> usize {
        self.shared.due.borrow().len()
    }

    fn has_work(&self) -> bool {
        self.ready.len() > 0 || self.has_work_left() || !self.shared.own_mailbox().is_empty()
    }

    /// Whether something that was handled has consequences that are still to be carried out.
    fn has_work_left(&self) -> bool {
        self.due() > 0 || self.shared.needs_flush() || self.has_arrivals() || !self.mail.is_empty()
    }

    fn serve_next_due(&mut self) {
        if let Some(slot) = self.shared.due.get_mut().take() {
            self.serve(slot, false);
        }
    }

    /// `is_woken`: the slot was taken from `ready`. Only then may its alarm ring again, or it would be there twice.
    fn serve(&mut self, slot: u32, is_woken: bool) {
        // A long round does not mean that the worker is stuck (R4).
        self.shared.config.progress.fetch_add(1, Ordering::Relaxed);
        // An old key may name the slot's next connection, which finds nothing to do.
        let Some(entry) = self.connections.get_mut(slot as usize) else { return };
        let Some(Served { connection, alarm }) = entry else { return };
        let has_rung = is_woken && alarm.reset();
        if connection.poll(&self.shared, has_rung, &mut Context::from_waker(&waker_ref(alarm))).is_ready() {
            *entry = None;
        }
    }

    /// Begins to serve a connection that the core has opened.
    pub(super) fn adopt(&mut self, key: ConnKey, incoming: Incoming) {
        let (slot, alarm) = (key.index as usize, Alarm::new(key.index, self.shared.mailbox()));
        self.connections.resize_with(self.connections.len().max(slot + 1), || None);
        self.connections[slot] = Some(Served { connection: Connection::new(key, incoming), alarm });
        self.ready.recent.push_back(key.index);
    }

    /// Takes the turn of a worker that has got a batch without being woken. Wakes it if that leaves anything to do.
    fn stand_in_for(&mut self, other: WorkerId) {
        let mailbox = &self.shared.config.mailboxes[usize::from(other.0)];
        if !mailbox.with_sleeper(Self::short_turn) {
            return mailbox.ring();
        }
        // The PUBACKs can leave in this turn.
        if self.shared.own_mailbox().take_batches(&mut self.mail) {
            self.sweep();
        }
    }

    /// A turn on another worker's thread. Returns whether all work is done.
    fn short_turn(&mut self) -> bool {
        if !self.shared.own_mailbox().take_batches(&mut self.mail) {
            return false;
        }
        let runtime = self.runtime.clone();
        let _timers_and_tasks = runtime.enter();
        self.sweep();
        (0..FEW_CONNECTIONS).for_each(|_| self.serve_next_due());
        !self.has_work_left()
    }

    /// Applies changes of filters on another thread, unless they would overtake mail or other work. Returns whether it did.
    pub(crate) fn apply_asleep(&mut self, changes: &[InterestChange]) -> bool {
        !self.has_work() && self.shared.core.get_mut().apply_without_effects(changes)
    }

    /// Waits until the sockets are closed.
    async fn wind_down(&mut self, ticker: &mut Ticker) {
        let mailbox = self.shared.mailbox();
        let all_closed = async {
            while self.shared.core.borrow().connections() > 0 || self.has_work_left() {
                if self.has_work() {
                    yield_now().await;
                } else {
                    sleep_once(&mailbox, ticker, || {}).await;
                }
                self.turn(ticker).await;
            }
        };
        if timeout(DRAIN, all_closed).await.is_err() {
            tracing::warn!("some connections did not close in time");
        }
        self.shared.config.services.meter(self.shared.core.borrow_mut().take_traffic());
    }
}

/// Returns a function that finds the broker of a slot.
fn brokers(shared: &Shared, connections: &[Option<Served>]) -> impl Fn(u32) -> Option<BrokerId> {
    move |slot| shared.core.borrow().holding(connections.get(slot as usize)?.as_ref()?.connection.key())?.broker
}

/// The runtime lets a task use only so many sockets before it must yield.
async fn renew_budget() {
    if !coop::has_budget_remaining() {
        yield_now().await;
    }
}

/// Waits until the task is woken for any reason. Calls `falls_asleep` unless there is mail, or a tick is due.
async fn sleep_once(mailbox: &Mailbox, ticker: &mut Ticker, falls_asleep: impl FnOnce()) {
    let mut falls_asleep = Some(falls_asleep);
    poll_fn(|cx| match falls_asleep.take() {
        Some(falls_asleep) if mailbox.poll(cx).is_pending() && ticker.next.as_mut().poll(cx).is_pending() => {
            falls_asleep();
            Poll::Pending
        }
        _ => Poll::Ready(()),
    })
    .await;
}
