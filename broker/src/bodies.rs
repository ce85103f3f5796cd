//! The large message bodies that wait for a node's clients. Equal bodies of a broker share one allocation, whichever
//! worker got them, and whether from a publisher, a queue or the retained store.
//!
//! Bodies are found by their content, because no ID follows a message on all these ways.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_base::ids::BrokerId;
use rookery_base::quota::{Limits, Quota};

use crate::core::BodyPool;

/// A broker may hold this many times what stays free. That is more than the accountant allows, so slow clients lose
/// their messages before the others do.
const HELD_PER_FREE: usize = 3;
/// Maximum number of bodies that one look-up compares. If it misses an equal one, the second copy is counted too.
const CANDIDATES: usize = 4;
/// Words of a body that go into its fingerprint. Hashing all of it would cost more than copying it.
const SAMPLES: usize = 8;

/// The broker, the fingerprint, and a serial number.
type Key = (BrokerId, u64, u64);

/// The pool of one node. Its clones are the same pool.
#[derive(Clone, Debug)]
pub struct Bodies(Arc<Pool>);

#[derive(Debug)]
struct Pool {
    most: usize,
    total: AtomicUsize,
    table: Mutex<Table>,
    overdrafts: (Quota, u64),
}

#[derive(Debug, Default)]
struct Table {
    bodies: BTreeMap<Key, Weak<Body>>,
    /// Bytes by broker, without zeros.
    held: BTreeMap<BrokerId, usize>,
    last_serial: u64,
}

/// Dropping it takes the lock of the table.
struct Body {
    bytes: Bytes,
    key: Key,
    pool: Arc<Pool>,
}

struct Handle(Arc<Body>);

impl AsRef<[u8]> for Handle {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

impl Bodies {
    /// A pool of `most` bytes.
    pub fn new(most: usize) -> Self {
        let size = most as u64 / 2;
        let overdrafts = (Quota::new(Limits { node: size, ..Limits::NONE }), size);
        Self(Arc::new(Pool { most, total: AtomicUsize::new(0), table: Mutex::default(), overdrafts }))
    }

    /// Bytes of all bodies.
    pub fn total(&self) -> usize {
        self.0.total.load(Ordering::Relaxed)
    }
}

impl BodyPool for Bodies {
    fn capacity(&self) -> usize {
        self.0.most
    }

    fn room(&self, broker: BrokerId) -> usize {
        let held = self.0.table.lock().held.get(&broker).copied().unwrap_or(0);
        let free = self.0.most.saturating_sub(self.total());
        let room = free.saturating_mul(HELD_PER_FREE).saturating_sub(held) / (HELD_PER_FREE + 1);
        if held == 0 { room.max(1) } else { room }
    }

    fn find(&self, broker: BrokerId, content: &[u8]) -> Option<Bytes> {
        let print = fingerprint(content);
        let candidates: [Option<Arc<Body>>; CANDIDATES] = {
            let table = self.0.table.lock();
            let mut similar = table.bodies.range((broker, print, 0)..=(broker, print, u64::MAX));
            std::array::from_fn(|_| similar.next_back()?.1.upgrade())
        };
        let body = candidates.into_iter().flatten().find(|body| body.bytes == content)?;
        Some(Bytes::from_owner(Handle(body)))
    }

    fn add(&self, broker: BrokerId, bytes: Bytes) -> Bytes {
        let print = fingerprint(&bytes);
        let mut table = self.0.table.lock();
        table.last_serial += 1;
        *table.held.entry(broker).or_default() += bytes.len();
        self.0.total.fetch_add(bytes.len(), Ordering::Relaxed);
        let body = Arc::new(Body { bytes, key: (broker, print, table.last_serial), pool: self.0.clone() });
        table.bodies.insert(body.key, Arc::downgrade(&body));
        Bytes::from_owner(Handle(body))
    }

    fn overdrafts(&self) -> (Quota, u64) {
        self.0.overdrafts.clone()
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        let mut table = self.pool.table.lock();
        table.bodies.remove(&self.key);
        self.pool.total.fetch_sub(self.bytes.len(), Ordering::Relaxed);
        let held = table.held.entry(self.key.0).or_default();
        *held -= self.bytes.len();
        if *held == 0 {
            table.held.remove(&self.key.0);
        }
    }
}

/// FNV-1a over the length and some words.
fn fingerprint(content: &[u8]) -> u64 {
    let parts = content.chunks(content.len() / SAMPLES + 1);
    let words = parts.filter_map(<[u8]>::first_chunk).chain(content.last_chunk());
    words.fold(content.len() as u64, |hash, word| (hash ^ u64::from_le_bytes(*word)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: BrokerId = BrokerId(1);
    const B: BrokerId = BrokerId(2);

    #[test]
    fn only_equal_bodies_of_one_broker_are_shared_until_the_last_user_is_done() {
        let pool = Bodies::new(10_000);
        let mut content = vec![0; 1000];
        let first = pool.add(A, content.clone().into());
        let second = pool.find(A, &content).expect("is held");
        assert_eq!((second.as_ptr(), pool.find(B, &content)), (first.as_ptr(), None));
        content[20] = 1;
        assert_eq!((fingerprint(&content), pool.find(A, &content)), (fingerprint(&first), None));
        drop(first);
        assert_eq!(pool.total(), 1000);
        drop(second);
        let table = pool.0.table.lock();
        assert_eq!((pool.total(), table.bodies.len(), table.held.len()), (0, 0, 0));
    }

    #[test]
    fn a_broker_leaves_room_for_others() {
        let pool = Bodies::new(1600);
        assert_eq!(pool.room(A), 1200);
        let _share = pool.add(A, vec![0; 1200].into());
        assert_eq!((pool.room(A), pool.room(B)), (0, 300));
        let _too_much = pool.add(A, vec![0; 1000].into());
        assert_eq!(pool.room(B), 1, "every broker may hold one body");
    }
}
