//! The leader's end of links: reads messages from the store, and sends them and the filters.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use rookery_base::blocking::spawn_blocking;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::consensus::{BoxFuture, GroupStatus, SharedConsensus};
use rookery_base::ids::{BrokerId, GroupId, Incarnation, NodeId, QueueId};
use rookery_base::level::Level;
use rookery_base::limits::USUAL_PACKET_BYTES;
use rookery_base::topics::Partition;
use rookery_shard::dispatch::{Dispatchers, LinkId, MemberKey, TURN};
use rookery_shard::worker_api::{
    Fate, Job, QueueReport, QueueReports, Reader, ReportedMessages, Stretch, TRACE_ABANDONED, TRACES_OF_BROKER,
    TraceWanted,
};
use rookery_shard::{ClaimKey, News, Queue, Queued, QueuedFilters, QueuedMessage, ShardState};
use rookery_storage::messages::{Amount, Key, Message, MessageStore, Positions};
use tokio::sync::Notify;
use tokio::time::{Sleep, sleep};

use super::Sources;
use super::readers::{NextFilters, Readers, Turn, message_replies};
use super::usage::ShardUsage;
use super::wire::{FRAME_BYTES, Reply, Request};

/// Readers whose messages one call of the blocking threads reads.
const DISK_TURNS: usize = 16;
/// Turns after which a link lets other tasks run, even if they brought no message.
const TURNS: usize = 4096;
/// Pause before a message is read again that the store cannot read. It copies the message from another replica meanwhile.
const READ_AGAIN: Duration = Duration::from_secs(1);

/// One replica, as a source of links.
pub(super) struct Source {
    pub(super) store: Arc<MessageStore>,
    /// The oldest message of each partition that has any, and when it was queued.
    pub(super) oldest: Mutex<BTreeMap<ClaimKey, (Key, UnixMillis)>>,
    state: Mutex<State>,
    /// Wakes the shard's dispatcher.
    dispatcher: Arc<Notify>,
}

#[derive(Default)]
struct State {
    readers: Readers,
    wakers: BTreeMap<LinkId, Arc<Notify>>,
    last_link: LinkId,
    /// What no worker has got yet.
    reports: BTreeMap<BrokerId, QueueReports>,
    /// The traces of each broker that has any, and when each was last asked for.
    traces: BTreeMap<BrokerId, Vec<(TraceWanted, Moment)>>,
}

impl Sources {
    /// Answers the requests of `node` for as long as this node leads the shard. `None` if it does not.
    pub(super) async fn serve(
        &self,
        consensus: SharedConsensus,
        shard: GroupId,
        node: Incarnation,
        requests: BoxStream<'static, Vec<Request>>,
    ) -> Option<BoxStream<'static, Reply>> {
        let status = consensus.status(shard);
        let source = self.replica(shard).filter(|_| status.leads)?.source;
        let term = Term { consensus: consensus.clone(), shard, leader: status.leader?, number: status.term };
        // So a deposed leader cannot replace a node's filters by older ones.
        consensus.linearize(shard).await.ok()?;
        let woken = Arc::new(Notify::new());
        let link = {
            let State { readers, wakers, last_link, .. } = &mut *source.state.lock();
            *last_link += 1;
            readers.begin_link(*last_link, node);
            wakers.insert(*last_link, woken.clone());
            *last_link
        };
        let deposed = async move { until_leader(&consensus, shard, |status| !status.leads).await }.boxed();
        let (replies, unreadable) = Default::default();
        let serving =
            Serving { sources: self.clone(), source, link, woken, requests, term, deposed, replies, unreadable };
        Some(stream::unfold(serving, async |mut serving| Some((serving.next().await?, serving))).boxed())
    }
}

/// Waits until the leader of a shard is as `holds` says.
pub(super) async fn until_leader(consensus: &SharedConsensus, shard: GroupId, holds: impl Fn(&GroupStatus) -> bool) {
    let mut status = consensus.status(shard);
    while !holds(&status) {
        status = consensus.leader_changed(shard, status).await;
    }
}

impl Source {
    pub(super) fn new(store: Arc<MessageStore>, dispatcher: Arc<Notify>) -> Self {
        Self { store, oldest: Mutex::default(), state: Mutex::default(), dispatcher }
    }

    /// The replica has these filters now.
    pub(super) fn set_filters(&self, filters: Option<&QueuedFilters>) {
        self.change(|readers| readers.set_filters(filters));
    }

    /// The queues hold this much now. Also ends the traces for which nobody asks any more.
    pub(super) fn set_usage(&self, now: Moment, usage: ShardUsage) {
        self.change(|readers| readers.set_usage(usage));
        self.state.lock().traces.retain(|_, all| {
            all.retain(|(_, asked)| now.since(*asked) < TRACE_ABANDONED);
            !all.is_empty()
        });
    }

    /// Begins or continues a trace.
    pub(super) fn trace(&self, now: Moment, wanted: &TraceWanted) {
        let traces = &mut self.state.lock().traces;
        let all = traces.entry(wanted.broker).or_default();
        all.retain(|(other, _)| other.trace != wanted.trace);
        all.push((wanted.clone(), now));
        all.drain(..all.len().saturating_sub(TRACES_OF_BROKER));
    }

    /// The store has these further messages.
    pub(super) fn queued(&self, queued: &Queued, state: &ShardState) {
        self.change(|readers| {
            if queued.must_report_usage {
                readers.set_usage(ShardUsage::of(state));
            }
            for queue in readers.has_readers().then(|| queued.queues()).into_iter().flatten() {
                readers.touch(queue);
                readers.dispatchers.touch(queue);
            }
        });
        let State { readers, reports, traces, .. } = &mut *self.state.lock();
        if traces.is_empty() || !readers.has_links() {
            return;
        }
        for (body, messages) in queued.by_body() {
            let topic = QueuedMessage::decode(body).map_or("", |message| message.topic);
            let queues = messages.iter().filter_map(|(key, _)| state.queue(key.queue));
            for owner in queues.filter(|queue| queue.keep_s().is_none()).map(Queue::owner) {
                if traces.get(&owner.broker).is_some_and(|all| all.iter().any(|(it, _)| it.wants(&owner.client, topic)))
                {
                    let (fate, messages) = (Fate::Queued, || ReportedMessages::Body(body.to_vec().into()));
                    let report = || QueueReport { owner: owner.client.clone(), fate, messages: messages() };
                    reports.entry(owner.broker).or_default().add(fate, 1, report);
                    self.dispatcher.notify_one();
                }
            }
        }
    }

    /// Only the leader reports, so that each message is counted once.
    pub(super) fn changed(&self, News { dropped, first_drops, shared, shortened, filters, .. }: News) {
        self.dispatch(|dispatchers| dispatchers.changed(shared));
        let State { readers, reports, .. } = &mut *self.state.lock();
        readers.shortened(shortened);
        filters.into_iter().for_each(|(version, change)| readers.journal.push(version, change));
        for ClaimKey { broker, client } in first_drops.into_iter().filter(|_| readers.has_links()) {
            let queue = Partition::shown(&client);
            tracing::warn!(%broker, ?queue, "a queue is full and has begun to drop messages");
        }
        for (broker, later) in dropped.into_iter().filter(|_| readers.has_links()) {
            reports.entry(broker).or_default().merge(later);
            self.dispatcher.notify_one();
        }
    }

    /// See [`Readers::find_removed`]. Only a shard of level 14 removes messages.
    pub(super) fn find_removed(&self, state: &ShardState) {
        let can_remove = state.level() >= Level::WORK_QUEUES;
        let has_lost = |id, wants: &Positions| can_remove && state.queue(id).is_some_and(|queue| queue.has_lost(wants));
        self.change(|readers| readers.find_removed(has_lost));
    }

    pub(super) fn take_reports(&self) -> Option<(BrokerId, QueueReports)> {
        self.state.lock().reports.pop_first()
    }

    pub(super) fn dispatch<T>(&self, change: impl FnOnce(&mut Dispatchers) -> T) -> T {
        self.change(|readers| change(&mut readers.dispatchers))
    }

    pub(super) fn send_jobs(&self, dispatch: impl FnOnce(&mut Dispatchers) -> Vec<(MemberKey, Job)>) {
        self.change(|readers| {
            dispatch(&mut readers.dispatchers).into_iter().for_each(|(to, job)| readers.add_job(to, job))
        });
    }

    /// The messages from `from` on. Empty if the first one cannot be read now.
    pub(super) async fn read(&self, from: Key, most: Amount) -> Vec<Message> {
        let (store, recent) = (self.store.clone(), self.store.read_recent(from, most));
        if !recent.is_empty() || !store.expects_on_disk(from) {
            return recent;
        }
        spawn_blocking(move || store.read(from, most).unwrap_or_default()).await.unwrap_or_default()
    }

    /// The first messages at these positions, up to [`TURN`]. Empty if the first one cannot be read now.
    pub(super) async fn read_turn(&self, queue: QueueId, wanted: Positions) -> Vec<(Key, Message)> {
        let recent = read_turn(queue, &wanted, |from, most| self.store.read_recent(from, most));
        let first = wanted.ranges().first().map(|range| Key { queue, position: range.start });
        if !recent.is_empty() || first.is_none_or(|first| !self.store.expects_on_disk(first)) {
            return recent;
        }
        let store = self.store.clone();
        let read = move || {
            let mut scan = store.scan();
            read_turn(queue, &wanted, |from, most| scan.read(from, most).unwrap_or_default())
        };
        spawn_blocking(read).await.unwrap_or_default()
    }

    /// Whether jobs may be dispatched: all `live` nodes have said which ones they have, or the leader `gives_up` on them.
    pub(super) fn knows_consumers(&self, live: impl FnOnce() -> Vec<Incarnation>, gives_up: bool) -> bool {
        let readers = &mut self.state.lock().readers;
        if !readers.knows_consumers && readers.has_links() {
            readers.knows_consumers = gives_up || readers.has_heard_from(&live());
        }
        readers.knows_consumers || !readers.has_links()
    }

    /// See [`Readers::end_links_of`].
    pub(super) fn end_links_of(&self, has_ended: impl Fn(Incarnation) -> bool) {
        self.change(|readers| readers.end_links_of(has_ended));
    }

    /// See [`Readers::confirm_jobs`].
    pub(super) fn confirm_jobs(&self, is_known: bool) {
        self.change(|readers| readers.confirm_jobs(is_known));
    }

    fn change<T>(&self, change: impl FnOnce(&mut Readers) -> T) -> T {
        let State { readers, wakers, .. } = &mut *self.state.lock();
        let result = change(readers);
        readers.woken.drain(..).filter_map(|link| wakers.get(&link)).for_each(|woken| woken.notify_one());
        if readers.dispatchers.are_due() {
            self.dispatcher.notify_one();
        }
        result
    }
}

/// Reads the messages at `wanted` in order, until they have the bytes of a [`TURN`], or `read` finds none.
fn read_turn(
    queue: QueueId,
    wanted: &Positions,
    mut read: impl FnMut(Key, Amount) -> Vec<Message>,
) -> Vec<(Key, Message)> {
    let (mut found, mut bytes) = (Vec::new(), TURN.bytes);
    for range in wanted.ranges() {
        let (from, count) = (Key { queue, position: range.start }, (range.end - range.start) as usize);
        let messages = read(from, Amount { messages: count, bytes });
        let is_whole = messages.len() == count;
        bytes = bytes.saturating_sub(messages.iter().map(|message| message.body.len()).sum());
        found.extend((0..).map(|offset| from.plus(offset)).zip(messages));
        if !is_whole || bytes == 0 {
            break;
        }
    }
    found
}

/// The term in which a link began.
struct Term {
    consensus: SharedConsensus,
    shard: GroupId,
    leader: NodeId,
    number: u64,
}

impl Term {
    /// Whether it lasts. If so, no later leader has committed anything that this replica has applied.
    async fn lasts(&self) -> bool {
        self.consensus.follows(self.shard, self.leader).await == Some(self.number)
    }
}

/// One link.
struct Serving {
    sources: Sources,
    source: Arc<Source>,
    link: LinkId,
    woken: Arc<Notify>,
    requests: BoxStream<'static, Vec<Request>>,
    term: Term,
    deposed: BoxFuture<'static, ()>,
    /// Made, and not sent yet.
    replies: VecDeque<Reply>,
    /// The queues whose next message could not be read, and when to try again.
    unreadable: Option<(Vec<QueueId>, Pin<Box<Sleep>>)>,
}

impl Serving {
    /// `None` when the link has ended.
    async fn next(&mut self) -> Option<Reply> {
        loop {
            if let Some(reply) = self.replies.pop_front() {
                return Some(reply);
            }
            let (link, unreadable) = (self.link, &mut self.unreadable);
            let read_again = async {
                unreadable.as_mut()?.1.as_mut().await;
                unreadable.take()
            };
            tokio::select! {
                biased;
                () = &mut self.deposed => return None,
                requests = self.requests.next() => {
                    let requests = requests?;
                    self.count_sessions(&requests)?;
                    self.source.change(|it| requests.into_iter().for_each(|request| it.on_request(link, request)));
                }
                Some((queues, _)) = read_again => self.source.change(|it| queues.into_iter().for_each(|queue| it.touch(queue))),
                () = self.woken.notified() => {}
            }
            self.source.change(|it| it.has_link(link)).then_some(())?;
            let (news, filters, early, seen, announced) = self.source.change(|it| {
                (
                    it.next_news(link),
                    it.next_filters(link),
                    it.next_early(link),
                    it.next_seen(link),
                    it.next_announced(link),
                )
            });
            self.replies.extend(news);
            self.replies.extend(filters.into_iter().flat_map(NextFilters::into_replies).chain(early).chain(seen));
            if !announced.is_empty() && self.term.lasts().await {
                self.replies.extend(announced);
            }
            let messages = self.read().await;
            self.replies.extend(message_replies(messages));
        }
    }

    /// Answers the requests for counts. `None` if the replica has left this node.
    fn count_sessions(&mut self, requests: &[Request]) -> Option<()> {
        for request in requests {
            if let Request::CountSessions(ticket, broker, largest) = *request {
                let count = self.sources.read(self.term.shard, |state| state.count_sessions(broker, largest))?;
                self.replies.push_back(Reply::Sessions(ticket, count));
            }
        }
        Some(())
    }

    /// Gives some readers their turns.
    async fn read(&mut self) -> Vec<(Reader, Stretch)> {
        let (mut found, mut bytes, mut on_disk) = (Vec::new(), 0, Vec::new());
        for turns in 0.. {
            if bytes >= FRAME_BYTES || on_disk.len() >= DISK_TURNS || turns >= TURNS {
                self.woken.notify_one();
                tokio::task::yield_now().await;
                break;
            }
            let Some(turn) = self.source.change(|it| it.next_turn(self.link)) else { break };
            let recent = self.source.store.read_recent(turn.from, turn.most);
            if !recent.is_empty() {
                // Nothing follows the last message in memory.
                let size: usize = recent.iter().map(|message| message.body.len()).sum();
                let has_more = recent.len() >= turn.most.messages || size >= turn.most.bytes;
                bytes += self.add(turn, recent, has_more, &mut found);
            } else if self.source.store.expects_on_disk(turn.from) {
                on_disk.push(turn);
            }
        }
        if !on_disk.is_empty() {
            let store = self.source.store.clone();
            let read = move || {
                let mut room = DISK_TURNS * USUAL_PACKET_BYTES;
                Vec::from_iter(on_disk.into_iter().map(|turn| {
                    let result = (room > 0).then(|| store.read(turn.from, turn.most));
                    room = room.saturating_sub(result.iter().flatten().flatten().map(|it| it.body.len()).sum());
                    (turn, result)
                }))
            };
            for (turn, result) in spawn_blocking(read).await.unwrap_or_default() {
                match result {
                    None => self.source.change(|readers| readers.touch(turn.from.queue)),
                    Some(Ok(messages)) => _ = self.add(turn, messages, true, &mut found),
                    Some(Err(_)) => self
                        .unreadable
                        .get_or_insert_with(|| (Vec::new(), Box::pin(sleep(READ_AGAIN))))
                        .0
                        .push(turn.from.queue),
                }
            }
        }
        found
    }

    /// Adds the messages of a turn to `found`. Returns their bytes.
    fn add(&self, turn: Turn, messages: Vec<Message>, has_more: bool, found: &mut Vec<(Reader, Stretch)>) -> usize {
        let messages = messages.into_iter().map(|Message { tag, body }| (tag, body)).collect();
        let stretch = Stretch { first: turn.from.position, messages };
        let is_wanted = self.source.change(|readers| {
            let is_wanted = readers.sent(self.link, turn.reader, &stretch);
            if has_more {
                readers.touch(turn.from.queue);
            }
            is_wanted
        });
        let bytes = stretch.cost() as usize;
        found.extend(is_wanted.then_some((turn.reader, stretch)));
        bytes
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.source.state.lock().wakers.remove(&self.link);
        self.source.change(|readers| readers.end_link(self.link));
    }
}
