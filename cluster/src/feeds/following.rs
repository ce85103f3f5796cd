//! PURE. A node's end of its link to one shard. When the link breaks, the next link resumes from this state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rookery_base::ids::{GroupId, Incarnation, Nonce, WorkerId};
use rookery_shard::worker_api::{Consumer, ConsumerOrder, FeedOrder, Holder, InterestChange, Need, Reader, Stretch};
use rookery_shard::{Demand, FilterChange};

use super::consumers::Consumers;
use super::disks::Disks;
use super::wire::{Cursor, FRAME_BYTES, Filter, Request};

/// So many requests to close a feed may wait for another request.
const WAITING_CLOSES: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Following {
    readers: BTreeMap<Reader, ((WorkerId, Nonce), Cursor)>,
    /// Readers that have put messages back. What the leader sent before it heard of that is ignored.
    rewound: BTreeSet<Reader>,
    pub(super) consumers: Consumers,
    link: Option<Linked>,
    disk: Disks,
    /// The holders of the filters that workers have got from any link.
    holders: BTreeSet<Holder>,
    /// The filters that workers have besides those of the last version.
    early: BTreeSet<Filter>,
    /// The last version of the filters that has arrived whole.
    received: Option<u64>,
    /// The version that all workers have.
    seen: Option<u64>,
    /// The same of all nodes, as the leader has told it.
    seen_by: BTreeMap<Incarnation, u64>,
    /// The highest version that a SUBACK waits for, and the highest one that all live nodes have.
    awaited: Option<u64>,
    everywhere: Option<u64>,
}

#[derive(Debug, Default)]
struct Linked {
    requests: VecDeque<Request>,
    /// Whether the requests must leave now.
    is_urgent: bool,
    /// The last [`Request::Await`].
    asked: Option<Request>,
    /// The parts of a version that is not complete yet, and their holders.
    changes: VecDeque<InterestChange>,
    holders: BTreeSet<Holder>,
    /// The early filters that these parts add.
    committed: Vec<Filter>,
    /// Whether a version has come on this link.
    has_version: bool,
}

/// The leader has sent other messages than those that were next.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct OutOfOrder;

impl Following {
    /// A link begins. Its leader knows nothing of this node.
    pub(super) fn begin_link(&mut self) {
        let open = |(reader, (_, Cursor { wants, credit })): (&Reader, &(_, Cursor))| {
            Request::Feed(*reader, FeedOrder::Open { wants: wants.clone(), credit: *credit })
        };
        let mut requests = VecDeque::from_iter(self.seen.map(Request::Seen));
        requests.extend(self.consumers.begin_link());
        // This also tells the leader that it knows all consumers of this node.
        requests.push_back(Request::Filters(self.received));
        requests.extend(self.readers.iter().map(open));
        requests.extend((self.disk != Disks::default()).then(|| self.disk.request()));
        self.link = Some(Linked { requests, is_urgent: true, ..Linked::default() });
    }

    pub(super) fn end_link(&mut self) {
        self.link = None;
    }

    pub(super) fn request(&mut self, request: Request) {
        if let Some(link) = &mut self.link {
            // The leader sends nothing for a feed that stays open, until its queue gets a message.
            let can_wait =
                matches!(request, Request::Feed(_, FeedOrder::Close)) && link.requests.len() < WAITING_CLOSES;
            link.is_urgent = !can_wait || link.is_urgent && !link.requests.is_empty();
            link.requests.push_back(request);
        }
    }

    pub(super) fn has_urgent_requests(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.is_urgent && !link.requests.is_empty())
    }

    /// The requests for one message.
    pub(super) fn take_requests(&mut self) -> Vec<Request> {
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while bytes < FRAME_BYTES
            && let Some(request) = self.link.as_mut().and_then(|link| link.requests.pop_front())
        {
            bytes += request.bytes();
            taken.push(request);
        }
        taken
    }

    pub(super) fn order(&mut self, to: (WorkerId, Nonce), reader: Reader, order: FeedOrder) {
        match &order {
            FeedOrder::Open { wants, credit } => {
                if self.readers.insert(reader, (to, Cursor { wants: wants.clone(), credit: *credit })).is_some() {
                    self.rewound.insert(reader);
                }
            }
            FeedOrder::Credit(more) => {
                self.readers.entry(reader).and_modify(|(_, cursor)| cursor.credit += i64::from(*more));
            }
            FeedOrder::Close => {
                self.readers.remove(&reader);
                self.rewound.remove(&reader);
            }
        }
        self.request(Request::Feed(reader, order));
    }

    /// The worker and the connection of a reader.
    pub(super) fn owner_of(&self, reader: Reader) -> Option<(WorkerId, Nonce)> {
        self.readers.get(&reader).map(|(owner, _)| *owner)
    }

    pub(super) fn consume(&mut self, worker: WorkerId, consumer: Consumer, order: ConsumerOrder) {
        if let Some(order) = self.consumers.on_order((worker, consumer), order, self.link.is_some()) {
            self.request(Request::Consume(consumer, order));
        }
    }

    /// See [`Consumers::enable_new_orders`].
    pub(super) fn enable_new_orders(&mut self) {
        for (consumer, order) in self.consumers.enable_new_orders() {
            self.request(Request::Consume(consumer, order));
        }
    }

    pub(super) fn set_disk_fill(&mut self, fill: Disks) {
        if self.disk != fill {
            self.request(fill.request());
            self.disk = fill;
        }
    }

    /// Sorts messages by the workers of their readers. Those of closed readers are left out.
    pub(super) fn on_messages(
        &mut self,
        messages: Vec<(Reader, Stretch)>,
        by_worker: &mut BTreeMap<WorkerId, Vec<(Nonce, Stretch)>>,
    ) -> Result<(), OutOfOrder> {
        for (reader, stretch) in messages {
            let Some(((worker, nonce), cursor)) = self.readers.get_mut(&reader) else {
                // The request that closes the reader may still wait.
                self.link.iter_mut().for_each(|link| link.is_urgent = true);
                continue;
            };
            if !cursor.advance(&stretch) {
                if self.rewound.contains(&reader) {
                    continue;
                }
                return Err(OutOfOrder);
            }
            self.rewound.remove(&reader);
            by_worker.entry(*worker).or_default().push((*nonce, stretch));
        }
        Ok(())
    }

    /// Takes a part of a version's changes, in a time that follows the size of that part. After the last one, returns what the
    /// workers must apply.
    pub(super) fn on_filters(
        &mut self,
        shard: GroupId,
        changes: Vec<FilterChange>,
        version: Option<u64>,
        is_whole: bool,
    ) -> Option<VecDeque<InterestChange>> {
        let link = self.link.as_mut()?;
        link.changes.extend(changes.into_iter().map(|((broker, filter, demand), has)| {
            let holder = match demand {
                Demand::Queue => Holder::Shard(shard),
                Demand::Refuse => Holder::FullQueues(shard),
                Demand::Pace => Holder::SlowQueues(shard),
                Demand::Fanout(queues) => Holder::Fanout(shard, queues),
            };
            link.holders.insert(holder);
            if demand == Demand::Queue && has && !self.early.is_empty() {
                link.committed.extend(self.early.get(&(broker, filter.clone())).cloned());
            }
            match has {
                true => InterestChange::Add { holder, broker, filter, need: Need::Acceptance },
                false => InterestChange::Remove { holder, broker, filter },
            }
        }));
        self.received = Some(version?);
        link.committed.drain(..).for_each(|filter| _ = self.early.remove(&filter));
        // The first version of a link has every subscription that was acknowledged because of an earlier link.
        if !std::mem::replace(&mut link.has_version, true) {
            let left = std::mem::take(&mut self.early).into_iter();
            link.changes.extend(left.map(|filter| early_change(shard, filter, false)));
        }
        let replaced = if is_whole { std::mem::take(&mut self.holders) } else { BTreeSet::new() };
        replaced.into_iter().rev().for_each(|holder| link.changes.push_front(InterestChange::Replace { holder }));
        self.holders.append(&mut link.holders);
        Some(std::mem::take(&mut link.changes))
    }

    /// Takes changes of the early filters. Returns what the workers must apply.
    pub(super) fn on_early(&mut self, shard: GroupId, changes: Vec<(Filter, bool)>) -> VecDeque<InterestChange> {
        self.holders.insert(Holder::Shard(shard));
        let apply = |(filter, has): (Filter, bool)| {
            if has {
                self.early.insert(filter.clone())
            } else {
                self.early.remove(&filter)
            };
            early_change(shard, filter, has)
        };
        changes.into_iter().map(apply).collect()
    }

    /// All workers have applied this version.
    pub(super) fn on_applied(&mut self, version: u64) {
        self.seen = self.seen.max(Some(version));
        self.request(Request::Seen(version));
    }

    pub(super) fn on_seen(&mut self, seen_by: Vec<(Incarnation, u64)>) {
        self.seen_by = seen_by.into_iter().collect();
    }

    /// Whether a SUBACK waits for nodes.
    pub(super) fn awaits(&self) -> bool {
        self.awaited > self.everywhere
    }

    /// A SUBACK waits for this version. Call [`Following::everywhere`] next.
    pub(super) fn await_version(&mut self, version: u64) {
        self.awaited = self.awaited.max(Some(version));
    }

    /// The highest version that all of `live` have, or had at an earlier call. Asks the leader about a later one that is awaited.
    pub(super) fn everywhere(&mut self, live: &[Incarnation]) -> Option<u64> {
        self.everywhere = self.everywhere.max(live.iter().map(|node| self.seen_by.get(node).copied()).min().flatten());
        if let Some(version) = self.awaited.filter(|_| self.awaits()) {
            let request = Request::Await(version, live.to_vec());
            if self.link.as_mut().is_some_and(|link| link.asked.replace(request.clone()).as_ref() != Some(&request)) {
                self.request(request);
            }
        }
        self.everywhere
    }
}

fn early_change(shard: GroupId, (broker, filter): Filter, has: bool) -> InterestChange {
    let holder = Holder::Shard(shard);
    match has {
        true => InterestChange::Add { holder, broker, filter, need: Need::Acceptance },
        false => InterestChange::Remove { holder, broker, filter },
    }
}
