//! A worker's mailbox: messages from other threads.

mod acceptances;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, IngestId, WorkerId};
use rookery_base::quota::{Holder, Limits, Permit, Quota};
use rookery_shard::ClaimKey;
use rookery_shard::worker_api::{
    ClientKey, ClientScan, ClientsAsked, ClientsFound, ClusterEvent, InterestChange, Run, TapWanted, Tapped, WorkerPort,
};
use rookery_storage::retained::Page;

use self::acceptances::advance_acceptances;
use super::core::{Admitted, ConnKey, ConnectQueues, Logged, Passed, ProgramPublish, Settings, Transport, Verdict};
use super::pipe::Pipe;
use super::transport::Incoming;
use super::worker::Turns;
use crate::core::Addressees;
use crate::mqtt::codec::ReasonCode;

/// A batch from another worker of this node.
#[derive(Debug)]
pub struct LocalBatch {
    /// The worker that sent it.
    pub from: WorkerId,
    /// Its number on the route between the two workers, from 1.
    pub seq: u64,
    /// The publishes.
    pub runs: Vec<Run>,
}

/// Called with the reason code for a program's message.
pub type Published = Box<dyn FnOnce(ReasonCode) + Send>;

/// Called with what a worker knows of the clients that an administrator asked for.
pub type ClientsAnswer = Box<dyn FnOnce(ClientsFound) + Send>;

/// One message to a worker.
pub enum Mail {
    /// From the cluster's drivers.
    Cluster(ClusterEvent),
    /// A new connection. It was accepted `spent` ago; this time counts towards the time limit for its CONNECT.
    Adopt {
        incoming: Incoming,
        from: SocketAddr,
        server_name: Option<Arc<str>>,
        /// Whether that is the name of the listener's default broker, because the client has named none.
        is_default: bool,
        proxy_certified: Option<Arc<str>>,
        transport: Transport,
        spent: Duration,
    },
    /// A new connection from inside the node, for a client that is `admitted` already. `from` and `transport` are those of
    /// the real client.
    AdoptLocal { stream: Pipe, from: SocketAddr, transport: Transport, admitted: Box<Admitted> },
    /// An authenticated connection, handed over by another worker or by the proxy of another node.
    AdoptPassed { incoming: Incoming, passed: Box<Passed> },
    /// A token was checked.
    Authenticated { conn: ConnKey, result: Result<Admitted, ReasonCode> },
    /// Publishes from another worker of this node.
    Local(LocalBatch),
    /// Another worker of this node accepted this worker's batches up to `through`.
    LocalAccepted { from: WorkerId, through: u64 },
    /// Answers an administrator.
    Clients { asked: Arc<ClientsAsked>, answer: ClientsAnswer },
    /// Ends a session that is in its shard, and has no connection.
    Evict {
        /// The client.
        client: ClientKey,
        /// Gets the outcome.
        answer: ClientsAnswer,
    },
    /// The answer to [`super::Services::count_subscribers`].
    Counted { conn: ConnKey, elsewhere: Option<Vec<u32>> },
    /// The store has accepted all batches up to `through`. `batches` of them had to be written to disk first.
    Stored { batches: usize, through: u64 },
    /// A page of retained messages for a subscriber.
    Retained { conn: ConnKey, broker: BrokerId, filter: Arc<str>, page: Page },
    /// The answers to [`super::Services::ask_hook`], by token.
    Hooked(Vec<(u64, Verdict)>),
    /// The answer to [`super::Services::ingest`].
    Ingested { ingest: IngestId, token: u64, logged: Logged },
    /// The log of this ingest is not full any more.
    IngestReady(IngestId),
    /// A program publishes a message without a connection. `answer` gets a reason code once a PUBACK would be sent. (QoS
    /// 0: once the message is on its way.) If the node stops, `answer` is dropped.
    Publish { publish: ProgramPublish, answer: Published },
    /// See [`super::core::Input::Address`]. `answer` gets a reason code once the clients or their shards have it.
    Address { broker: BrokerId, to: Addressees, packet: Bytes, answer: Published },
    /// Revocations, keys or settings of `broker` (`None`: of any broker) may have changed.
    Recheck { broker: Option<BrokerId> },
    /// See [`super::core::Input::Pause`].
    Pause(BrokerId),
    /// Calls back with [`super::core::Core::has_programs`].
    HasPrograms { broker: BrokerId, answer: Box<dyn FnOnce(bool) + Send> },
    /// A broker's limits changed.
    Reconfigured { broker: BrokerId, settings: Arc<Settings> },
    /// Ends every connection.
    CloseAll { reason: ReasonCode },
    /// See [`super::core::Input::Redirect`]. Calls back with [`super::core::Core::claimants`].
    Redirect { most: usize, answer: Box<dyn FnOnce(usize) + Send> },
    /// See [`super::core::Input::EndRedirect`].
    EndRedirect,
    /// See [`super::core::Input::Rebalance`]. Calls back with the number of disconnected clients.
    Rebalance { most: usize, before: Moment, answer: Box<dyn FnOnce(usize) + Send> },
    /// Calls back with [`super::core::Core::claimants`].
    CountClients(Box<dyn FnOnce(usize) + Send>),
    /// Calls back with [`super::core::Core::slow_subscribers`].
    SlowSubscribers { most: usize, answer: Box<dyn FnOnce(Vec<ClaimKey>) + Send> },
    /// Calls back with the result of [`super::core::Core::scan_clients`], and returns the scan.
    Scan { scan: Box<ClientScan>, answer: Box<dyn FnOnce(bool, ClientScan) + Send> },
    /// Calls back with [`super::core::Core::tap`].
    Tap { wanted: Arc<TapWanted>, answer: Box<dyn FnOnce(Tapped) + Send> },
    /// Calls back once all earlier messages are handled.
    Sync(Box<dyn FnOnce() + Send>),
    /// Ends every connection with `reason`, and then the thread.
    Stop { reason: ReasonCode },
}

/// A worker's mailbox. Posting takes one short lock and never waits. The senders bound its size: publishes need credit,
/// programs wait for room, answers belong to connections that asked, and the listeners limit new connections.
pub struct Mailbox {
    queue: Mutex<Queue>,
    /// Counts each broker's [`Mail::Publish`] in the queue.
    publishes: Quota,
    reader: AtomicWaker,
    /// The worker's state, while the worker sleeps.
    pub(crate) sleeper: Mutex<Option<Box<Turns>>>,
    /// The worker updates it at each tick.
    pub(crate) connect_queues: Mutex<ConnectQueues>,
}

impl Default for Mailbox {
    fn default() -> Self {
        let (queue, reader, sleeper, connect_queues) = Default::default();
        let publishes = Quota::new(Limits { broker: Self::MOST_PUBLISHES as u64, ..Limits::NONE });
        Self { queue, publishes, reader, sleeper, connect_queues }
    }
}

/// A sender that finds the queue empty must wake the worker, or take the worker's turn. Later senders rely on that.
#[derive(Default)]
struct Queue {
    mail: Vec<Mail>,
    /// The slots of connections whose sockets or timers are ready.
    woken: Vec<u32>,
    /// The permits for the [`Mail::Publish`] in `mail`.
    rooms: Vec<Permit>,
}

impl Queue {
    fn is_empty(&self) -> bool {
        self.mail.is_empty() && self.woken.is_empty()
    }
}

impl Mailbox {
    /// How many [`Mail::Publish`] each broker may have in the mailbox. A worker reads no sockets between
    /// them, so a long queue would delay other brokers' clients (R21).
    pub const MOST_PUBLISHES: usize = 256;

    /// Waits until the broker may post `count` messages with [`Mailbox::post_publishes`]. The caller needs a timeout,
    /// because the worker may have stopped.
    pub async fn room_for_publishes(&self, broker: BrokerId, count: usize) -> Permit {
        self.publishes.take(Holder::NODE.broker(broker), count.min(Self::MOST_PUBLISHES) as u64).await
    }

    /// Posts a program's messages. They keep their `room` until the worker takes them.
    pub fn post_publishes(&self, room: Permit, mail: Vec<Mail>) {
        if mail.is_empty() {
            return;
        }
        let add = |queue: &mut Queue| {
            queue.mail.extend(mail);
            queue.rooms.push(room);
        };
        if self.add(add) {
            self.ring();
        }
    }

    /// Posts `mail`.
    pub fn post(&self, mail: Mail) {
        if self.post_quietly(mail) {
            self.ring();
        }
    }

    /// Posts several messages, and wakes the worker only once.
    pub fn post_all(&self, mail: impl IntoIterator<Item = Mail>) {
        if self.add(|queue| queue.mail.extend(mail)) {
            self.ring();
        }
    }

    /// Posts `mail` without waking the worker. Returns `true` if the caller must wake it, or take its turn.
    #[must_use]
    pub(crate) fn post_quietly(&self, mail: Mail) -> bool {
        self.add(|queue| queue.mail.push(mail))
    }

    pub(crate) fn post_woken(&self, slot: u32) {
        if self.add(|queue| queue.woken.push(slot)) {
            self.ring();
        }
    }

    /// Returns whether the queue was empty, and is not any more.
    fn add(&self, add: impl FnOnce(&mut Queue)) -> bool {
        let mut queue = self.queue.lock();
        let was_empty = queue.is_empty();
        add(&mut queue);
        was_empty && !queue.is_empty()
    }

    /// Wakes the worker, if it sleeps.
    pub(crate) fn ring(&self) {
        self.reader.wake();
    }

    /// Calls `work` with the worker's state. `false` if the worker is awake, or another thread has its state.
    pub(crate) fn with_sleeper(&self, work: impl FnOnce(&mut Turns) -> bool) -> bool {
        self.sleeper.try_lock().is_some_and(|mut sleeper| sleeper.as_deref_mut().is_some_and(work))
    }

    /// Whether so many CONNECTs of the broker wait at this worker that further handshakes should wait too (R21).
    pub fn is_backlogged(&self, broker: BrokerId) -> bool {
        self.connect_queues.lock().backlogged.contains(&broker)
    }

    /// Whether a client of the broker has just given up while its CONNECT waited at this worker.
    pub fn is_impatient(&self, broker: BrokerId) -> bool {
        self.connect_queues.lock().impatient.contains(&broker)
    }

    /// Whether the mailbox is empty.
    pub fn is_empty(&self) -> bool {
        self.queue.lock().is_empty()
    }

    /// Ready if the mailbox is not empty. Wakes only the task that polled last.
    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        self.reader.register(cx.waker());
        if self.is_empty() { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Moves everything to these lists. While `mail` has something left, only acceptances are added to it, at its front.
    pub(crate) fn take(&self, mail: &mut Vec<Mail>, woken: &mut VecDeque<u32>) {
        let mut queue = self.queue.lock();
        woken.extend(queue.woken.drain(..));
        if !mail.is_empty() {
            return advance_acceptances(mail, &mut queue.mail);
        }
        mem::swap(&mut queue.mail, mail);
        let rooms = mem::take(&mut queue.rooms);
        // Unlock first, because releasing the permits wakes senders that need the lock.
        drop(queue);
        drop(rooms);
    }

    /// Takes the mail only if all of it is batches and confirmations from other workers, no socket is ready, and `into`
    /// is empty. Returns whether it took the mail.
    pub(crate) fn take_batches(&self, into: &mut Vec<Mail>) -> bool {
        let mut queue = self.queue.lock();
        let is_batch = |mail: &Mail| matches!(mail, Mail::Local(_) | Mail::LocalAccepted { .. });
        let takes = into.is_empty() && queue.woken.is_empty() && queue.mail.iter().all(is_batch);
        if takes {
            mem::swap(&mut queue.mail, into);
        }
        takes
    }

    /// Waits until there is a message, then moves all messages to `into`, which must be empty. For one reader at a time.
    pub async fn collect(&self, into: &mut Vec<Mail>) {
        poll_fn(|cx| self.poll(cx)).await;
        self.take(into, &mut VecDeque::new());
    }
}

impl WorkerPort for Mailbox {
    fn post(&self, event: ClusterEvent) {
        Mailbox::post(self, Mail::Cluster(event));
    }

    fn post_all(&self, events: Vec<ClusterEvent>) {
        Mailbox::post_all(self, events.into_iter().map(Mail::Cluster));
    }

    fn apply_asleep(&self, changes: &[InterestChange]) -> bool {
        self.with_sleeper(|sleeper| sleeper.apply_asleep(changes))
    }
}
