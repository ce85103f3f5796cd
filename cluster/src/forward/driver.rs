//! The state that all parts of the driver share, and the live set.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use rookery_base::backoff::Backoff;
use rookery_base::clock::SharedClock;
use rookery_base::ids::{Incarnation, IncarnationNumber, NodeId, WorkerId};
use rookery_base::limits;
use rookery_net::{PeerIdentity, Purpose, SharedPeers};
use rookery_proto::forward::Hello;
use rookery_proto::forward::forward_client::ForwardClient;
use rookery_shard::worker_api::{ClusterEvent, Run, SendError, SharedWorkerPort};
use tokio::task::AbortHandle;
use tonic::transport::Channel;
use tonic::{Code, Extensions, Status};

use super::data_in::Receiver;
use super::data_out::{self, Sender};
use super::interest_driver::{self, InterestState, Serving};
use super::retained::{self, Retained};
use super::stats::Counters;
use super::tunnel::{Replies, Requests, Tunnels};
use super::{ForwardConfig, ForwardStats, interest_out, wire};
use crate::filter_table::FilterTable;
use crate::interest::Input;

/// Pauses before a stream is opened again. A process needs about the first one to start listening. The longest is far
/// shorter than the timeouts of barriers and publishes.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// Time limit for the answer to a call.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

const _: () = assert!(BACKOFF.longest().as_millis() + ANSWER_TIMEOUT.as_millis() < limits::SUBACK_BARRIER.as_millis());

pub(super) struct Inner {
    pub(super) own: Incarnation,
    pub(super) ports: Vec<SharedWorkerPort>,
    pub(super) clock: SharedClock,
    pub(super) counters: Counters,
    pub(super) peers: SharedPeers,
    /// See [`Forward::set_gateways`](super::Forward::set_gateways).
    pub(super) gateways: RwLock<BTreeMap<NodeId, NodeId>>,
    pub(super) tunnels: Tunnels,
    data: tokio::runtime::Handle,
    control: tokio::runtime::Handle,
    live: Mutex<Live>,
    pub(super) interest: Mutex<InterestState>,
    pub(super) filters: FilterTable,
    /// Notified when the exchange must be woken sooner than planned.
    pub(super) interest_timer_set: tokio::sync::Notify,
    pub(super) serving: RwLock<Serving>,
    /// Notified when a peer has acknowledged interest.
    pub(super) acknowledged: tokio::sync::Notify,
    /// Whether the workers have the interest of every live peer.
    pub(super) complete: tokio::sync::watch::Sender<bool>,
    pub(super) retained: Option<Retained>,
    workers: Vec<Worker>,
    /// Streams from peers, by sending worker.
    pub(super) receivers: Mutex<BTreeMap<(Incarnation, WorkerId), Arc<Receiver>>>,
    /// Numbers links and streams. Later ones are larger.
    numbers: AtomicU64,
    stopped: AtomicBool,
}

#[derive(Default)]
struct Live {
    peers: BTreeMap<NodeId, LivePeer>,
    tickers: Vec<AbortHandle>,
}

struct LivePeer {
    incarnation: IncarnationNumber,
    tasks: Vec<AbortHandle>,
}

/// One worker of this node.
#[derive(Default)]
struct Worker {
    /// The last interest list that it has applied.
    seen: AtomicU64,
    links: RwLock<Links>,
}

#[derive(Default)]
struct Links {
    senders: BTreeMap<NodeId, Arc<Sender>>,
    /// For each peer, the interest list that ends its earlier incarnation. Until the worker has applied it, it cannot
    /// send to the new one.
    awaited_tokens: BTreeMap<NodeId, u64>,
}

impl Inner {
    pub(super) fn start(config: ForwardConfig) -> Arc<Self> {
        let count = u16::try_from(config.workers.len()).unwrap_or(u16::MAX);
        let inner = Arc::new(Self {
            own: config.own,
            ports: config.workers,
            clock: config.clock,
            counters: Counters::default(),
            peers: config.peers,
            gateways: RwLock::default(),
            tunnels: Tunnels::default(),
            filters: FilterTable::new(config.seed, config.data.clone()),
            data: config.data,
            control: config.control,
            live: Mutex::default(),
            interest: Mutex::new(InterestState::new(count)),
            interest_timer_set: tokio::sync::Notify::new(),
            serving: RwLock::default(),
            acknowledged: tokio::sync::Notify::new(),
            complete: tokio::sync::watch::Sender::new(false),
            retained: config.retained.map(|store| Retained::new(store, config.own.node)),
            workers: (0..count).map(|_| Worker::default()).collect(),
            receivers: Mutex::default(),
            numbers: AtomicU64::new(1),
            stopped: AtomicBool::new(false),
        });
        let ticker = inner.control.spawn(interest_driver::tick(Arc::clone(&inner)));
        let mut tickers = vec![ticker.abort_handle()];
        if inner.retained.is_some() {
            tickers.push(inner.control.spawn(retained::tick(Arc::clone(&inner))).abort_handle());
            tickers.push(inner.control.spawn(retained::watch_clock(Arc::clone(&inner))).abort_handle());
        }
        inner.live.lock().tickers = tickers;
        inner
    }

    pub(super) fn set_live(self: &Arc<Self>, new: BTreeMap<NodeId, IncarnationNumber>) {
        let mut live = self.live.lock();
        if self.stopped.load(Ordering::Acquire) {
            return;
        }
        live.peers.retain(|node, peer| {
            let stays = new.get(node) == Some(&peer.incarnation);
            if !stays {
                peer.tasks.iter().for_each(AbortHandle::abort);
            }
            stays
        });
        // This comes first, as `retained` requires.
        self.retained_live(&new);
        self.input(Input::Live(new.clone()));
        for (node, incarnation) in new {
            live.peers.entry(node).or_insert_with(|| {
                let tasks = self.open(Incarnation { node, number: incarnation });
                LivePeer { incarnation, tasks }
            });
        }
    }

    pub(super) fn send(&self, worker: WorkerId, peer: NodeId, runs: Vec<Run>) -> Result<u64, (SendError, Vec<Run>)> {
        let Some(own) = self.workers.get(usize::from(worker.0)) else {
            return Err((SendError::NotLive, runs));
        };
        let links = own.links.read();
        let must_wait = links.awaited_tokens.get(&peer).is_some_and(|token| own.seen.load(Ordering::Acquire) < *token);
        match links.senders.get(&peer) {
            Some(sender) if !must_wait => sender.send(runs, &self.counters),
            _ => Err((SendError::NotLive, runs)),
        }
    }

    /// Notes that a worker has a list of changes. Returns the input that tells the exchange.
    pub(super) fn note_seen(&self, worker: WorkerId, token: u64) -> Input {
        if let Some(own) = self.workers.get(usize::from(worker.0)) {
            own.seen.fetch_max(token, Ordering::AcqRel);
        }
        Input::Seen { worker, token }
    }

    pub(super) fn stats(&self) -> ForwardStats {
        let interest = self.interest.lock().stats();
        ForwardStats {
            barriers_passed: interest.barriers_passed,
            barrier_timeouts: interest.barriers_timed_out,
            interest_links_broken: interest.links_broken,
            ..self.counters.read()
        }
    }

    pub(super) fn stop(&self) {
        let mut live = self.live.lock();
        self.stopped.store(true, Ordering::Release);
        live.tickers.drain(..).for_each(|ticker| ticker.abort());
        for peer in std::mem::take(&mut live.peers).values() {
            peer.tasks.iter().for_each(AbortHandle::abort);
        }
        for worker in &self.workers {
            let links = std::mem::take(&mut *worker.links.write());
            for sender in links.senders.values() {
                sender.close();
            }
        }
        let receivers = std::mem::take(&mut *self.receivers.lock());
        receivers.values().for_each(|receiver| receiver.close());
        self.interest.lock().close_all();
    }

    /// Ends an incarnation of a peer. Called with `interest` locked, before the workers get the list that clears it.
    pub(super) fn expire(&self, peer: Incarnation, token: u64) {
        self.receivers.lock().retain(|(origin, _), receiver| {
            if *origin == peer {
                receiver.close();
            }
            *origin != peer
        });
        for (worker, port) in self.workers.iter().zip(&self.ports) {
            let mut links = worker.links.write();
            links.awaited_tokens.insert(peer.node, token);
            // After this, no `Accepted` of that incarnation is posted.
            let sent = links.senders.remove(&peer.node).map_or(0, |sender| sender.close());
            port.post(ClusterEvent::PeerExpired { peer, sent });
        }
    }

    pub(super) fn client(&self, peer: NodeId, purpose: Purpose) -> Result<ForwardClient<Channel>, Status> {
        let channel =
            self.peers.channel(peer, purpose).ok_or_else(|| Status::unavailable("the peer's address is not known"))?;
        Ok(ForwardClient::new(channel)
            .max_decoding_message_size(limits::MAX_GRPC_MESSAGE_BYTES)
            .max_encoding_message_size(limits::MAX_GRPC_MESSAGE_BYTES))
    }

    /// Calls `Data` at `peer` itself.
    pub(super) async fn call_data(&self, peer: NodeId, requests: Requests) -> Result<Replies, Status> {
        let mut client = self.client(peer, Purpose::Data)?;
        // Without the box, the compiler cannot prove that the call is `Send`.
        let call: BoxFuture<'_, _> = Box::pin(client.data(requests));
        Ok(Box::pin(answer(call).await?.into_inner()))
    }

    /// Checks a call: `hello` must name the node in the caller's certificate, as its origin or as a live gateway, and
    /// this node's current incarnation. The origin's incarnation must be live. Calls `then` while the live set is
    /// locked, so that it registers nothing for an incarnation that has ended.
    pub(super) fn admit<T>(
        &self,
        caller: &Extensions,
        hello: &Hello,
        then: impl FnOnce(Incarnation) -> T,
    ) -> Result<T, Status> {
        let origin = wire::origin(hello);
        let live = self.live.lock();
        match caller.get::<PeerIdentity>() {
            Some(PeerIdentity(node)) if *node == origin.node => {}
            Some(PeerIdentity(node)) if node.0 == hello.gateway && live.peers.contains_key(node) => {}
            _ => return Err(Status::permission_denied("the caller's certificate belongs to another node")),
        }
        if hello.version != wire::VERSION {
            return Err(Status::unimplemented("unknown version"));
        }
        if wire::target(hello) != self.own || self.stopped.load(Ordering::Acquire) {
            return Err(Status::failed_precondition("the call is for another incarnation of this node"));
        }
        match live.peers.get(&origin.node) {
            Some(peer) if peer.incarnation == origin.number => Ok(then(origin)),
            Some(peer) if peer.incarnation > origin.number => {
                Err(Status::permission_denied("the caller's incarnation has ended"))
            }
            // This node has not heard of its lease yet, or the lease has expired.
            _ => Err(Status::unavailable("the caller has no live lease")),
        }
    }

    pub(super) fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    fn open(self: &Arc<Self>, peer: Incarnation) -> Vec<AbortHandle> {
        let link = interest_out::run(Arc::clone(self), peer);
        let mut tasks = vec![self.control.spawn(link).abort_handle()];
        if self.retained.is_some() {
            tasks.push(self.control.spawn(retained::run(Arc::clone(self), peer)).abort_handle());
        }
        for (index, worker) in self.workers.iter().enumerate() {
            let sender = Arc::new(Sender::new(WorkerId(index as u16), peer, self.number()));
            worker.links.write().senders.insert(peer.node, Arc::clone(&sender));
            tasks.push(self.data.spawn(data_out::run(Arc::clone(self), sender)).abort_handle());
        }
        tasks
    }

    /// The pauses of this node between attempts to reach a peer.
    pub(super) fn backoff(&self) -> Backoff {
        BACKOFF.with_jitter(self.own.node.0)
    }

    /// Repeats `attempt` for ever, with pauses. The pauses start over after an attempt that was `answered`.
    pub(super) async fn again<F>(&self, peer: Incarnation, purpose: Purpose, mut attempt: impl FnMut() -> F)
    where
        F: Future<Output = Ended>,
    {
        let mut failures = 0;
        loop {
            let Ended { answered, why } = attempt().await;
            if answered {
                failures = 0;
            }
            self.after(peer, purpose, &why);
            tokio::time::sleep(self.backoff().fail(&mut failures)).await;
        }
    }

    fn after(&self, peer: Incarnation, purpose: Purpose, why: &Status) {
        match why.code() {
            // Another process has the address, or one that has stopped. Look up the address again, and reconnect.
            Code::FailedPrecondition => {
                tracing::debug!(%peer, ?purpose, "another incarnation responds");
                self.peers.reset(peer.node, purpose);
            }
            Code::PermissionDenied | Code::Unimplemented | Code::InvalidArgument => {
                tracing::warn!(%peer, ?purpose, error = %why, "another node refuses messages of this one");
                self.peers.reset(peer.node, purpose);
            }
            Code::DeadlineExceeded => {
                tracing::debug!(%peer, ?purpose, "a peer does not respond");
                self.peers.reset(peer.node, purpose);
            }
            _ => tracing::debug!(%peer, ?purpose, error = %why, "the stream to a peer is interrupted"),
        }
    }
}

/// The end of an attempt to keep a stream open.
pub(super) struct Ended {
    pub(super) answered: bool,
    pub(super) why: Status,
}

/// The error if a stream ends without one.
pub(super) fn ended() -> Status {
    Status::unavailable("the peer closed the stream")
}

/// Limits the wait for a peer's first answer.
pub(super) async fn answer<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    tokio::time::timeout(ANSWER_TIMEOUT, call).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))
}
