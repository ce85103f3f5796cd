//! Shares a resource of a node, such as requests or bytes, between its tenants. [`Ledger`] is pure, and has the rule.
//! [`Quota`] adds a lock, permits that give back what they hold, and waiting. [`FairQueue`] shares the time of threads.
//! [`RoundRobin`] shares a queue of equal items. [`Window`] bounds the work in flight by its delay.

mod fair;
mod holdings;
mod impatience;
mod ledger;
mod round_robin;
mod window;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

pub use self::fair::FairQueue;
pub use self::holdings::{Holdings, counted_part, reserve};
pub use self::impatience::Impatience;
pub use self::ledger::{Exceeded, Holder, Ledger, Limits, Tier};
pub use self::round_robin::RoundRobin;
pub use self::window::{STALLED_AFTER, Ticket, Window};

/// One resource. Its clones are the same quota.
#[derive(Clone, Debug)]
pub struct Quota(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    ledger: Ledger,
    /// The callers bound the number of those who wait.
    waiting: BTreeMap<Holder, Queue>,
    last_ticket: u64,
    notes_impatience: bool,
}

#[derive(Debug, Default)]
struct Queue {
    by_ticket: BTreeMap<u64, Waiter>,
    order: Impatience,
}

#[derive(Debug)]
struct Waiter {
    amount: u64,
    granted: oneshot::Sender<()>,
}

/// An amount that a holder has taken. It is given back when this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Permit {
    quota: Quota,
    holder: Holder,
    amount: u64,
}

impl Quota {
    /// Nobody holds anything yet. A holder that is alone gets half of each limit above its own tier.
    pub fn new(limits: Limits) -> Self {
        Self::with(limits, false)
    }

    /// As [`Quota::new`], for clients that have a timeout. One that stops waiting changes the order, see [`Impatience`].
    pub fn with_impatience(limits: Limits) -> Self {
        Self::with(limits, true)
    }

    fn with(limits: Limits, notes_impatience: bool) -> Self {
        let inner = Inner { ledger: Ledger::new(limits), waiting: BTreeMap::new(), last_ticket: 0, notes_impatience };
        Self(Arc::new(Mutex::new(inner)))
    }

    /// A permit that holds nothing yet.
    pub fn permit(&self, holder: Holder) -> Permit {
        Permit { quota: self.clone(), holder, amount: 0 }
    }

    /// Takes `amount` now, even if others wait.
    ///
    /// # Errors
    /// The holder has its share.
    pub fn try_take(&self, holder: Holder, amount: u64) -> Result<Permit, Exceeded> {
        let mut permit = self.permit(holder);
        permit.try_grow(amount).map(|()| permit)
    }

    /// Waits until `holder` may take `amount`, as [`Permit::grow`] does.
    pub async fn take(&self, holder: Holder, amount: u64) -> Permit {
        let mut permit = self.permit(holder);
        permit.grow(amount).await;
        permit
    }

    /// Whether `holder` could take `amount` now.
    pub fn has_room(&self, holder: &Holder, amount: u64) -> bool {
        self.0.lock().ledger.check(holder, amount).is_ok()
    }

    /// See [`Ledger::held`].
    pub fn held(&self, holder: &Holder) -> u64 {
        self.0.lock().ledger.held(holder)
    }

    /// See [`Ledger::must_leave`].
    pub fn must_leave(&self, holder: &Holder) -> u64 {
        self.0.lock().ledger.must_leave(holder)
    }
}

impl Permit {
    /// What it holds.
    pub fn amount(&self) -> u64 {
        self.amount
    }

    /// Takes `more` now, even if others wait.
    ///
    /// # Errors
    /// The holder has its share. The permit keeps what it had.
    pub fn try_grow(&mut self, more: u64) -> Result<(), Exceeded> {
        let ledger = &mut self.quota.0.lock().ledger;
        ledger.check(&self.holder, more)?;
        ledger.add(&self.holder, more);
        self.amount += more;
        Ok(())
    }

    /// Waits until it may take `more`. The waiters of one holder are served in order; of several holders, the one that
    /// holds least comes first. An amount above the share of a holder that is alone waits for ever. If the future is
    /// dropped, nothing is taken.
    pub async fn grow(&mut self, more: u64) {
        let (ticket, granted) = {
            let mut inner = self.quota.0.lock();
            if !inner.waiting.contains_key(&self.holder) && inner.ledger.check(&self.holder, more).is_ok() {
                inner.ledger.add(&self.holder, more);
                self.amount += more;
                return;
            }
            inner.enqueue(self.holder, more)
        };
        let mut queued = Queued { permit: self, ticket, amount: more, is_taken: false };
        // Only `queued` removes the sender without a grant.
        let _ = granted.await;
        queued.permit.amount += more;
        queued.is_taken = true;
    }

    /// Holds exactly `amount` from now on, even beyond the holder's share: for what is in use already.
    pub fn set(&mut self, amount: u64) {
        let before = std::mem::replace(&mut self.amount, amount);
        if amount != before {
            let mut inner = self.quota.0.lock();
            inner.ledger.resize(&self.holder, before, amount);
            if amount < before {
                inner.serve();
            }
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Leaves the queue when a waiting future is dropped, or gives back what was granted just before.
struct Queued<'a> {
    permit: &'a mut Permit,
    ticket: u64,
    amount: u64,
    is_taken: bool,
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        if self.is_taken {
            return;
        }
        let mut inner = self.permit.quota.0.lock();
        if inner.dequeue(&self.permit.holder, self.ticket).is_none() {
            inner.ledger.subtract(&self.permit.holder, self.amount);
        }
        if inner.notes_impatience
            && let Some(queue) = inner.waiting.get_mut(&self.permit.holder)
        {
            queue.order.note_given_up();
        }
        inner.serve();
    }
}

impl Inner {
    fn enqueue(&mut self, holder: Holder, amount: u64) -> (u64, oneshot::Receiver<()>) {
        let (granted, receiver) = oneshot::channel();
        self.last_ticket += 1;
        self.waiting.entry(holder).or_default().by_ticket.insert(self.last_ticket, Waiter { amount, granted });
        (self.last_ticket, receiver)
    }

    fn dequeue(&mut self, holder: &Holder, ticket: u64) -> Option<Waiter> {
        let queue = self.waiting.get_mut(holder)?;
        let waiter = queue.by_ticket.remove(&ticket);
        queue.order.note_served();
        if queue.by_ticket.is_empty() {
            self.waiting.remove(holder);
        }
        waiter
    }

    /// Grants what fits now.
    fn serve(&mut self) {
        while let Some((_, ticket, holder)) = self.next_to_serve() {
            let Some(Waiter { amount, granted }) = self.dequeue(&holder, ticket) else { return };
            self.ledger.add(&holder, amount);
            let _ = granted.send(());
        }
    }

    fn next_to_serve(&self) -> Option<(u64, u64, Holder)> {
        let first = self
            .waiting
            .iter()
            .filter_map(|(holder, queue)| Some((holder, queue.order.first(queue.by_ticket.iter())?)));
        let fitting = first.filter(|(holder, (_, waiter))| self.ledger.check(holder, waiter.amount).is_ok());
        fitting.map(|(holder, (ticket, _))| (self.ledger.must_leave(holder), *ticket, *holder)).min()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn client(name: &str) -> Holder {
        Holder::NODE.client(name)
    }

    #[test]
    fn a_holder_waits_in_order_and_delays_no_other() {
        let quota = Quota::new(Limits { client: 10, ..Limits::NONE });
        let mut first = quota.try_take(client("a"), 8).unwrap();
        let (mut large, mut small) = (Box::pin(quota.take(client("a"), 5)), Box::pin(quota.take(client("a"), 1)));
        assert!((&mut large).now_or_never().is_none() && (&mut small).now_or_never().is_none());
        assert!(quota.take(client("b"), 10).now_or_never().is_some());
        first.set(4);
        let granted = [large.now_or_never(), small.now_or_never()];
        assert_eq!(granted.each_ref().map(|permit| permit.as_ref().map(Permit::amount)), [Some(5), Some(1)]);
        assert_eq!(first.try_grow(1), Err(Exceeded(Tier::Client)));
        drop((first, granted));
        assert_eq!(quota.held(&Holder::NODE), 0);
    }

    #[test]
    fn the_holder_that_has_least_is_served_first() {
        let quota = Quota::new(Limits { node: 10, ..Limits::NONE });
        let (_own, mut rest) = (quota.try_take(client("a"), 1).unwrap(), quota.try_take(Holder::NODE, 9).unwrap());
        let (mut early, mut late) = (Box::pin(quota.take(client("a"), 1)), Box::pin(quota.take(client("b"), 1)));
        assert!((&mut early).now_or_never().is_none() && (&mut late).now_or_never().is_none());
        rest.set(7);
        assert!((&mut early).now_or_never().is_none() && late.now_or_never().is_some());
    }

    #[test]
    fn a_waiter_that_gives_up_keeps_nothing_and_blocks_nobody() {
        let quota = Quota::new(Limits { client: 10, ..Limits::NONE });
        let first = quota.try_take(client("a"), 8).unwrap();
        let (mut large, mut small) = (Box::pin(quota.take(client("a"), 5)), Box::pin(quota.take(client("a"), 1)));
        assert!((&mut large).now_or_never().is_none() && (&mut small).now_or_never().is_none());
        drop(large);
        assert_eq!(quota.held(&client("a")), 9, "the small one is granted");
        drop((small, first));
        assert_eq!(quota.held(&Holder::NODE), 0);
        assert!(quota.0.lock().waiting.is_empty());
    }
}
