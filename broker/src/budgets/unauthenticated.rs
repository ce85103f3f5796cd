//! The budget of all connections that have shown no credential.
//!
//! When it is used up, old connections are closed, and not new ones. A client shows its credential within a few round
//! trips, so whoever only holds connections open cannot lock it out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;

use super::Fill;

/// Connections that hold more than this are closed first, bytes. It is more than TLS, WebSocket and a usual CONNECT take.
const LARGE_BYTES: usize = 64 << 10;

/// Tells a connection that it must close.
#[derive(Debug, Default)]
pub(super) struct Eviction {
    due: AtomicBool,
    waker: AtomicWaker,
}

impl Eviction {
    pub fn is_due(&self) -> bool {
        self.due.load(Ordering::Acquire)
    }

    pub fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        self.waker.register(cx.waker());
        if self.is_due() { Poll::Ready(()) } else { Poll::Pending }
    }

    pub fn wake(&self) {
        self.waker.wake();
    }
}

#[derive(Debug)]
pub(super) struct Unauthenticated {
    most: usize,
    /// Bytes of `entries`.
    total: usize,
    last_number: u64,
    /// The bytes of each connection, in the order of eviction: by whether it is small, and by its number.
    entries: BTreeMap<(bool, u64), (usize, Arc<Eviction>)>,
    /// The bytes of evicted connections that have not closed yet, by their numbers.
    closing: BTreeMap<u64, usize>,
    closing_bytes: usize,
}

impl Unauthenticated {
    pub fn new(most: usize) -> Self {
        Self { most, total: 0, last_number: 0, entries: BTreeMap::new(), closing: BTreeMap::new(), closing_bytes: 0 }
    }

    pub fn total(&self) -> usize {
        self.total + self.closing_bytes
    }

    pub fn fill(&self) -> Fill {
        let used = self.total();
        Fill {
            part: "unauthenticated",
            used,
            most: self.most,
            largest: None,
            is_exhausted: used + LARGE_BYTES > self.most,
        }
    }

    /// Enters a connection that holds nothing yet. Returns its number.
    pub fn enter(&mut self, eviction: Arc<Eviction>) -> u64 {
        self.last_number += 1;
        self.entries.insert((true, self.last_number), (0, eviction));
        self.last_number
    }

    /// Records that connection `number` now holds `bytes`. Returns the connections that are evicted to make room, which
    /// may include `number` itself. The caller must wake them.
    pub fn book(&mut self, number: u64, bytes: usize) -> Vec<Arc<Eviction>> {
        let Some(eviction) = self.remove(number) else { return Vec::new() };
        let is_small = bytes <= LARGE_BYTES;
        // Evicted connections free their memory only when their tasks run, and thousands of new ones may run before them.
        let may_wait = if is_small { self.most } else { self.most / 4 };
        if self.total + bytes > self.most && self.closing_bytes > may_wait {
            return vec![self.evict(number, bytes, eviction)];
        }
        self.total += bytes;
        self.entries.insert((is_small, number), (bytes, eviction));
        let mut evicted = Vec::new();
        while self.total > self.most
            && let Some(((_, number), (bytes, eviction))) = self.entries.pop_first()
        {
            self.total -= bytes;
            evicted.push(self.evict(number, bytes, eviction));
        }
        evicted
    }

    /// Takes a connection out. Returns whether it was evicted.
    pub fn leave(&mut self, number: u64) -> bool {
        self.remove(number);
        self.closing.remove(&number).inspect(|bytes| self.closing_bytes -= bytes).is_some()
    }

    fn evict(&mut self, number: u64, bytes: usize, eviction: Arc<Eviction>) -> Arc<Eviction> {
        self.closing.insert(number, bytes);
        self.closing_bytes += bytes;
        eviction.due.store(true, Ordering::Release);
        eviction
    }

    fn remove(&mut self, number: u64) -> Option<Arc<Eviction>> {
        let small = self.entries.remove(&(true, number));
        let (bytes, eviction) = small.or_else(|| self.entries.remove(&(false, number)))?;
        self.total -= bytes;
        Some(eviction)
    }
}
