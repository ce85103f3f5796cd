//! The budget of all connections that have shown no credential.
//!
//! When it is used up, old connections are closed, and not new ones. A client shows its credential within a few round
//! trips, so whoever only holds connections open cannot lock it out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;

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
    total: usize,
    last_number: u64,
    /// The bytes of each connection, in the order of eviction: by whether it is small, and by its number.
    entries: BTreeMap<(bool, u64), (usize, Arc<Eviction>)>,
}

impl Unauthenticated {
    pub fn new(most: usize) -> Self {
        Self { most, total: 0, last_number: 0, entries: BTreeMap::new() }
    }

    pub fn total(&self) -> usize {
        self.total
    }

    /// Enters a connection that holds nothing yet. Returns its number.
    pub fn enter(&mut self, eviction: Arc<Eviction>) -> u64 {
        self.last_number += 1;
        self.entries.insert((true, self.last_number), (0, eviction));
        self.last_number
    }

    /// The connection holds `bytes` now. Returns the connections that are evicted for that, perhaps this one. The caller
    /// must wake them.
    pub fn book(&mut self, number: u64, bytes: usize) -> Vec<Arc<Eviction>> {
        if let Some(eviction) = self.leave(number) {
            self.total += bytes;
            self.entries.insert((bytes <= LARGE_BYTES, number), (bytes, eviction));
        }
        let mut evicted = Vec::new();
        while self.total > self.most
            && let Some((_, (bytes, eviction))) = self.entries.pop_first()
        {
            self.total -= bytes;
            eviction.due.store(true, Ordering::Release);
            evicted.push(eviction);
        }
        evicted
    }

    /// Takes a connection out; `None` if it was evicted before.
    pub fn leave(&mut self, number: u64) -> Option<Arc<Eviction>> {
        let small = self.entries.remove(&(true, number));
        let (bytes, eviction) = small.or_else(|| self.entries.remove(&(false, number)))?;
        self.total -= bytes;
        Some(eviction)
    }
}
