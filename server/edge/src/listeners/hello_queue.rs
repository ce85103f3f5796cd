//! PURE. The order in which waiting TLS handshakes begin. Brokers take turns (R19).

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use rookery_base::ids::BrokerId;
use rookery_base::quota::Impatience;

/// Clients that name no broker count as one more.
pub(super) type Tenant = Option<BrokerId>;

/// Names an item in the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Place(pub Tenant, u64);

pub(super) struct HelloQueue<T> {
    /// Only those with items.
    shares: BTreeMap<Tenant, Share<T>>,
    last_served: Tenant,
    last_number: u64,
    last_visited: Place,
    /// The rotation leaves its current tenant after the item with this number, however many have arrived since.
    visits_until: u64,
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
        let last_visited = Place::default();
        Self {
            shares: BTreeMap::new(),
            last_served: None,
            last_number: 0,
            last_visited,
            visits_until: 0,
            bytes: 0,
            most_bytes,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.shares.is_empty()
    }

    pub fn len(&self) -> usize {
        self.shares.values().map(|share| share.items.len()).sum()
    }

    /// Adds an item. If the queue is then too large, the tenant with the most bytes loses the items that would be served
    /// last. Returns those.
    #[must_use]
    pub fn push(&mut self, tenant: Tenant, item: T, bytes: usize) -> Vec<(Tenant, T)> {
        let new = || Share { items: BTreeMap::new(), bytes: 0, order: Impatience::default() };
        let share = self.shares.entry(tenant).or_insert_with(new);
        self.last_number += 1;
        share.items.insert(self.last_number, (item, bytes));
        share.bytes += bytes;
        self.bytes += bytes;
        let mut displaced = Vec::new();
        while self.bytes > self.most_bytes
            && let Some((&largest, share)) = self.shares.iter().max_by_key(|(_, share)| share.bytes)
            && let Some(&last) = share.order.first(share.items.keys().rev())
        {
            displaced.extend(self.remove(Place(largest, last)).map(|item| (largest, item)));
        }
        displaced
    }

    /// Takes an item of the next tenant that need not wait.
    pub fn pop(&mut self, must_wait: impl Fn(BrokerId) -> bool) -> Option<(Tenant, T)> {
        let later = self.shares.range((Excluded(self.last_served), Unbounded));
        let mut in_turn = later.chain(self.shares.range(..=self.last_served));
        let (&tenant, share) = in_turn.find(|(tenant, _)| !tenant.is_some_and(&must_wait))?;
        let first = *share.order.first(share.items.keys())?;
        self.last_served = tenant;
        self.shares.get_mut(&tenant)?.order.note_served();
        Some((tenant, self.remove(Place(tenant, first))?))
    }

    /// The next item in a rotation through all of them.
    pub fn visit_next(&mut self) -> Option<(Place, &mut T)> {
        let Place(tenant, number) = self.last_visited;
        let own = self.shares.get(&tenant).and_then(|share| share.items.range(number + 1..).next());
        let place = match own.filter(|(number, _)| **number <= self.visits_until) {
            Some((number, _)) => Place(tenant, *number),
            None => {
                let (tenant, share) = self.shares.range((Excluded(tenant), Unbounded)).chain(&self.shares).next()?;
                self.visits_until = self.last_number;
                Place(*tenant, *share.items.keys().next()?)
            }
        };
        self.last_visited = place;
        let (item, _) = self.shares.get_mut(&place.0)?.items.get_mut(&place.1)?;
        Some((place, item))
    }

    /// A client has left while it waited, or soon after. So the tenant's oldest clients are about to leave too.
    pub fn note_given_up(&mut self, tenant: Tenant) {
        if let Some(share) = self.shares.get_mut(&tenant) {
            share.order.note_given_up();
        }
    }

    /// The same for each broker whose clients give up while their CONNECTs wait.
    pub fn note_given_up_where(&mut self, is_impatient: impl Fn(BrokerId) -> bool) {
        let impatient = self.shares.iter_mut().filter(|(tenant, _)| tenant.is_some_and(&is_impatient));
        impatient.for_each(|(_, share)| share.order.note_given_up());
    }

    pub fn remove(&mut self, Place(tenant, number): Place) -> Option<T> {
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

    /// Returns the displaced items.
    fn push(queue: &mut HelloQueue<u32>, tenant: Tenant, items: impl IntoIterator<Item = u32>) -> Vec<u32> {
        items.into_iter().flat_map(|item| queue.push(tenant, item, 1)).map(|(_, item)| item).collect()
    }

    fn served(queue: &mut HelloQueue<u32>, waiting: Tenant) -> Vec<u32> {
        std::iter::from_fn(|| queue.pop(|broker| Some(broker) == waiting)).map(|(_, item)| item).collect()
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
        push(&mut queue, BUSY, 1..=4);
        queue.note_given_up(BUSY);
        assert_eq!(push(&mut queue, BUSY, [5, 6]), [1, 2]);
        assert_eq!(served(&mut queue, None), [6, 5, 4, 3]);
        push(&mut queue, BUSY, [7, 8]);
        assert_eq!(served(&mut queue, None), [7, 8]);
    }

    #[test]
    fn the_rotation_reaches_every_tenant_and_continues_after_a_removal() {
        let mut queue = HelloQueue::new(100);
        push(&mut queue, BUSY, 1..=3);
        push(&mut queue, None, [20]);
        push(&mut queue, QUIET, [10]);
        let visits = (0..9).map(|_| {
            let (place, &mut item) = queue.visit_next().unwrap();
            if item % 10 == 0 { queue.remove(place).unwrap() } else { item }
        });
        assert_eq!(Vec::from_iter(visits), [1, 2, 3, 10, 20, 1, 2, 3, 1]);
    }

    #[test]
    fn new_arrivals_do_not_keep_the_rotation_at_their_tenant() {
        let mut queue = HelloQueue::new(100);
        push(&mut queue, BUSY, [1]);
        push(&mut queue, QUIET, [10]);
        let visits = (2..5).map(|arrival| {
            let item = *queue.visit_next().unwrap().1;
            push(&mut queue, BUSY, [arrival]);
            item
        });
        assert_eq!(Vec::from_iter(visits), [1, 10, 1]);
    }

    #[test]
    fn a_full_queue_has_room_for_a_tenant_with_less() {
        let mut queue = HelloQueue::new(4);
        assert_eq!(push(&mut queue, BUSY, 1..=6), [5, 6]);
        assert_eq!(push(&mut queue, QUIET, [10]), [4]);
        assert_eq!(served(&mut queue, None), [1, 10, 2, 3]);
        assert_eq!((queue.is_empty(), queue.bytes), (true, 0));
    }
}
