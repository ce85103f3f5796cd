//! PURE. The order in which waiting TLS handshakes begin. Brokers take turns (R19).

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use rookery_base::ids::BrokerId;
use rookery_base::quota::Impatience;

/// Clients that name no broker count as one more.
type Tenant = Option<BrokerId>;

/// Names an item in the queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place(Tenant, u64);

pub(super) struct HelloQueue<T> {
    /// Only those with items.
    shares: BTreeMap<Tenant, Share<T>>,
    last_served: Tenant,
    last_number: u64,
    bytes: usize,
    most_bytes: usize,
}

struct Share<T> {
    /// In order of arrival, with their bytes.
    items: BTreeMap<u64, (T, usize)>,
    bytes: usize,
    order: Impatience,
}

impl<T> HelloQueue<T> {
    pub fn new(most_bytes: usize) -> Self {
        Self { shares: BTreeMap::new(), last_served: None, last_number: 0, bytes: 0, most_bytes }
    }

    pub fn is_empty(&self) -> bool {
        self.shares.is_empty()
    }

    /// Adds an item. If the queue is then too large, the tenant with the most bytes loses the items that would be served last.
    pub fn push(&mut self, tenant: Tenant, item: T, bytes: usize) -> Place {
        let new = || Share { items: BTreeMap::new(), bytes: 0, order: Impatience::default() };
        let share = self.shares.entry(tenant).or_insert_with(new);
        self.last_number += 1;
        share.items.insert(self.last_number, (item, bytes));
        share.bytes += bytes;
        self.bytes += bytes;
        while self.bytes > self.most_bytes
            && let Some((largest, share)) = self.shares.iter().max_by_key(|(_, share)| share.bytes)
            && let Some(&last) = share.order.first(share.items.keys().rev())
        {
            self.remove(Place(*largest, last));
        }
        Place(tenant, self.last_number)
    }

    /// Takes an item of the next tenant that need not wait.
    pub fn pop(&mut self, must_wait: impl Fn(BrokerId) -> bool) -> Option<T> {
        let later = self.shares.range((Excluded(self.last_served), Unbounded));
        let mut in_turn = later.chain(self.shares.range(..=self.last_served));
        let (tenant, share) = in_turn.find(|(tenant, _)| !tenant.is_some_and(&must_wait))?;
        let first = *share.order.first(share.items.keys())?;
        self.last_served = *tenant;
        self.shares.get_mut(&self.last_served)?.order.note_served();
        self.remove(Place(self.last_served, first))
    }

    /// The client has left. Does nothing if its item was taken or dropped.
    pub fn give_up(&mut self, place: Place) {
        if self.remove(place).is_some()
            && let Some(share) = self.shares.get_mut(&place.0)
        {
            share.order.note_given_up();
        }
    }

    fn remove(&mut self, Place(tenant, number): Place) -> Option<T> {
        let share = self.shares.get_mut(&tenant)?;
        let (item, bytes) = share.items.remove(&number)?;
        share.bytes -= bytes;
        self.bytes -= bytes;
        if share.items.is_empty() {
            self.shares.remove(&tenant);
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUSY: Tenant = Some(BrokerId(1));
    const QUIET: Tenant = Some(BrokerId(2));

    fn push(queue: &mut HelloQueue<u32>, tenant: Tenant, items: impl IntoIterator<Item = u32>) -> Vec<Place> {
        items.into_iter().map(|item| queue.push(tenant, item, 1)).collect()
    }

    fn served(queue: &mut HelloQueue<u32>, waiting: Tenant) -> Vec<u32> {
        std::iter::from_fn(|| queue.pop(|broker| Some(broker) == waiting)).collect()
    }

    #[test]
    fn tenants_take_turns_and_pass_one_that_must_wait() {
        for (waiting, expected) in [(None, &[1, 10, 20, 2, 11, 3][..]), (BUSY, &[10, 20, 11])] {
            let mut queue = HelloQueue::new(100);
            push(&mut queue, BUSY, 1..=3);
            push(&mut queue, QUIET, [10, 11]);
            push(&mut queue, None, [20]);
            assert_eq!(served(&mut queue, waiting), expected);
        }
    }

    #[test]
    fn after_a_client_has_given_up_the_newest_go_first_until_nobody_waits() {
        let mut queue = HelloQueue::new(4);
        let places = push(&mut queue, BUSY, 1..=4);
        queue.give_up(places[0]);
        push(&mut queue, BUSY, [5, 6]);
        assert_eq!(served(&mut queue, None), [6, 5, 4, 3]);
        push(&mut queue, BUSY, [7, 8]);
        queue.give_up(places[3]);
        assert_eq!(served(&mut queue, None), [7, 8]);
    }

    #[test]
    fn a_full_queue_has_room_for_a_tenant_with_less() {
        let mut queue = HelloQueue::new(4);
        push(&mut queue, BUSY, 1..=6);
        push(&mut queue, QUIET, [10]);
        assert_eq!(served(&mut queue, None), [1, 10, 2, 3]);
        assert_eq!((queue.is_empty(), queue.bytes), (true, 0));
    }
}
