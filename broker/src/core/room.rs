//! Decides whether the node has room for a large message, and lists the connections that wait for room (P12).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::quota::Quota;
use rookery_shard::QueuedMessage;

use super::keys::ConnKey;
use crate::mqtt::session::{Dequeued, LARGE_BYTES, Message};

/// While its broker has no room, a client that takes none of its large messages for this long is disconnected.
pub(super) const BLOCKS_AT_MOST: Duration = Duration::from_secs(10);

/// The large bodies that all workers of a node share. A body counts until its last clone is dropped. Calls are short.
pub trait BodyPool: Send + Sync + std::fmt::Debug {
    /// The node's budget for waiting messages, in bytes.
    fn capacity(&self) -> usize;
    /// Bytes that the broker may add. Unless this is 0, its next body may exceed them.
    fn room(&self, broker: BrokerId) -> usize;
    /// The broker's body with this content.
    fn find(&self, broker: BrokerId, content: &[u8]) -> Option<Bytes>;
    /// Adds a body, even without room.
    fn add(&self, broker: BrokerId, bytes: Bytes) -> Bytes;

    /// The node's quota for small queued messages beyond the brokers' limits, and its size in bytes.
    fn overdrafts(&self) -> (Quota, u64);
}

/// A worker's access to the pool. Without a pool, everything fits.
#[derive(Debug)]
pub(super) struct Room {
    pool: Option<Arc<dyn BodyPool>>,
    /// See [`BodyPool::capacity`].
    pub capacity: usize,
    /// The connections that hold much while their broker has no room: their bytes, and when those last fell.
    holders: BTreeMap<ConnKey, (usize, Moment)>,
}

impl Room {
    pub fn new(pool: Option<Arc<dyn BodyPool>>) -> Self {
        Self { capacity: pool.as_ref().map_or(usize::MAX, |pool| pool.capacity()), pool, holders: BTreeMap::new() }
    }

    /// See [`BodyPool::room`].
    pub fn left(&self, broker: BrokerId) -> usize {
        self.pool.as_ref().map_or(usize::MAX, |pool| pool.room(broker))
    }

    /// Called at each tick with the connections that hold back more than [`LARGE_BYTES`]. Returns the connections
    /// that have freed nothing for [`BLOCKS_AT_MOST`] while their broker had no room for large messages.
    pub fn blockers(&mut self, now: Moment, holders: Vec<(BrokerId, ConnKey, usize)>) -> Vec<ConnKey> {
        let before = std::mem::take(&mut self.holders);
        let mut rooms = BTreeMap::new();
        for (broker, key, bytes) in holders {
            if *rooms.entry(broker).or_insert_with(|| self.left(broker)) == 0 {
                let since = before.get(&key).filter(|(had, _)| bytes >= *had).map_or(now, |(_, since)| *since);
                self.holders.insert(key, (bytes, since));
            }
        }
        self.holders.iter().filter(|(_, (_, since))| now.since(*since) >= BLOCKS_AT_MOST).map(|(key, _)| *key).collect()
    }

    /// Whether the pool has the large parts of the message already, or has room for them.
    pub fn fits(&self, broker: BrokerId, message: &Message<'_>) -> bool {
        let Some(pool) = &self.pool else { return true };
        pool.room(broker) > 0 || message.large_parts().all(|part| pool.find(broker, &part).is_some())
    }

    /// [`Room::fits`] for a message as it comes from a shard.
    pub fn fits_queued(&self, broker: BrokerId, body: &[u8]) -> bool {
        if body.len() <= LARGE_BYTES {
            return true;
        }
        let read = QueuedMessage::decode(body).and_then(|queued| Dequeued::of(&queued, None));
        read.is_none_or(|read| self.fits(broker, &read.message))
    }

    /// A clone of `body` that counts in the pool whatever its size. `None` without room.
    pub fn count(&self, broker: BrokerId, body: &Bytes) -> Option<Bytes> {
        let Some(pool) = &self.pool else { return Some(body.clone()) };
        (pool.room(broker) > 0).then(|| pool.add(broker, body.clone()))
    }

    /// Makes the message use the pool's copies of its large parts.
    #[inline]
    pub fn hold(&self, broker: BrokerId, message: &mut Message<'_>) {
        if message.is_large()
            && let Some(pool) = &self.pool
        {
            message.share_large_parts(|part| pool.find(broker, part), |part| pool.add(broker, part));
        }
    }
}

/// Connections that wait for memory, with the bytes that each needs. Each broker has a queue of its own.
#[derive(Debug, Default)]
pub(super) struct WaitList(BTreeMap<BrokerId, VecDeque<(ConnKey, usize)>>);

impl WaitList {
    pub fn push(&mut self, broker: BrokerId, key: ConnKey, bytes: usize) {
        self.0.entry(broker).or_default().push_back((key, bytes));
    }

    /// For a connection that was woken but found no room. It keeps its place.
    pub fn push_front(&mut self, broker: BrokerId, key: ConnKey, bytes: usize) {
        self.0.entry(broker).or_default().push_front((key, bytes));
    }

    pub fn has(&self, broker: BrokerId) -> bool {
        self.0.contains_key(&broker)
    }

    /// Forgets the connections that have ended.
    pub fn retain(&mut self, is_open: impl Fn(ConnKey) -> bool) {
        self.0.values_mut().for_each(|queue| queue.retain(|(key, _)| is_open(*key)));
    }

    /// Takes the oldest connections of each broker, until they need all of its `room`.
    pub fn take(&mut self, room: impl Fn(BrokerId) -> usize) -> Vec<ConnKey> {
        let mut taken = Vec::new();
        self.0.retain(|broker, queue| {
            let mut room = room(*broker);
            while room > 0
                && let Some((key, bytes)) = queue.pop_front()
            {
                room = room.saturating_sub(bytes);
                taken.push(key);
            }
            !queue.is_empty()
        });
        taken
    }
}
