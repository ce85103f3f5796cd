//! PURE. The leader's end of the links of one shard: who reads which queue, and who has which version of the filters.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use rookery_base::ids::{Epoch, Incarnation, QueueId};
use rookery_shard::dispatch::{Dispatchers, LinkId};
use rookery_shard::worker_api::{Consumer, ConsumerOrder, FeedOrder, Job, Reader, Stretch};
use rookery_shard::{FilterChange, QueuedFilters};
use rookery_storage::messages::{Amount, Key, Positions};

use super::disks::Disks;
use super::expected::Expectations;
use super::journal::Journal;
use super::usage::ShardUsage;
use super::wire::{Cursor, Reply, Request, frames};

/// Versions of the filters that a node may not have applied. Further changes are collected into one version.
const VERSIONS_IN_FLIGHT: usize = 4;
/// Bytes that one reader gets before the next one has its turn.
const TURN_BYTES: usize = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct Readers {
    /// `None` until the shard has queues.
    filters: Option<QueuedFilters>,
    pub(super) journal: Journal,
    expected: Expectations,
    /// `None` until this node has led the shard for a moment.
    usage: Option<Arc<ShardUsage>>,
    by_queue: BTreeMap<QueueId, Reading>,
    /// The queues whose readers have opened, or whose messages were removed, since [`Readers::find_removed`].
    unchecked: BTreeSet<QueueId>,
    pub(super) dispatchers: Dispatchers,
    /// Whether the nodes have told this leader which jobs their consumers have, or it has stopped waiting for them.
    pub(super) knows_consumers: bool,
    links: BTreeMap<LinkId, Follower>,
    /// The links that have something new to send. Without duplicates.
    pub(super) woken: Vec<LinkId>,
}

#[derive(Debug)]
struct Reading {
    epoch: Epoch,
    link: LinkId,
    cursor: Cursor,
    /// Whether it is in its link's `ready`.
    is_ready: bool,
}

/// The node at the other end of a link.
#[derive(Debug, Default)]
struct Follower {
    node: Incarnation,
    /// The queues that may have messages for it, in the order of their turns.
    ready: VecDeque<QueueId>,
    /// The version in its [`Request::Filters`], once that has come.
    asked: Option<Option<u64>>,
    /// The filters that were last sent to the node.
    sent: Option<QueuedFilters>,
    /// Versions that were sent, and that the node has not confirmed.
    unseen: VecDeque<u64>,
    seen: Option<u64>,
    awaited: Option<Awaited>,
    /// Bounded by the credit of its consumers.
    jobs: Vec<(Consumer, Job)>,
    /// The finished jobs that it has yet to hear are committed.
    confirmed: BTreeMap<(Consumer, QueueId), Vec<Range<u64>>>,
    /// Its readers that want removed messages.
    removed: Vec<Reader>,
    disk: Disks,
    /// Whether no node has reported its disk since `told_disk` was checked.
    knows_disks: bool,
    /// What it was last told about disks, and about what the queues hold.
    told_disk: Option<Disks>,
    told_usage: Option<Arc<ShardUsage>>,
}

/// The versions of the filters that a node has asked about on its link.
#[derive(Debug)]
struct Awaited {
    /// The next reply is due when all `nodes` have this version.
    lowest: u64,
    highest: u64,
    /// An outdated list breaks no promise, because the asking node checks the reply against the current live nodes.
    nodes: Vec<Incarnation>,
}

/// What to read for a reader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    pub(super) reader: Reader,
    pub(super) from: Key,
    pub(super) most: Amount,
}

fn wake(woken: &mut Vec<LinkId>, link: LinkId) {
    if !woken.contains(&link) {
        woken.push(link);
    }
}

impl Readers {
    pub(super) fn begin_link(&mut self, link: LinkId, node: Incarnation) {
        self.links.insert(link, Follower { node, ..Follower::default() });
        self.expected.begin_link(link, node);
    }

    /// False if the link must end.
    pub(super) fn has_link(&self, link: LinkId) -> bool {
        self.links.contains_key(&link)
    }

    pub(super) fn end_link(&mut self, link: LinkId) {
        self.links.remove(&link);
        self.expected.end_link(link);
        // The others may have to hear that the link's disk, or what it has expected, no longer counts.
        self.on_disks_changed();
        self.by_queue.retain(|_, reading| reading.link != link);
        self.dispatchers.end_link(link);
        if self.links.is_empty() {
            self.usage = None;
            self.unchecked.clear();
            self.knows_consumers = false;
        }
    }

    /// Ends the links of ended incarnations. A node that is cut off or has lost power does not close them, and its
    /// consumers would keep their jobs until the connection times out.
    pub(super) fn end_links_of(&mut self, has_ended: impl Fn(Incarnation) -> bool) {
        let ended = Vec::from_iter(self.links.iter().filter(|(_, it)| has_ended(it.node)).map(|(link, _)| *link));
        for link in &ended {
            self.end_link(*link);
        }
        self.woken.extend(ended);
    }

    /// Whether each of these nodes has said which jobs its consumers have.
    pub(super) fn has_heard_from(&self, nodes: &[Incarnation]) -> bool {
        nodes.iter().all(|node| self.links.values().any(|link| link.node == *node && link.asked.is_some()))
    }

    /// Passes on which finished jobs are committed. `is_known`: every node knows that reply.
    pub(super) fn confirm_jobs(&mut self, is_known: bool) {
        for ((link, consumer), job) in self.dispatchers.take_confirmed() {
            if let Some(follower) = self.links.get_mut(&link).filter(|_| is_known) {
                follower.confirmed.entry((consumer, job.queue)).or_default().push(job.position..job.position + 1);
                wake(&mut self.woken, link);
            }
        }
    }

    /// Whether this node leads the shard, and has applied all that earlier leaders have committed.
    pub(super) fn has_links(&self) -> bool {
        !self.links.is_empty()
    }

    fn wake_all(&mut self) {
        self.woken = self.links.keys().copied().collect();
    }

    pub(super) fn set_usage(&mut self, usage: ShardUsage) {
        if self.has_links() && self.usage.as_ref().is_none_or(|known| !known.is_same(&usage)) {
            self.usage = Some(Arc::new(usage));
            self.wake_all();
        }
    }

    pub(super) fn add_job(&mut self, (link, consumer): (LinkId, Consumer), job: Job) {
        if let Some(follower) = self.links.get_mut(&link) {
            follower.jobs.push((consumer, job));
            wake(&mut self.woken, link);
        }
    }

    pub(super) fn set_filters(&mut self, filters: Option<&QueuedFilters>) {
        if self.filters.as_ref().map(|it| it.version) != filters.map(|it| it.version) {
            self.filters = filters.cloned();
            self.wake_all();
        }
    }

    pub(super) fn has_readers(&self) -> bool {
        !self.by_queue.is_empty() || !self.dispatchers.is_empty()
    }

    /// The queue may have messages that its reader has not got.
    pub(super) fn touch(&mut self, queue: QueueId) {
        if let Some(reading) = self.by_queue.get_mut(&queue).filter(|it| !it.is_ready && it.cursor.credit > 0)
            && let Some(follower) = self.links.get_mut(&reading.link)
        {
            reading.is_ready = true;
            follower.ready.push_back(queue);
            wake(&mut self.woken, reading.link);
        }
    }

    /// An administrator has removed messages from these queues.
    pub(super) fn shortened(&mut self, queues: Vec<QueueId>) {
        self.unchecked.extend(queues.into_iter().filter(|queue| self.by_queue.contains_key(queue)));
    }

    /// Tells the nodes which readers want removed messages. `has_lost`: whether a queue has had any of these positions,
    /// and has it no more.
    pub(super) fn find_removed(&mut self, has_lost: impl Fn(QueueId, &Positions) -> bool) {
        for queue in std::mem::take(&mut self.unchecked) {
            if let Some(reading) = self.by_queue.get(&queue).filter(|it| has_lost(queue, &it.cursor.wants))
                && let Some(follower) = self.links.get_mut(&reading.link)
            {
                follower.removed.push(Reader { queue, epoch: reading.epoch });
                wake(&mut self.woken, reading.link);
            }
        }
    }

    pub(super) fn on_request(&mut self, link: LinkId, request: Request) {
        let Some(follower) = self.links.get_mut(&link) else { return };
        match request {
            Request::Feed(reader, order) => self.on_order(link, reader, order),
            Request::Consume(consumer, order) => {
                let node = follower.node;
                if matches!(order, ConsumerOrder::Open { .. }) {
                    self.end_other_link((link, node), consumer);
                }
                self.dispatchers.on_order((link, consumer), order);
            }
            Request::Disk(replicas) => {
                follower.disk = Disks::of_replicas(replicas);
                self.on_disks_changed();
            }
            Request::Disks(disks) => {
                follower.disk = disks;
                self.on_disks_changed();
            }
            Request::Expect(ticket, filters) => {
                self.expected.expect(link, ticket, filters);
                self.wake_all();
            }
            Request::Forget(ticket) => {
                self.expected.forget(link, ticket);
                self.wake_all();
            }
            Request::SeenEarly(number) => {
                self.expected.seen(link, number);
                self.expected.waiting().for_each(|link| wake(&mut self.woken, link));
            }
            // The source answers it from the shard's state.
            Request::CountSessions(..) => {}
            Request::Filters(after) => follower.asked = Some(after),
            Request::Await(highest, nodes) => {
                let lowest = follower.awaited.as_ref().map_or(highest, |earlier| earlier.lowest);
                follower.awaited = Some(Awaited { lowest, highest, nodes });
            }
            Request::Seen(version) => {
                follower.seen = follower.seen.max(Some(version));
                follower.unseen.retain(|unseen| *unseen > version);
                for (link, _) in self.links.iter().filter(|(_, other)| other.awaited.is_some()) {
                    wake(&mut self.woken, *link);
                }
            }
        }
    }

    /// Either of a node's two links may be stale. Ends the one that has had this consumer; if it was in use, the node links again.
    fn end_other_link(&mut self, (link, node): (LinkId, Incarnation), consumer: Consumer) {
        let mut others = self.links.iter().filter(|(id, other)| **id != link && other.node == node).map(|(id, _)| *id);
        if let Some(other) = others.find(|other| self.dispatchers.has_member((*other, consumer))) {
            self.end_link(other);
            wake(&mut self.woken, other);
        }
    }

    fn on_order(&mut self, link: LinkId, reader: Reader, order: FeedOrder) {
        let Reader { queue, epoch } = reader;
        match order {
            FeedOrder::Open { wants, credit } => {
                let other = self.by_queue.get(&queue).map(|other| (other.epoch, other.link));
                if other.is_some_and(|(later, _)| later > epoch) {
                    return;
                }
                // Either of the node's two links may be stale. End the displaced one; if it was in use, the node links again.
                if let Some((_, displaced)) = other.filter(|other| other.0 == epoch && other.1 != link) {
                    self.links.remove(&displaced);
                    wake(&mut self.woken, displaced);
                }
                self.by_queue.insert(queue, Reading { epoch, link, cursor: Cursor { wants, credit }, is_ready: false });
                self.unchecked.insert(queue);
            }
            FeedOrder::Credit(more) => {
                let Some(reading) = self.reading(link, reader) else { return };
                reading.cursor.credit = reading.cursor.credit.saturating_add(more.into());
            }
            FeedOrder::Close if self.reading(link, reader).is_some() => _ = self.by_queue.remove(&queue),
            FeedOrder::Close => {}
        }
        self.touch(queue);
    }

    fn reading(&mut self, link: LinkId, reader: Reader) -> Option<&mut Reading> {
        self.by_queue.get_mut(&reader.queue).filter(|it| (it.epoch, it.link) == (reader.epoch, link))
    }

    /// The filters to send next, after those that the link has.
    pub(super) fn next_filters(&mut self, link: LinkId) -> Option<NextFilters> {
        let (follower, now) = (self.links.get_mut(&link)?, self.filters.as_ref()?);
        if follower.unseen.len() >= VERSIONS_IN_FLIGHT
            || follower.sent.as_ref().is_some_and(|it| it.version == now.version)
        {
            return None;
        }
        let after = follower.asked?;
        follower.unseen.push_back(now.version);
        follower.sent.iter().for_each(|before| self.expected.on_version(link, before, now));
        let missed = || after.and_then(|after| self.journal.between(after, now.version)).map(Known::AllBut);
        let known = follower.sent.replace(now.clone()).map(Known::Version).or_else(missed);
        Some(NextFilters { known, now: now.clone() })
    }

    /// The changes of the link's early filters. Call it after [`Readers::next_filters`].
    pub(super) fn next_early(&mut self, link: LinkId) -> Option<Reply> {
        self.expected.next_early(link, self.links.get(&link)?.sent.as_ref()?, self.filters.as_ref()?)
    }

    /// The link's expectations that are met. They may be sent only if this node has led since the link began.
    pub(super) fn next_announced(&mut self, link: LinkId) -> Vec<Reply> {
        self.filters.as_ref().map(|now| self.expected.next_announced(link, now)).unwrap_or_default()
    }

    /// Each node's version of the filters. `None` until all awaited nodes have a version that the link has asked about.
    pub(super) fn next_seen(&mut self, link: LinkId) -> Option<Reply> {
        let Awaited { lowest, nodes, .. } = self.links.get(&link)?.awaited.as_ref()?;
        let mut seen = BTreeMap::new();
        // A node has two links for a moment, and either may be the stale one.
        for (node, version) in self.links.values().filter_map(|it| Some((it.node, it.seen?))) {
            seen.entry(node).and_modify(|other| *other = version.max(*other)).or_insert(version);
        }
        let everywhere = nodes.iter().map(|node| seen.get(node).copied()).min()?.filter(|version| version >= lowest)?;
        let awaited = &mut self.links.get_mut(&link)?.awaited;
        *awaited =
            awaited.take().filter(|it| it.highest > everywhere).map(|it| Awaited { lowest: everywhere + 1, ..it });
        Some(Reply::Seen(seen.into_iter().collect()))
    }

    /// The link's jobs, and what it has yet to be told about disks and about what the queues hold.
    pub(super) fn next_news(&mut self, link: LinkId) -> Vec<Reply> {
        let disks = self.next_disks(link);
        let Some(follower) = self.links.get_mut(&link) else { return Vec::new() };
        let (mut plain, mut with_terms) = (Vec::new(), Vec::new());
        for (consumer, job) in std::mem::take(&mut follower.jobs) {
            match job.terms {
                Some(terms) => with_terms.push((consumer, job, terms)),
                None => plain.push((consumer, job)),
            }
        }
        let confirmed = std::mem::take(&mut follower.confirmed).into_iter();
        let confirmed = confirmed.map(|((consumer, queue), positions)| (consumer, queue, Positions::from(positions)));
        let mut replies = Vec::from_iter(frames(plain, |(_, job)| job.body.len() + 48).into_iter().map(Reply::Jobs));
        replies.extend(frames(with_terms, |(_, job, _)| job.body.len() + 96).into_iter().map(Reply::JobsWithTerms));
        replies.extend(
            frames(confirmed.collect(), |(.., it)| 32 + 20 * it.ranges().len()).into_iter().map(Reply::Confirmed),
        );
        replies.extend(follower.removed.drain(..).map(Reply::Removed));
        replies.extend(disks);
        if let Some(now) =
            self.usage.as_ref().filter(|now| follower.told_usage.as_ref().is_none_or(|it| !Arc::ptr_eq(it, now)))
        {
            let told = follower.told_usage.replace(now.clone());
            replies.extend(now.reply_after(told.as_deref()));
        }
        replies
    }

    fn on_disks_changed(&mut self) {
        self.links.values_mut().for_each(|follower| follower.knows_disks = false);
        self.wake_all();
    }

    fn next_disks(&mut self, link: LinkId) -> Option<Reply> {
        let own = &self.links.get(&link).filter(|follower| !follower.knows_disks)?.disk;
        let others = self.links.iter().filter(|(other, _)| **other != link).map(|(_, follower)| &follower.disk);
        let fullest = Disks::fullest(own, others);
        let follower = self.links.get_mut(&link)?;
        follower.knows_disks = true;
        let reply = (follower.told_disk.as_ref() != Some(&fullest)).then(|| fullest.reply());
        follower.told_disk = Some(fullest);
        reply
    }

    /// The next reader of a link that may have messages. Call [`Readers::sent`] before its next turn.
    pub(super) fn next_turn(&mut self, link: LinkId) -> Option<Turn> {
        loop {
            let queue = self.links.get_mut(&link)?.ready.pop_front()?;
            let Some(reading) = self.by_queue.get_mut(&queue).filter(|it| it.link == link && it.is_ready) else {
                continue;
            };
            reading.is_ready = false;
            let Some(next) = reading.cursor.next().filter(|_| reading.cursor.credit > 0) else { continue };
            let bytes = TURN_BYTES.min(usize::try_from(reading.cursor.credit).unwrap_or(usize::MAX));
            let messages = (next.end - next.start).min((bytes as u64).div_ceil(Stretch::cost_of(&[]))) as usize;
            let (reader, from) = (Reader { queue, epoch: reading.epoch }, Key { queue, position: next.start });
            return Some(Turn { reader, from, most: Amount { messages, bytes } });
        }
    }

    /// Moves a reader past its messages. False if they must not be sent, because it has been replaced.
    pub(super) fn sent(&mut self, link: LinkId, reader: Reader, stretch: &Stretch) -> bool {
        self.reading(link, reader).is_some_and(|reading| reading.cursor.advance(stretch))
    }
}

/// A version of the filters for a node.
pub(super) struct NextFilters {
    known: Option<Known>,
    now: QueuedFilters,
}

/// What the node has already.
enum Known {
    Version(QueuedFilters),
    AllBut(Vec<FilterChange>),
}

impl NextFilters {
    /// May read all filters, so call it without a lock.
    pub(super) fn into_replies(self) -> Vec<Reply> {
        let is_whole = self.known.is_none();
        let changes = match self.known {
            None => self.now.changes_since(&QueuedFilters::default()),
            Some(Known::Version(earlier)) => self.now.changes_since(&earlier),
            Some(Known::AllBut(missed)) => missed,
        };
        let mut parts = frames(changes, |((_, filter, _), _)| filter.len() + 24);
        let last =
            Reply::Filters { changes: parts.pop().unwrap_or_default(), version: Some(self.now.version), is_whole };
        parts.into_iter().map(|changes| Reply::Filters { changes, version: None, is_whole }).chain([last]).collect()
    }
}

/// The replies that carry these messages.
pub(super) fn message_replies(messages: Vec<(Reader, Stretch)>) -> Vec<Reply> {
    frames(messages, |(_, stretch)| stretch.cost() as usize).into_iter().map(Reply::Messages).collect()
}
