//! Receives the stream of batches from one worker of a peer.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use rookery_base::ids::{Incarnation, WorkerId};
use rookery_proto::forward::data_request::Kind;
use rookery_proto::forward::{Batch, DataReply, DataRequest, Hello};
use rookery_shard::worker_api::{ClusterEvent, ForwardedBatch, Receipt, Run};
use tokio::sync::Notify;
use tonic::{Extensions, Status};

use super::driver::{Inner, answer};
use super::inbox::{Arrival, Inbox};
use super::outbox::cost;
use super::tunnel::Replies;
use super::wire;

/// While batches keep arriving, an acknowledgement is sent after this many.
const BATCHES_PER_REPLY: u32 = 16;

/// The state of one stream: it belongs to a worker and the incarnation of its node. It outlives connections.
pub(super) struct Receiver {
    origin: Incarnation,
    worker: WorkerId,
    /// Held while a batch is numbered and posted, so that batches of an old and a new connection keep their order. It
    /// is separate from `state`, because a worker may finish a batch while others are still being posted to.
    delivery: Mutex<()>,
    state: Mutex<State>,
}

struct State {
    inbox: Inbox,
    /// The sender's number for this stream, see `Hello.stream`.
    stream: u64,
    /// Number of the current connection.
    session: u64,
    /// Wakes the current connection.
    wake: Arc<Notify>,
    closed: bool,
}

impl Receiver {
    fn new(origin: Incarnation, worker: WorkerId, hello: &Hello) -> Self {
        let inbox = Inbox::new(hello.first);
        let state = State { inbox, stream: hello.stream, session: 0, wake: Arc::default(), closed: false };
        Self { origin, worker, delivery: Mutex::new(()), state: Mutex::new(state) }
    }

    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.wake.notify_one();
    }

    /// Replaces the current connection by a new one.
    fn begin(&self, hello: &Hello) -> Result<(u64, Arc<Notify>), Status> {
        let mut state = self.state.lock();
        if hello.stream < state.stream {
            return Err(Status::aborted("a newer stream has replaced this one"));
        }
        if hello.stream > state.stream {
            state.stream = hello.stream;
            state.inbox = Inbox::new(hello.first);
        }
        state.wake.notify_one();
        state.session += 1;
        state.wake = Arc::default();
        Ok((state.session, Arc::clone(&state.wake)))
    }

    fn done(&self, stream: u64, seq: u64) {
        let mut state = self.state.lock();
        if state.stream == stream && state.inbox.on_done(seq) {
            state.wake.notify_one();
        }
    }
}

impl State {
    fn check(&self, session: u64) -> Result<(), Status> {
        if self.closed {
            return Err(Status::permission_denied("the caller's incarnation has ended"));
        }
        if self.session != session {
            return Err(Status::aborted("a newer connection has replaced this one"));
        }
        Ok(())
    }
}

/// Answers a call of `Data`. The stream of replies also reads the batches and passes them on, so that no other task is
/// needed.
pub(super) async fn serve(
    inner: Arc<Inner>,
    caller: Extensions,
    mut requests: BoxStream<'static, Result<DataRequest, Status>>,
) -> Result<Replies, Status> {
    let Some(DataRequest { kind: Some(Kind::Hello(hello)) }) = answer(requests.try_next()).await? else {
        return Err(Status::invalid_argument("the first message is not Hello"));
    };
    let worker = u16::try_from(hello.worker).map_err(|_| Status::invalid_argument("no such worker"))?;
    let receiver = inner.admit(&caller, &hello, |origin| {
        let key = (origin, WorkerId(worker));
        let new = || Arc::new(Receiver::new(origin, WorkerId(worker), &hello));
        Arc::clone(inner.receivers.lock().entry(key).or_insert_with(new))
    })?;
    let (session, wake) = receiver.begin(&hello)?;
    inner.counters.streams_opened.add(1);
    let served = Served { inner, receiver, session, wake, requests, told: None, since: 0 };
    Ok(stream::unfold(Some(served), |served| async { served?.next().await }).boxed())
}

struct Served {
    inner: Arc<Inner>,
    receiver: Arc<Receiver>,
    session: u64,
    wake: Arc<Notify>,
    requests: BoxStream<'static, Result<DataRequest, Status>>,
    /// The last acknowledgement on this connection.
    told: Option<u64>,
    /// Batches since then.
    since: u32,
}

impl Served {
    async fn next(mut self) -> Option<(Result<DataReply, Status>, Option<Self>)> {
        match self.reply().await {
            Ok(Some(reply)) => Some((Ok(reply), Some(self))),
            Ok(None) => None,
            Err(status) => Some((Err(status), None)),
        }
    }

    /// Handles batches until a reply is due. `None` when the caller has ended the call.
    async fn reply(&mut self) -> Result<Option<DataReply>, Status> {
        loop {
            let reply = {
                let state = self.receiver.state.lock();
                state.check(self.session)?;
                state.inbox.reply()
            };
            let due = self.told != Some(reply.accepted);
            let now = due && (self.told.is_none() || self.since >= BATCHES_PER_REPLY);
            let request = tokio::select! {
                biased;
                request = self.requests.try_next(), if !now => request?,
                () = std::future::ready(()), if due => {
                    self.told = Some(reply.accepted);
                    self.since = 0;
                    return Ok(Some(wire::reply(reply)));
                }
                () = self.wake.notified() => continue,
            };
            match request {
                Some(DataRequest { kind: Some(Kind::Batch(batch)) }) => self.on_batch(batch)?,
                Some(_) => return Err(Status::invalid_argument("not a batch")),
                None => return Ok(None),
            }
        }
    }

    fn on_batch(&mut self, Batch { seq, runs }: Batch) -> Result<(), Status> {
        self.since += 1;
        let runs = wire::runs(runs);
        let receiver = &self.receiver;
        let order = receiver.delivery.lock();
        let stream = {
            let mut state = receiver.state.lock();
            state.check(self.session)?;
            match state.inbox.on_batch(seq, cost(&runs)) {
                Ok(Arrival::New) => state.stream,
                Ok(Arrival::Seen) => {
                    self.inner.counters.duplicates.add(1);
                    return Ok(());
                }
                Err(violation) => return Err(Status::invalid_argument(violation.to_string())),
            }
        };
        self.count(&runs);
        self.hand_on(stream, seq, runs);
        drop(order);
        Ok(())
    }

    fn hand_on(&self, stream: u64, seq: u64, runs: Vec<Run>) {
        let mut workers = self.inner.serving.read().of(&runs);
        let kept = self.inner.retained.as_ref().filter(|_| runs.iter().any(|run| !run.retained.is_empty()));
        if workers.is_empty() && runs.iter().any(|run| run.count > 0) {
            // Messages for shared subscriptions whose last members here have left: some worker must direct them to
            // other members.
            workers.push(WorkerId(0));
        }
        let parties = workers.len() + usize::from(kept.is_some());
        if parties == 0 {
            self.receiver.done(stream, seq);
            return;
        }
        let receiver = Arc::clone(&self.receiver);
        let receipt = Receipt::new(parties, Box::new(move || receiver.done(stream, seq)));
        let (origin, worker) = (self.receiver.origin, self.receiver.worker);
        let batch = Arc::new(ForwardedBatch { origin, worker, seq, runs, workers, receipt });
        let post = || {
            for worker in &batch.workers {
                self.inner.ports[usize::from(worker.0)].post(ClusterEvent::Forwarded(Arc::clone(&batch)));
            }
        };
        match kept {
            Some(kept) => kept.take(&batch, post),
            None => post(),
        }
    }

    fn count(&self, runs: &[Run]) {
        let counters = &self.inner.counters;
        counters.batches_received.add(1);
        counters.messages_received.add(runs.iter().map(|run| u64::from(run.count)).sum());
        counters.bytes_received.add(runs.iter().map(|run| run.body.len() as u64).sum());
    }
}
