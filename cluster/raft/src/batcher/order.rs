//! Keeps the entries of a group in order while its leader changes.
//!
//! An entry that is on its way to the old leader will come back. If a later one reached the new leader first, the shard
//! would refuse its numbered commands, and their caller would learn that only after a commit.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::ids::NodeId;
use tokio::sync::Notify;
use tokio::time::timeout;

/// How long an entry waits for earlier ones. Their node may never answer.
const MAX_WAIT: Duration = Duration::from_millis(250);

/// Where an entry goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Destination {
    Here,
    There(NodeId),
    Nowhere,
    /// The replica on this node has stopped, and why.
    Stopped(String),
}

#[derive(Default)]
pub(super) struct Order {
    /// Where the unanswered entries are, by their numbers.
    entries: Mutex<BTreeMap<u64, Destination>>,
    changed: Notify,
}

impl Order {
    /// Returns the destination of an entry once no earlier one is anywhere else.
    pub(super) async fn turn(&self, number: u64, destination: impl Fn() -> Destination) -> Destination {
        let in_order = || Some(destination()).filter(|to| self.entries.lock().range(..number).all(|(_, at)| at == to));
        if let Some(to) = in_order() {
            return to;
        }
        let waiting = async {
            loop {
                let changed = self.changed.notified();
                if let Some(to) = in_order() {
                    return to;
                }
                changed.await;
            }
        };
        timeout(MAX_WAIT, waiting).await.unwrap_or_else(|_| {
            self.entries.lock().retain(|other, _| *other >= number);
            destination()
        })
    }

    pub(super) fn set(&self, number: u64, at: Destination) {
        self.entries.lock().insert(number, at);
        self.changed.notify_waiters();
    }

    /// The entry was not written. Refusals are immediate, so earlier entries still pending at that node were accepted.
    pub(super) fn refused(&self, number: u64) {
        let mut entries = self.entries.lock();
        if let Some(by @ (Destination::Here | Destination::There(_))) = entries.insert(number, Destination::Nowhere) {
            entries.retain(|other, at| *other > number || *at != by);
        }
        drop(entries);
        self.changed.notify_waiters();
    }

    pub(super) fn remove(&self, number: u64) {
        self.entries.lock().remove(&number);
        self.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    const OLD: Destination = Destination::There(NodeId(1));
    const NEW: Destination = Destination::There(NodeId(2));

    #[tokio::test(start_paused = true)]
    async fn an_entry_goes_to_a_new_leader_behind_the_earlier_ones() {
        let order = Order::default();
        order.set(1, OLD);
        order.set(2, OLD);
        assert_eq!(order.turn(3, || OLD).now_or_never(), Some(OLD));
        let mut third = pin!(order.turn(3, || NEW));
        assert_eq!(third.as_mut().now_or_never(), None);
        order.refused(2);
        assert_eq!(order.turn(2, || NEW).now_or_never(), Some(NEW), "the old leader has accepted the first");
        assert_eq!(third.as_mut().now_or_never(), None);
        order.set(2, NEW);
        assert_eq!(third.now_or_never(), Some(NEW));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_leader_delays_only_one_entry() {
        let order = Order::default();
        order.set(1, OLD);
        assert_eq!(order.turn(2, || NEW).await, NEW);
        assert_eq!(order.turn(3, || NEW).now_or_never(), Some(NEW));
    }
}
