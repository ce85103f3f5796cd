//! The memory of one connection.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use parking_lot::Mutex;

use super::unauthenticated::Eviction;
use super::{Budgets, FREE_BYTES, Payer};
use crate::tls::UnsentRecords;

/// A connection keeps an empty buffer for the next messages if it has at most so many bytes.
pub const KEPT_BYTES: usize = 4 << 10;

/// The budget has no room. The connection must end, or its request must be refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node has no more memory for this connection")]
pub struct NoMemory;

impl From<NoMemory> for io::Error {
    fn from(error: NoMemory) -> Self {
        Self::new(io::ErrorKind::OutOfMemory, error)
    }
}

/// The memory of one connection. It is given back when the last clone and the last [`Hold`] are dropped.
#[derive(Clone, Debug)]
pub struct Charge(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    budgets: Arc<Budgets>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Bytes of all its holds.
    held: usize,
    /// The part of them that is its [allowance](super::allowances). It has none without a credential.
    free: usize,
    budget: Budget,
}

#[derive(Debug)]
enum Budget {
    /// `greeting`: bytes of the connection itself, and of all that was read from it.
    Unauthenticated {
        number: u64,
        greeting: usize,
        eviction: Arc<Eviction>,
    },
    Share(Payer),
}

/// A part of a connection's memory, such as a buffer. It is given back when this is dropped.
#[derive(Debug)]
pub struct Hold {
    charge: Charge,
    bytes: usize,
}

impl Budgets {
    /// The charge of a new connection, which takes `bytes` before anything is read. Others may be evicted for it.
    pub fn unauthenticated(self: &Arc<Self>, bytes: usize) -> Charge {
        let eviction = Arc::<Eviction>::default();
        let mut budget = self.unauthenticated.lock();
        let number = budget.enter(eviction.clone());
        let evicted = budget.book(number, bytes);
        drop(budget);
        evicted.iter().for_each(|eviction| eviction.wake());
        self.charge(Budget::Unauthenticated { number, greeting: bytes, eviction })
    }

    /// A charge for a connection whose payer is known.
    pub fn of(self: &Arc<Self>, payer: Payer) -> Charge {
        self.charge(Budget::Share(payer))
    }

    fn charge(self: &Arc<Self>, budget: Budget) -> Charge {
        Charge(Arc::new(Shared { budgets: self.clone(), state: Mutex::new(State { held: 0, free: 0, budget }) }))
    }

    fn book_unauthenticated(&self, number: u64, bytes: usize, own: &Eviction) -> Result<(), NoMemory> {
        let evicted = self.unauthenticated.lock().book(number, bytes);
        evicted.iter().for_each(|eviction| eviction.wake());
        if own.is_due() { Err(NoMemory) } else { Ok(()) }
    }

    /// The allowance of a connection whose holds change to `held` bytes. `forced`: the change is not refused.
    fn allowance(&self, payer: Payer, state: &State, held: usize, forced: bool) -> usize {
        let free = self.allowances.resize(state.free, held);
        let more = (held - free).saturating_sub(state.held - state.free);
        if forced || more == 0 || held > FREE_BYTES || self.shares.lock().has_room(payer, more) {
            return free;
        }
        self.allowances.resize_with_reserve(free, held)
    }

    /// What a connection holds beyond its allowance changes from `before` to `now` bytes. `forced`: even beyond the
    /// payer's share.
    fn book_share(&self, payer: Payer, before: usize, now: usize, forced: bool) -> Result<(), NoMemory> {
        if before == now {
            return Ok(());
        }
        let mut shares = self.shares.lock();
        if !forced && now > before && !shares.has_room(payer, now - before) {
            self.refused.fetch_add(1, Ordering::Relaxed);
            return Err(NoMemory);
        }
        shares.book(payer, before, now);
        Ok(())
    }
}

impl Charge {
    /// A part that holds nothing yet.
    pub fn hold(&self) -> Hold {
        Hold { charge: self.clone(), bytes: 0 }
    }

    /// Whether the connection has shown a credential.
    pub fn is_authenticated(&self) -> bool {
        matches!(self.0.state.lock().budget, Budget::Share(_))
    }

    /// Whether the connection holds more than its allowance while its payer holds more than its share.
    pub fn is_overdrawn(&self) -> bool {
        let State { held, free, budget } = &*self.0.state.lock();
        matches!(budget, Budget::Share(payer) if held > free && !self.0.budgets.shares.lock().has_room(*payer, 0))
    }

    /// Whether the payer has room for `bytes` more, and then still has an eighth of its share for what cannot wait.
    pub fn can_spare(&self, bytes: usize) -> bool {
        let Budget::Share(payer) = self.0.state.lock().budget else { return false };
        self.0.budgets.shares.lock().can_spare(payer, bytes)
    }

    /// Whether the payer has room for `bytes` more, and then still has half of its share. For buffers that only add speed.
    pub fn has_plenty(&self, bytes: usize) -> bool {
        let Budget::Share(payer) = self.0.state.lock().budget else { return false };
        self.0.budgets.shares.lock().has_plenty(payer, bytes)
    }

    /// The TLS records that its node keeps for full sockets. They count for no payer.
    pub fn unsent_records(&self) -> Arc<UnsentRecords> {
        self.0.budgets.unsent_records.clone()
    }

    /// Counts bytes that were read before a credential. They count twice, because buffers grow by doubling.
    ///
    /// # Errors
    /// The connection is evicted.
    pub fn received(&self, bytes: usize) -> Result<(), NoMemory> {
        self.resize(0, 2 * bytes)
    }

    /// A part of what the connection takes before a credential changes from `before` to `now` bytes.
    ///
    /// # Errors
    /// The connection is evicted.
    pub fn resize(&self, before: usize, now: usize) -> Result<(), NoMemory> {
        let State { held, budget, .. } = &mut *self.0.state.lock();
        let Budget::Unauthenticated { number, greeting, eviction } = budget else { return Ok(()) };
        *greeting = *greeting + now - before;
        self.0.budgets.book_unauthenticated(*number, *greeting + *held, eviction)
    }

    /// The connection has shown a credential of `payer`. That cancels an eviction which it has not noticed yet.
    pub fn authenticate(&self, payer: Payer) {
        let (budgets, mut state) = (&self.0.budgets, self.0.state.lock());
        match std::mem::replace(&mut state.budget, Budget::Share(payer)) {
            Budget::Unauthenticated { number, .. } => _ = budgets.unauthenticated.lock().leave(number),
            Budget::Share(known) if known == payer => return,
            Budget::Share(other) => drop(budgets.book_share(other, state.held - state.free, 0, true)),
        }
        state.free = budgets.allowances.resize(state.free, state.held);
        let _ = budgets.book_share(payer, 0, state.held - state.free, true);
    }

    /// Whether the connection must close to make room for newer ones.
    pub fn is_evicted(&self) -> bool {
        matches!(&self.0.state.lock().budget, Budget::Unauthenticated { eviction, .. } if eviction.is_due())
    }

    /// Ready once the connection must close to make room for newer ones. Wakes only the task that polled last.
    pub fn poll_evicted(&self, cx: &Context<'_>) -> Poll<()> {
        match &self.0.state.lock().budget {
            Budget::Unauthenticated { eviction, .. } => eviction.poll(cx),
            Budget::Share(_) => Poll::Pending,
        }
    }
}

impl Hold {
    /// Holds `bytes` from now on.
    ///
    /// # Errors
    /// The payer's share has no room for more, or the connection is evicted. It holds as much as before.
    #[inline]
    pub fn resize(&mut self, bytes: usize) -> Result<(), NoMemory> {
        if bytes == self.bytes { Ok(()) } else { self.change(bytes, false) }
    }

    /// As [`Hold::resize`], for memory that is taken already. If that is too much, what comes next is refused.
    pub fn force(&mut self, bytes: usize) {
        if bytes != self.bytes {
            let _ = self.change(bytes, true);
        }
    }

    /// Holds at least `bytes` from now on: for a buffer that never shrinks.
    ///
    /// # Errors
    /// As for [`Hold::resize`].
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), NoMemory> {
        self.resize(self.bytes.max(bytes))
    }

    /// How much it holds.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The connection's charge.
    pub fn charge(&self) -> &Charge {
        &self.charge
    }

    fn change(&mut self, bytes: usize, forced: bool) -> Result<(), NoMemory> {
        let (budgets, mut state) = (&self.charge.0.budgets, self.charge.0.state.lock());
        let held = state.held + bytes - self.bytes;
        let booked = match &state.budget {
            Budget::Unauthenticated { number, greeting, eviction } => {
                budgets.book_unauthenticated(*number, greeting + held, eviction)
            }
            &Budget::Share(payer) => {
                let free = budgets.allowance(payer, &state, held, forced);
                let booked = budgets.book_share(payer, state.held - state.free, held - free, forced);
                state.free = if booked.is_ok() { free } else { budgets.allowances.resize(free, state.free) };
                booked
            }
        };
        if forced || bytes < self.bytes || booked.is_ok() {
            (state.held, self.bytes) = (held, bytes);
            return Ok(());
        }
        booked
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.force(0);
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Budget::Unauthenticated { number, .. } = self.state.get_mut().budget
            && self.budgets.unauthenticated.lock().leave(number)
        {
            self.budgets.evicted.fetch_add(1, Ordering::Relaxed);
        }
    }
}
