//! The queues of one route, one for each broker, served by deficit round robin over bytes (R19). A broker that
//! publishes much cannot delay the others. PURE.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::limits::{FORWARD_QUANTUM_BYTES, FORWARD_WAITING_BYTES};
use rookery_base::quota::Ticket;
use rookery_shard::worker_api::Retained;
use slab::Slab;

use super::Waiter;
use super::encoding::Encoder;
use crate::core::gates::Broadcasts;

/// Capacity of the first chunk, bytes. Later chunks begin with the size that the last full one had.
const CHUNK_BYTES: usize = 512;
/// What a publish counts at a gate besides its size, bytes. Small messages cost CPU time by their number.
const PUBLISH_BYTES: usize = 128;

/// Consecutive publishes of one broker, which are sent together.
#[derive(Debug)]
pub(super) struct Chunk {
    pub broker: BrokerId,
    pub count: u32,
    pub body: Encoder,
    /// Messages among them that are to be retained.
    pub retained: Vec<Arc<Retained>>,
    retained_bytes: usize,
    /// See [`Queues::add_weight`].
    weight: usize,
    /// What it counts at the route's gate.
    pub ticket: Ticket,
    /// What it counts at the route's gate for broadcasts.
    pub broadcasts: Option<Broadcasts>,
    /// Told when the chunk is accepted.
    pub waiters: Vec<Waiter>,
    /// Told when the chunk is accepted, or the destination is late.
    pub brief_waiters: Vec<Waiter>,
    /// Whether some publishes are for members of shared subscriptions.
    pub shared: bool,
    /// The waiters of these publishes, which are also in `waiters`.
    pub shared_waiters: Vec<Waiter>,
}

/// The queue to which a message was just appended. Valid until the next batch is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended(usize);

/// The queues of all brokers that have something waiting.
#[derive(Debug, Default)]
pub(super) struct Queues {
    queues: Slab<Queue>,
    by_broker: BTreeMap<BrokerId, usize>,
    /// The queues in the order of their turns.
    ring: VecDeque<usize>,
    /// The queue of the last publish. The next one is mostly of the same broker.
    last: usize,
    bytes: usize,
    /// Size of the last chunk that was sent, at most two quanta. A full chunk has somewhat more than one.
    grown: usize,
}

#[derive(Debug)]
struct Queue {
    broker: BrokerId,
    /// Without empty chunks.
    chunks: VecDeque<Chunk>,
    bytes: usize,
    /// The part of `bytes` that takes no memory.
    weight: usize,
    /// Bytes it may still send in this turn.
    deficit: usize,
}

impl Chunk {
    fn new(broker: BrokerId, capacity: usize) -> Self {
        Self {
            broker,
            count: 0,
            body: Encoder::with_capacity(capacity),
            retained: Vec::new(),
            retained_bytes: 0,
            weight: 0,
            ticket: Ticket::default(),
            broadcasts: None,
            waiters: Vec::new(),
            brief_waiters: Vec::new(),
            shared: false,
            shared_waiters: Vec::new(),
        }
    }

    fn size(&self) -> usize {
        self.body.len() + self.retained_bytes + self.weight
    }
}

impl Queues {
    /// Appends a publish of `broker`, which `write` encodes.
    pub fn append(&mut self, broker: BrokerId, write: impl FnOnce(&mut Encoder)) -> Appended {
        self.append_counting(broker, 1, write)
    }

    /// Appends what `write` encodes, which counts as so many `publishes`.
    pub fn append_counting(&mut self, broker: BrokerId, publishes: u32, write: impl FnOnce(&mut Encoder)) -> Appended {
        let at = self.queue(broker);
        let queue = &mut self.queues[at];
        if queue.chunks.back().is_none_or(|chunk| chunk.size() >= FORWARD_QUANTUM_BYTES) {
            queue.chunks.push_back(Chunk::new(broker, self.grown.max(CHUNK_BYTES)));
        }
        if let Some(chunk) = queue.chunks.back_mut() {
            let before = chunk.body.len();
            write(&mut chunk.body);
            chunk.count += publishes;
            let added = chunk.body.len() - before;
            queue.bytes += added;
            self.bytes += added;
        }
        Appended(at)
    }

    /// Appends the stored form of a retained message. If its publish was appended just before, both are in the same
    /// chunk, however large they are: the publisher waits only for that chunk.
    pub fn retain(&mut self, broker: BrokerId, message: Arc<Retained>) -> Appended {
        let at = self.queue(broker);
        let queue = &mut self.queues[at];
        if queue.chunks.back().is_none_or(|chunk| chunk.retained_bytes >= 2 * FORWARD_QUANTUM_BYTES) {
            queue.chunks.push_back(Chunk::new(broker, 0));
        }
        if let Some(chunk) = queue.chunks.back_mut() {
            let added = message.bytes();
            chunk.retained_bytes += added;
            chunk.retained.push(message);
            queue.bytes += added;
            self.bytes += added;
        }
        Appended(at)
    }

    /// The last publish of `broker` counts as so many more bytes, for credit and for the broker's share.
    pub fn add_weight(&mut self, broker: BrokerId, weight: usize) {
        if let Some(queue) = self.by_broker.get(&broker).map(|&at| &mut self.queues[at])
            && let Some(chunk) = queue.chunks.back_mut()
        {
            chunk.weight += weight;
            queue.weight += weight;
            queue.bytes += weight;
            self.bytes += weight;
        }
    }

    /// The last publish of `broker` is a broadcast of this weight. Returns what it adds at its gate.
    pub fn add_broadcast(&mut self, now: Moment, broker: BrokerId, weight: usize) -> Option<Broadcasts> {
        self.add_weight(broker, weight);
        let chunk = self.queues[*self.by_broker.get(&broker)?].chunks.back_mut()?;
        let all = chunk.broadcasts.get_or_insert(Broadcasts { broker, since: now, weight: 0 });
        all.weight += weight;
        Some(Broadcasts { weight, ..*all })
    }

    /// The last publish of `broker` counts at the route's gate. Returns the ticket for what did not count before.
    pub fn count_at_gate(&mut self, now: Moment, broker: BrokerId) -> Option<Ticket> {
        let chunk = self.queues[*self.by_broker.get(&broker)?].chunks.back_mut()?;
        // Broadcasts have their own gate.
        let size = chunk.size() - chunk.broadcasts.map_or(0, |it| it.weight);
        Some(chunk.ticket.raise(now, size + chunk.count as usize * PUBLISH_BYTES))
    }

    /// Those who are told when the queued messages are accepted.
    pub fn waiters(&self) -> impl Iterator<Item = Waiter> {
        self.queues.iter().flat_map(|(_, queue)| &queue.chunks).flat_map(|chunk| &chunk.waiters).copied()
    }

    fn queue(&mut self, broker: BrokerId) -> usize {
        if self.queues.get(self.last).is_some_and(|queue| queue.broker == broker) {
            return self.last;
        }
        self.last = *self.by_broker.entry(broker).or_insert_with(|| {
            let at = self.queues.insert(Queue { broker, chunks: VecDeque::new(), bytes: 0, weight: 0, deficit: 0 });
            self.ring.push_back(at);
            at
        });
        self.last
    }

    fn last_chunk(&mut self, appended: Appended) -> Option<&mut Chunk> {
        self.queues.get_mut(appended.0)?.chunks.back_mut()
    }

    /// Notes that the message `appended` last is for members of shared subscriptions.
    pub fn mark_shared(&mut self, appended: Appended) {
        if let Some(chunk) = self.last_chunk(appended) {
            chunk.shared = true;
        }
    }

    /// Tells `waiter` when the message `appended` last is accepted. `shared`: it is for members of shared
    /// subscriptions.
    #[inline(always)]
    pub fn await_appended(&mut self, appended: Appended, waiter: Waiter, shared: bool) {
        if let Some(chunk) = self.last_chunk(appended) {
            chunk.waiters.push(waiter);
            if shared {
                chunk.shared_waiters.push(waiter);
            }
        }
    }

    /// Tells `waiter` when the message `appended` last is accepted, or the destination is late.
    pub fn await_briefly(&mut self, appended: Appended, waiter: Waiter) {
        if let Some(chunk) = self.last_chunk(appended) {
            chunk.brief_waiters.push(waiter);
        }
    }

    /// Removes the waiters of [`Queues::await_briefly`].
    pub fn take_brief_waiters(&mut self) -> impl Iterator<Item = Waiter> {
        self.queues.iter_mut().flat_map(|(_, queue)| &mut queue.chunks).flat_map(|it| it.brief_waiters.drain(..))
    }

    /// Tells `waiter` when all queued messages of `broker` are accepted; `false` if there are none.
    pub fn await_all(&mut self, broker: BrokerId, waiter: Waiter) -> bool {
        let last = self.by_broker.get(&broker).and_then(|&at| self.queues[at].chunks.back_mut());
        if let Some(chunk) = last {
            chunk.waiters.push(waiter);
            return true;
        }
        false
    }

    /// The queued bytes of each broker.
    pub fn by_broker(&self) -> impl Iterator<Item = (BrokerId, usize)> {
        self.queues.iter().map(|(_, queue)| (queue.broker, queue.bytes - queue.weight))
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.ring.is_empty()
    }

    /// Whether `broker` has used its share of the route's queue. The share is as much as is left of
    /// `FORWARD_WAITING_BYTES`, but at least a quantum. So a single broker may use a half, two brokers may use a third
    /// each, and even the last one gets a quantum.
    pub fn is_crowded(&self, broker: BrokerId) -> bool {
        if self.bytes < FORWARD_WAITING_BYTES / 2 {
            // More is left than all brokers together have.
            return false;
        }
        let left = FORWARD_WAITING_BYTES.saturating_sub(self.bytes).max(FORWARD_QUANTUM_BYTES);
        let own = self.by_broker.get(&broker).map_or(0, |&at| self.queues[at].bytes);
        own >= left
    }

    /// Takes chunks for one batch of at most `most` bytes, or a single chunk that is larger. Each broker in turn may
    /// send as much as its deficit allows, which grows by a quantum with each turn.
    pub fn take(&mut self, most: usize) -> (Vec<Chunk>, usize) {
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while let Some(&at) = self.ring.front() {
            let queue = &mut self.queues[at];
            while let Some(chunk) = queue.chunks.front().filter(|chunk| chunk.size() <= queue.deficit) {
                let len = chunk.size();
                if bytes + len > most && !taken.is_empty() {
                    // It is still this broker's turn when the next batch begins.
                    return (taken, bytes);
                }
                bytes += len;
                queue.deficit -= len;
                queue.bytes -= len;
                queue.weight -= chunk.weight;
                self.bytes -= len;
                self.grown = (len - chunk.weight).min(2 * FORWARD_QUANTUM_BYTES);
                taken.extend(queue.chunks.pop_front());
            }
            self.ring.pop_front();
            if queue.chunks.is_empty() {
                self.by_broker.remove(&queue.broker);
                self.queues.remove(at);
            } else {
                queue.deficit += FORWARD_QUANTUM_BYTES;
                self.ring.push_back(at);
            }
        }
        (taken, bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLOOD: BrokerId = BrokerId(1);
    const QUIET: BrokerId = BrokerId(2);

    fn put(queues: &mut Queues, broker: BrokerId, bytes: usize) {
        queues.append(broker, |body| body.put_slice(&vec![broker.0 as u8; bytes]));
    }

    fn taken_of(queues: &mut Queues, most: usize) -> BTreeMap<u128, usize> {
        let (chunks, bytes) = queues.take(most);
        let mut by_broker = BTreeMap::new();
        for chunk in &chunks {
            assert!(chunk.body.as_slice().iter().all(|&byte| u128::from(byte) == chunk.broker.0));
            *by_broker.entry(chunk.broker.0).or_insert(0) += chunk.body.len();
        }
        assert_eq!(by_broker.values().sum::<usize>(), bytes);
        by_broker
    }

    #[test]
    fn a_large_publish_and_its_retained_record_are_in_one_batch() {
        let (mut queues, message) = (Queues::default(), Some(vec![0; 1 << 20].into()));
        put(&mut queues, FLOOD, 1 << 20);
        let record =
            Retained { time: Default::default(), by: None, topic: "t".into(), expires: None, message, durable: true };
        queues.retain(FLOOD, Arc::new(record));
        assert_eq!(queues.take(1 << 20).0[0].retained.len(), 1);
    }

    #[test]
    fn a_flood_leaves_a_quiet_broker_its_share_of_the_next_batch() {
        let mut queues = Queues::default();
        for _ in 0..40 {
            put(&mut queues, FLOOD, 100_000);
        }
        put(&mut queues, QUIET, 500);
        let first = taken_of(&mut queues, 1 << 20);
        assert_eq!(first.get(&2), Some(&500), "{first:?}");
        assert!(first[&1] > 800_000, "the rest is the flood's: {first:?}");
    }

    #[test]
    fn two_floods_get_as_many_bytes_each_whatever_their_packets_sizes() {
        let mut queues = Queues::default();
        for _ in 0..4000 {
            put(&mut queues, FLOOD, 1000);
        }
        for _ in 0..4 {
            put(&mut queues, QUIET, 1_000_000);
        }
        let (mut flood, mut quiet) = (0, 0);
        for _ in 0..4 {
            let taken = taken_of(&mut queues, 1 << 20);
            flood += taken.get(&1).copied().unwrap_or_default();
            quiet += taken.get(&2).copied().unwrap_or_default();
        }
        assert!(flood.abs_diff(quiet) <= 1_100_000, "{flood} and {quiet}");
    }

    #[test]
    fn a_brokers_share_shrinks_with_what_others_have_waiting_and_all_have_a_bound() {
        let mut queues = Queues::default();
        for n in 0..50 {
            let broker = BrokerId(n);
            assert!(!queues.is_crowded(broker), "whoever comes new has room");
            while !queues.is_crowded(broker) {
                put(&mut queues, broker, 1000);
            }
        }
        let shares: BTreeMap<BrokerId, usize> = queues.by_broker().collect();
        assert!(shares[&BrokerId(0)] >= FORWARD_WAITING_BYTES / 2);
        assert!(shares[&BrokerId(49)] >= FORWARD_QUANTUM_BYTES);
        assert!(queues.bytes <= FORWARD_WAITING_BYTES + 50 * (FORWARD_QUANTUM_BYTES + 1000), "{}", queues.bytes);
        queues.take(usize::MAX);
        assert!(queues.is_empty() && !queues.is_crowded(BrokerId(0)));
    }

    #[test]
    fn what_one_broker_publishes_keeps_its_order() {
        let mut queues = Queues::default();
        let mut sent = 0_u32;
        let mut got = Vec::new();
        for round in 0..20 {
            for _ in 0..3000 {
                queues.append(FLOOD, |body| body.put_slice(&sent.to_be_bytes()));
                sent += 1;
                put(&mut queues, BrokerId(3 + round % 3), 100);
            }
            got.extend(queues.take(50_000).0);
        }
        got.extend(queues.take(usize::MAX).0);
        let bytes: Vec<u8> =
            got.iter().filter(|c| c.broker == FLOOD).flat_map(|c| c.body.as_slice().to_vec()).collect();
        let numbers = bytes.chunks(4).map(|b| u32::from_be_bytes(b.try_into().expect("four")));
        assert!(numbers.eq(0..sent));
    }
}
