//! Keeps a link to the leader of one shard, and passes on to the workers what comes over it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use rookery_base::backoff::Backoff;
use rookery_base::consensus::GroupStatus;
use rookery_base::ids::{BrokerId, GroupId, NodeId, Nonce, WorkerId};
use rookery_base::level::Level;
use rookery_shard::SessionCount;
use rookery_shard::worker_api::{
    ClusterEvent, Consumer, ConsumerOrder, FeedEvent, FeedOrder, InterestChange, Job, Owner, Reader, Receipt,
};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::disks::Disks;
use super::following::{Following, OutOfOrder};
use super::pressure::Pressure;
use super::source::until_leader;
use super::wire::{Announced, Filter, Reply, Request};
use super::{FeedsConfig, service};

/// Pauses between links. They grow while links bring nothing. The longest is far shorter than the timeout of a barrier.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(400));
/// After so many bytes of messages, a link lets the workers catch up. In their mailboxes, each receiver has a copy of its own.
const UNHANDLED_BYTES: u64 = 1 << 20;
/// Maximum wait for the workers. A link shares its connection with Raft, which a hanging worker must not stop.
const WORKERS_WITHIN: Duration = Duration::from_millis(250);

pub(super) struct Link {
    shard: GroupId,
    config: Arc<FeedsConfig>,
    pressure: Arc<Mutex<Pressure>>,
    state: Mutex<State>,
    /// See [`Following::everywhere`].
    everywhere: watch::Sender<Option<u64>>,
}

#[derive(Default)]
struct State {
    following: Following,
    /// Wakes the stream of requests of the current link. Each link has its own.
    requested: Arc<Notify>,
    /// Who waits for [`Reply::Announced`], by ticket.
    expecting: BTreeMap<u64, oneshot::Sender<Announced>>,
    /// The unanswered [`Request::CountSessions`], by ticket. Each new link repeats them.
    counting: BTreeMap<u64, (Request, oneshot::Sender<SessionCount>)>,
    last_ticket: u64,
}

/// A subscription that the leader of its shard expects, until this is dropped.
pub struct Expected {
    link: Arc<Link>,
    ticket: u64,
    announced: oneshot::Receiver<Announced>,
}

impl Expected {
    /// Waits for the leader. Returns whether all live nodes send the shard what this subscription needs, which is
    /// committed in `version`. False says nothing.
    pub(super) async fn confirm(mut self, version: u64) -> bool {
        let Ok(announced) = (&mut self.announced).await else { return false };
        let FeedsConfig { meta, own, .. } = &*self.link.config;
        announced.version >= version && meta.live().iter().chain([own]).all(|node| announced.nodes.contains(node))
    }
}

impl Drop for Expected {
    fn drop(&mut self) {
        if self.link.state.lock().expecting.remove(&self.ticket).is_some() {
            self.link.change(|following| following.request(Request::Forget(self.ticket)));
        }
    }
}

impl Link {
    pub(super) fn new(shard: GroupId, config: Arc<FeedsConfig>, pressure: Arc<Mutex<Pressure>>) -> Self {
        Self { shard, config, pressure, state: Mutex::default(), everywhere: watch::Sender::new(None) }
    }

    fn change<T>(&self, change: impl FnOnce(&mut Following) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state.following);
        if state.following.has_urgent_requests() {
            state.requested.notify_one();
        }
        result
    }

    pub(super) fn order(&self, to: (WorkerId, Nonce), reader: Reader, order: FeedOrder) {
        self.change(|following| following.order(to, reader, order));
    }

    pub(super) fn consume(&self, worker: WorkerId, consumer: Consumer, order: ConsumerOrder) {
        self.change(|following| following.consume(worker, consumer, order));
    }

    /// Call it when the metadata has changed.
    pub(super) fn follow_level(&self) {
        if self.config.meta.level() >= Level::WORK_QUEUES {
            self.change(Following::enable_new_orders);
        }
    }

    pub(super) fn set_disk_fill(&self, fill: Disks) {
        self.change(|following| following.set_disk_fill(fill));
    }

    pub(super) fn expect(self: &Arc<Self>, filters: Vec<Filter>) -> Expected {
        let (tell, announced) = oneshot::channel();
        let ticket = {
            let State { expecting, last_ticket, .. } = &mut *self.state.lock();
            *last_ticket += 1;
            expecting.insert(*last_ticket, tell);
            *last_ticket
        };
        self.change(|following| following.request(Request::Expect(ticket, filters)));
        Expected { link: self.clone(), ticket, announced }
    }

    pub(super) async fn count_sessions(&self, broker: BrokerId, largest: Option<Owner>) -> SessionCount {
        let (tell, counted) = oneshot::channel();
        let request = {
            let State { counting, last_ticket, .. } = &mut *self.state.lock();
            *last_ticket += 1;
            let request = Request::CountSessions(*last_ticket, broker, largest);
            counting.retain(|_, (_, waiting)| !waiting.is_closed());
            counting.insert(*last_ticket, (request.clone(), tell));
            request
        };
        self.change(|following| following.request(request));
        // The sender stays until it has sent.
        counted.await.unwrap_or_default()
    }

    pub(super) async fn await_filters(&self, version: u64) {
        self.change(|following| following.await_version(version));
        self.update_barrier();
        // The sender lives as long as `self`.
        let _ = self.everywhere.subscribe().wait_for(|everywhere| *everywhere >= Some(version)).await;
    }

    pub(super) fn are_filters_everywhere(&self, version: u64) -> bool {
        *self.everywhere.borrow() >= Some(version)
    }

    /// Call it when the link, the awaited version, the live nodes or their versions have changed.
    pub(super) fn update_barrier(&self) {
        self.change(|following| {
            if following.awaits() {
                // Read under the lock, so that the last request to the leader has the latest list.
                let mut live = self.config.meta.live();
                live.push(self.config.own);
                let now = following.everywhere(&live);
                self.everywhere.send_if_modified(|known| std::mem::replace(known, now) != now);
            }
        });
    }

    /// Runs for ever.
    pub(super) async fn run(self: Arc<Self>) {
        let (FeedsConfig { consensus, meta, own, .. }, mut failures) = (&*self.config, 0_u32);
        let backoff = BACKOFF.with_jitter(own.node.0 ^ u64::from(self.shard.0) << 32);
        loop {
            let (status, replicas) = (consensus.status(self.shard), meta.replicas(self.shard));
            let mut has_worked = false;
            if let Some(leader) = node_to_ask(own.node, &status, &replicas, failures) {
                let is_other = |now: Option<NodeId>| now.is_some_and(|now| now != leader) && now != status.leader;
                tokio::select! {
                    () = self.follow(leader, &mut has_worked) => {}
                    () = until_leader(consensus, self.shard, |now| is_other(now.leader)) => has_worked = true,
                }
                self.end_link();
                self.change_disks(|it| it.on_link_lost(self.shard));
            }
            failures = if has_worked { 0 } else { failures.wrapping_add(1) };
            // The pause grows only after each replica was asked.
            sleep(backoff.after(failures / replicas.len().max(1) as u32)).await;
        }
    }

    /// Returns when the link has ended.
    async fn follow(self: &Arc<Self>, leader: NodeId, has_worked: &mut bool) {
        let (FeedsConfig { own, consensus, sources, peers, .. }, requests) = (&*self.config, self.begin_link());
        self.update_barrier();
        let replies = match leader == own.node {
            true => sources.serve(consensus.clone(), self.shard, *own, requests).await,
            false => service::call(peers, leader, self.shard, *own, requests).await,
        };
        let Some(mut replies) = replies else { return };
        let mut unhandled = 0;
        while let Some(reply) = replies.next().await {
            unhandled += reply.message_bytes();
            if self.take(reply).is_err() {
                *has_worked = false;
                return tracing::error!(shard = %self.shard, %leader, "queued messages came out of order: please report this");
            }
            *has_worked = true;
            if unhandled >= UNHANDLED_BYTES {
                unhandled = 0;
                self.await_workers().await;
            }
        }
    }

    /// Waits until the workers have handled what was posted to them.
    async fn await_workers(&self) {
        let handled = Arc::new(Notify::new());
        let tell = handled.clone();
        let receipt = Receipt::new(self.config.workers.len(), Box::new(move || tell.notify_one()));
        self.config.post_to_all(&FeedEvent::Sync(receipt.into()));
        let _ = timeout(WORKERS_WITHIN, handled.notified()).await;
    }

    fn begin_link(self: &Arc<Self>) -> BoxStream<'static, Vec<Request>> {
        let mut state = self.state.lock();
        let State { following, counting, .. } = &mut *state;
        following.begin_link();
        for (request, _) in counting.values() {
            following.request(request.clone());
        }
        let next = async |(link, requested): (Arc<Self>, Arc<Notify>)| {
            loop {
                match link.requests_for(&requested)? {
                    requests if requests.is_empty() => requested.notified().await,
                    requests => return Some((requests, (link, requested))),
                }
            }
        };
        stream::unfold((self.clone(), state.requested.clone()), next).boxed()
    }

    /// `None` if the link that `requested` belongs to has ended. Its connection may go on asking for a while.
    fn requests_for(&self, requested: &Arc<Notify>) -> Option<Vec<Request>> {
        let mut state = self.state.lock();
        Arc::ptr_eq(&state.requested, requested).then(|| state.following.take_requests())
    }

    fn end_link(&self) {
        let mut state = self.state.lock();
        state.following.end_link();
        std::mem::take(&mut state.requested).notify_one();
    }

    /// Changes what is known of the other nodes' disks, and passes their limits on to the store of retained messages.
    fn change_disks(&self, change: impl FnOnce(&mut Pressure)) {
        self.config.press(&self.pressure, |pressure| {
            change(pressure);
            self.config.host.set_retained_limits_of_peers(pressure.limits_of_peers().retained.clone());
        });
    }

    fn pass_jobs(&self, jobs: impl Iterator<Item = (Consumer, Job)>) {
        let by_worker = self.state.lock().following.consumers.on_jobs(jobs);
        by_worker.into_iter().for_each(|(worker, its)| self.config.post(worker, FeedEvent::Jobs(its)));
    }

    /// Calls `then` when all workers have applied the changes.
    fn apply_filters(
        self: &Arc<Self>,
        changes: VecDeque<InterestChange>,
        is_whole: bool,
        then: impl Fn(&Self) + Send + Sync + 'static,
    ) {
        let (shard, FeedsConfig { workers, filters, .. }) = (self.shard, &*self.config);
        // A mailbox that nobody reads any more must not keep the link.
        let link = Arc::downgrade(self);
        let applied = move || _ = link.upgrade().map(|link| then(&link));
        let receipt = Arc::new(Receipt::new(workers.len(), Box::new(applied)));
        let (count, shared) = ((!is_whole).then_some(changes.len()), receipt.clone());
        let event = move |changes| ClusterEvent::Feed(FeedEvent::Filters { shard, changes, receipt: shared.clone() });
        filters.apply(changes, count, workers.clone(), event).iter().for_each(|_| receipt.done());
    }

    /// Does nothing if the link that `requested` belongs to has ended: the number would mean something else on another.
    fn confirm_early(&self, number: u64, requested: &Arc<Notify>) {
        let mut state = self.state.lock();
        if Arc::ptr_eq(&state.requested, requested) {
            state.following.request(Request::SeenEarly(number));
            requested.notify_one();
        }
    }

    fn take(self: &Arc<Self>, reply: Reply) -> Result<(), OutOfOrder> {
        let (shard, config) = (self.shard, &*self.config);
        match reply {
            Reply::Messages(messages) => {
                let mut by_worker = BTreeMap::new();
                let result = self.change(|following| following.on_messages(messages, &mut by_worker));
                by_worker.into_iter().for_each(|(worker, its)| self.config.post(worker, FeedEvent::Messages(its)));
                return result;
            }
            Reply::Filters { changes, version, is_whole } => {
                let changes = self.state.lock().following.on_filters(shard, changes, version, is_whole);
                let Some((changes, version)) = changes.zip(version) else { return Ok(()) };
                self.apply_filters(changes, is_whole, move |link| link.change(|it| it.on_applied(version)));
            }
            Reply::Early(number, changes) => {
                let (changes, requested) = {
                    let mut state = self.state.lock();
                    (state.following.on_early(shard, changes), state.requested.clone())
                };
                self.apply_filters(changes, false, move |link| link.confirm_early(number, &requested));
            }
            Reply::Announced(ticket, announced) => {
                let waiting = self.state.lock().expecting.remove(&ticket);
                if let Some(waiting) = waiting {
                    // The subscriber may have stopped waiting.
                    let _ = waiting.send(announced);
                }
            }
            Reply::Sessions(ticket, count) => {
                if let Some((_, waiting)) = self.state.lock().counting.remove(&ticket) {
                    // The count may have timed out.
                    let _ = waiting.send(count);
                }
            }
            Reply::Jobs(jobs) => self.pass_jobs(jobs.into_iter()),
            Reply::JobsWithTerms(jobs) => {
                self.pass_jobs(jobs.into_iter().map(|(to, job, terms)| (to, Job { terms: Some(terms), ..job })));
            }
            Reply::Removed(reader) => {
                let owner = self.state.lock().following.owner_of(reader);
                if let Some((worker, nonce)) = owner {
                    config.post(worker, FeedEvent::Removed(nonce));
                }
            }
            Reply::Confirmed(jobs) => self.state.lock().following.consumers.on_confirmed(jobs),
            Reply::Disk(replicas) => return self.take(Reply::Disks(Disks::of_replicas(replicas))),
            Reply::Disks(disks) => {
                config.weigh_unqueued(&self.pressure, &[disks.replicas, disks.others]);
                self.change_disks(|it| it.on_disks(shard, disks));
            }
            Reply::Usage { changes, is_whole } => return self.take(super::usage::detailed(changes, is_whole)),
            Reply::DetailedUsage { changes, is_whole } => {
                let limits = |broker| config.host.limits(broker);
                config.press(&self.pressure, |it| it.on_usage(shard, (changes, is_whole), limits));
            }
            Reply::Seen(seen_by) => {
                self.state.lock().following.on_seen(seen_by);
                self.update_barrier();
            }
        }
        Ok(())
    }
}

/// The node that may lead the shard, after so many links have failed. A node without a replica may know only a former
/// leader. The same goes for a replica that was removed from its group: it runs for a few more seconds, but hears of no
/// new leader.
fn node_to_ask(own: NodeId, status: &GroupStatus, replicas: &[NodeId], failures: u32) -> Option<NodeId> {
    if status.leader.is_some() && status.replica && replicas.contains(&own) {
        return status.leader;
    }
    let others = replicas.iter().copied().filter(|node| Some(*node) != status.leader);
    let candidates = Vec::from_iter(status.leader.into_iter().chain(others));
    Some(candidates[(failures as usize).checked_rem(candidates.len())?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_has_left_its_group_does_not_insist_on_its_last_leader() {
        let status = GroupStatus { leader: Some(NodeId(5)), replica: true, ..GroupStatus::default() };
        let asked = |replicas: [u64; 3]| {
            [0, 1, 2, 3].map(|failures| node_to_ask(NodeId(3), &status, &replicas.map(NodeId), failures).unwrap().0)
        };
        assert_eq!(asked([1, 3, 5]), [5, 5, 5, 5]);
        assert_eq!(asked([1, 2, 5]), [5, 1, 2, 5]);
        assert_eq!(asked([1, 2, 4]), [5, 1, 2, 4], "the leader may be leaving too");
    }
}
