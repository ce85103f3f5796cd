//! Driver of the claims protocol: workers claim client IDs through [`Claims`], and the leader of each shard revokes
//! claims and publishes wills (R4, R5). The decisions are made in [`protocol`], without I/O.
//!
//! A claim of a free client ID costs one commit, shared with other claims of the same moment. A takeover costs the
//! claim's commit, a notice to the holder, the release's commit, and a notice to the new connection. None of these
//! steps waits for a timer. If this node did not know of the holder's claim yet, it costs one more commit.
//!
//! Notices may be lost: revocations are repeated until the claim is released, and waiting claims are proposed again.
//! All proposals go through numbered streams, one for each shard (R13).

mod lead;
mod local_shards;
mod migrate;
mod permits;
pub mod protocol;
mod queries;
mod streams;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_resting;
#[cfg(test)]
mod tests_wills;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::consensus::SharedConsensus;
use rookery_base::ids::{BrokerId, ClientId, Epoch, GroupId, NodeId, Nonce, SessionId, WorkerId};
use rookery_shard::worker_api::{ClaimEvent, ClaimRequest, ClusterEvent, Leave, Report, SharedWorkerPort};
use rookery_shard::{ClaimKey, Progress};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinSet;

pub use self::local_shards::LocalShards;
use self::permits::{Decision, Permit};
use self::protocol::leader::{self, Leader};
use self::protocol::notices::NoticeQueues;
use self::protocol::permits::Applicants;
use self::protocol::registry::{self, Action, Bounds, Purpose, Registry, Request};
use self::protocol::stream::Answer;
use self::streams::Streams;
use crate::control::{ClaimsPort, Notice, SharedControl, SharedMeta};
use crate::feeds::Feeds;
use crate::leases::driver::Lease;

/// The bounds on this node's claims.
const BOUNDS: Bounds = Bounds { pending: 131_072, releasing: 1 << 20, resting: 65_536 };

/// Counts since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClaimStats {
    /// Of the claims of this node's connections.
    pub own: registry::Stats,
    /// Of the shards that this node has led.
    pub led: leader::Stats,
    /// SUBSCRIBEs refused because the broker's sessions have reached their limit of filter bytes.
    pub filters_refused: u64,
    /// Notices dropped because their node was too slow.
    pub notices_dropped: u64,
}

/// The claims of this node's connections, and the shards that it leads. Cheap to clone. Methods that are not async
/// never block.
#[derive(Clone)]
pub struct Claims(Arc<Inner>);

struct Inner {
    node: NodeId,
    clock: SharedClock,
    consensus: SharedConsensus,
    meta: SharedMeta,
    control: SharedControl,
    lease: Lease,
    shards: LocalShards,
    runtime: Handle,
    ports: RwLock<Vec<Option<SharedWorkerPort>>>,
    /// Set before the workers start.
    feeds: OnceLock<Feeds>,
    registry: Mutex<Registry>,
    /// Wakes the task that waits for the registry's timer.
    timer_set: Notify,
    streams: Streams,
    applicants: Mutex<Applicants<Decision>>,
    /// Events to be posted to workers. Bounded by the number of claims, and by the size of notices.
    outgoing: Mutex<Vec<(WorkerId, ClaimEvent)>>,
    /// Wakes the task that posts them.
    has_outgoing: Notify,
    leader: Mutex<Leader>,
    /// The term of this node's last linearizable read as the leader, by shard.
    read_in_term: Mutex<BTreeMap<GroupId, u64>>,
    notices: Mutex<NoticeQueues>,
    filters_refused: AtomicU64,
    notices_dropped: AtomicU64,
    tasks: Mutex<JoinSet<()>>,
}

impl Claims {
    /// Starts the driver on the current tokio runtime, which must be that of the shards (R18). `shards` must
    /// have created the replicas of this node's shards.
    pub fn start(
        node: NodeId,
        clock: SharedClock,
        consensus: SharedConsensus,
        meta: SharedMeta,
        control: SharedControl,
        lease: Lease,
        shards: LocalShards,
    ) -> Self {
        let inner = Inner {
            node,
            streams: Streams::new(
                node,
                clock.clone(),
                consensus.clone(),
                meta.clone(),
                control.clone(),
                shards.clone(),
                Handle::current(),
            ),
            clock,
            applicants: Mutex::default(),
            outgoing: Mutex::default(),
            has_outgoing: Notify::new(),
            leader: Mutex::default(),
            read_in_term: Mutex::default(),
            notices: Mutex::default(),
            consensus,
            meta,
            control,
            lease,
            shards,
            runtime: Handle::current(),
            ports: RwLock::default(),
            feeds: OnceLock::new(),
            registry: Mutex::new(Registry::new(BOUNDS)),
            timer_set: Notify::new(),
            filters_refused: AtomicU64::new(0),
            notices_dropped: AtomicU64::new(0),
            tasks: Mutex::default(),
        };
        let sessions = Self(Arc::new(inner));
        let mut tasks = sessions.0.tasks.lock();
        tasks.spawn(sessions.clone().watch_incarnation());
        tasks.spawn(sessions.clone().lead());
        tasks.spawn(sessions.clone().run_timer());
        tasks.spawn(sessions.clone().post_outgoing());
        drop(tasks);
        sessions
    }

    /// Sets the mailbox of a worker.
    pub fn attach(&self, worker: WorkerId, port: SharedWorkerPort) {
        let mut ports = self.0.ports.write();
        let at = usize::from(worker.0);
        if ports.len() <= at {
            ports.resize_with(at + 1, || None);
        }
        ports[at] = Some(port);
    }

    /// Lets stored subscriptions wait until all nodes have their filters.
    pub fn attach_feeds(&self, feeds: Feeds) {
        let _ = self.0.feeds.set(feeds);
    }

    /// Reports what a connection has done with its session's queue. Answered by [`ClaimEvent::Progressed`].
    pub fn progress(&self, nonce: Nonce, epoch: Epoch, progress: Progress) {
        self.update(|registry, _| registry.progress(nonce, epoch, progress));
    }

    /// Claims a client ID for a connection. The worker gets one [`ClaimEvent`], `Granted` or `Refused`, within
    /// `limits::CLAIM_TIMEOUT`, or `limits::CLAIM_TIMEOUT_IN_STORM`.
    pub fn claim(&self, request: ClaimRequest) {
        let incarnation = self.0.lease.incarnation();
        self.update(|registry, now| registry.claim(now, incarnation, request));
    }

    /// The connection, whose claim was granted, has ended.
    pub fn release(&self, broker: BrokerId, client: ClientId, epoch: Epoch, nonce: Nonce, leave: Leave) {
        self.update(|registry, now| registry.release(now, ClaimKey { broker, client }, nonce, epoch, leave));
    }

    /// A watched connection has begun or ended. Its claim must not be released before.
    pub fn report(&self, nonce: Nonce, report: Report) {
        self.update(|registry, _| registry.report(nonce, report));
    }

    /// Whether the shards have answered all reports, and those that this node leads have no events to publish.
    pub fn are_events_settled(&self) -> bool {
        self.0.registry.lock().has_reported() && self.led_shards().values().all(|view| view.events.is_empty())
    }

    /// The connection has ended before its claim was answered.
    pub fn abandon(&self, broker: BrokerId, client: ClientId, nonce: Nonce) {
        self.update(|registry, _| registry.abandon(&ClaimKey { broker, client }, nonce));
    }

    /// The last epoch that this node knows of the client's shard.
    pub fn known_epoch(&self, broker: BrokerId, client: &str) -> Epoch {
        self.0.streams.known_epoch(self.0.meta.group_of(broker, client))
    }

    /// The round trip to the farthest live node of the cell, without waits in queues.
    pub fn longest_round_trip(&self) -> Duration {
        self.0.streams.longest_round_trip()
    }

    /// Counts since the start.
    pub fn stats(&self) -> ClaimStats {
        ClaimStats {
            own: self.0.registry.lock().stats(),
            led: self.0.leader.lock().stats(),
            filters_refused: self.0.filters_refused.load(Ordering::Relaxed),
            notices_dropped: self.0.notices_dropped.load(Ordering::Relaxed),
        }
    }

    /// The number of this node's granted claims, and of its pending ones.
    pub fn counts(&self) -> (usize, usize) {
        self.0.registry.lock().counts()
    }

    #[cfg(test)]
    fn resting(&self) -> usize {
        self.0.registry.lock().resting()
    }

    /// Stops all tasks, as a crash would.
    pub fn stop(&self) {
        self.0.tasks.lock().abort_all();
        self.0.streams.stop();
    }

    /// Tells the registry when this node's incarnation changes.
    async fn watch_incarnation(self) {
        let mut status = self.0.lease.status();
        loop {
            let incarnation = status.borrow_and_update().incarnation;
            self.update(|registry, _| registry.set_incarnation(incarnation));
            if status.changed().await.is_err() {
                return;
            }
        }
    }

    async fn run_timer(self) {
        loop {
            let timer = self.0.registry.lock().timer();
            let left = timer.map(|timer| timer.since(self.0.clock.now()));
            tokio::select! {
                () = self.0.timer_set.notified() => {}
                () = sleep(left) => self.update(Registry::on_timer),
            }
        }
    }

    /// Passes an event to the registry, and carries out its actions.
    fn update(&self, event: impl FnOnce(&mut Registry, Moment) -> Vec<Action>) {
        let now = self.0.clock.now();
        let actions = event(&mut self.0.registry.lock(), now);
        actions.into_iter().for_each(|action| self.carry_out(action));
    }

    fn carry_out(&self, action: Action) {
        match action {
            Action::Post(worker, event) => self.post(worker, event),
            Action::PostNow(worker, event) => self.post_now(worker, ClusterEvent::Claim(event)),
            Action::Propose(request) => self.propose_for_connection(request, None),
            Action::Expedite(key) => self.0.streams.expedite(self.0.meta.group_of(key.broker, &key.client)),
            Action::GiveUp(claim) => {
                let sent = claim.proposal.is_some_and(|(group, ticket)| self.0.streams.give_up(group, ticket));
                claim.then(sent).into_iter().for_each(|action| self.carry_out(action));
            }
            Action::SetTimer(_) => self.0.timer_set.notify_one(),
        }
    }

    fn propose_for_connection(
        &self,
        Request { incarnation, key, proposal, urgency, purpose }: Request,
        permit: Option<Permit>,
    ) {
        let group = self.0.meta.group_of(key.broker, &key.client);
        let (sessions, returned) = (self.clone(), purpose.clone());
        let waiter = Box::new(move |answer: Answer| match returned {
            Purpose::Claim(key, by) if permit.is_none() && sessions.needs_permit(&key, &answer) => {
                sessions.0.runtime.spawn(sessions.clone().claim_with_permit(key, by));
            }
            purpose => sessions.update(|registry, now| registry.answered(now, purpose, answer)),
        });
        match (self.0.streams.push(incarnation, group, proposal, urgency, waiter), purpose) {
            (Ok(ticket), Purpose::Claim(_, by)) => self.0.registry.lock().queued(by, group, ticket),
            (Ok(_), _) => {}
            (Err(why), purpose) => self.update(|registry, now| registry.answered(now, purpose, Err(why))),
        }
    }

    /// Posts an event together with others of this moment, because waking a worker costs more than a claim.
    fn post(&self, worker: WorkerId, event: ClaimEvent) {
        let mut outgoing = self.0.outgoing.lock();
        outgoing.push((worker, event));
        if outgoing.len() == 1 {
            drop(outgoing);
            self.0.has_outgoing.notify_one();
        }
    }

    async fn post_outgoing(self) {
        loop {
            self.0.has_outgoing.notified().await;
            // Tasks that are ready now may post more.
            tokio::task::yield_now().await;
            let events = std::mem::take(&mut *self.0.outgoing.lock());
            let mut by_worker: BTreeMap<WorkerId, Vec<ClusterEvent>> = BTreeMap::new();
            for (worker, event) in events {
                by_worker.entry(worker).or_default().push(ClusterEvent::Claim(event));
            }
            for (worker, events) in by_worker {
                self.with_port(worker, |port| port.post_all(events));
            }
        }
    }

    fn post_now(&self, worker: WorkerId, event: ClusterEvent) {
        self.with_port(worker, |port| port.post(event));
    }

    fn with_port(&self, worker: WorkerId, post: impl FnOnce(&SharedWorkerPort)) {
        let ports = self.0.ports.read();
        match ports.get(usize::from(worker.0)) {
            Some(Some(port)) => post(port),
            _ => tracing::error!(%worker, "a claim was answered, but its worker has no mailbox"),
        }
    }
}

impl ClaimsPort for Claims {
    fn notices(&self, notices: Vec<Notice>) {
        notices.into_iter().for_each(|notice| self.update(|registry, now| registry.notice(now, notice)));
    }

    fn ended(&self, group: GroupId, sessions: &[SessionId]) -> Option<Vec<SessionId>> {
        self.ended_here(group, sessions)
    }
}

/// Sleeps for this long, or for ever.
async fn sleep(time: Option<Duration>) {
    match time {
        Some(time) => tokio::time::sleep(time).await,
        None => std::future::pending().await,
    }
}
