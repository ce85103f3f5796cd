//! Counts that have limits for all workers of a node together: a broker's connections, and the subscribers of its
//! filters.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::ids::{BrokerId, ClientId};

/// The counts of a node. All calls are short. A limit `most` of 0 is no limit.
pub trait Quota: Send + std::fmt::Debug {
    /// Counts a connection, unless the broker has `most` other clients. Connections with the same client ID count as one,
    /// because the newer one replaces the older one.
    fn take_connection(&mut self, broker: BrokerId, client: &ClientId, most: u32) -> bool;
    fn give_connection(&mut self, broker: BrokerId, client: &ClientId);
    /// Counts a subscriber of the filter as the client sent it, unless there are `most` already. Returns the new number.
    fn take_subscriber(&mut self, broker: BrokerId, filter: Arc<str>, most: u32) -> Option<u32>;
    fn give_subscriber(&mut self, broker: BrokerId, filter: Arc<str>);
}

/// The counts themselves. Their number is bounded by connections and subscriptions.
#[derive(Debug, Default)]
pub struct Tally {
    connections: BTreeMap<BrokerId, BTreeMap<ClientId, u32>>,
    subscribers: BTreeMap<(BrokerId, Arc<str>), u32>,
}

impl Tally {
    /// The number of connected clients of each broker that has any.
    pub fn connections(&self) -> impl Iterator<Item = (BrokerId, u64)> {
        self.connections.iter().map(|(broker, clients)| (*broker, clients.len() as u64))
    }

    /// How many subscribers the filter has.
    pub fn subscribers(&self, broker: BrokerId, filter: Arc<str>) -> u32 {
        self.subscribers.get(&(broker, filter)).copied().unwrap_or(0)
    }
}

fn has_room(taken: usize, most: u32) -> bool {
    most == 0 || taken < most as usize
}

fn count_down<K: Ord>(counts: &mut BTreeMap<K, u32>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

impl Quota for Tally {
    fn take_connection(&mut self, broker: BrokerId, client: &ClientId, most: u32) -> bool {
        let clients = self.connections.entry(broker).or_default();
        let is_taken = has_room(clients.len(), most) || clients.contains_key(client);
        if is_taken {
            *clients.entry(client.clone()).or_default() += 1;
        }
        is_taken
    }

    fn give_connection(&mut self, broker: BrokerId, client: &ClientId) {
        if let Some(clients) = self.connections.get_mut(&broker) {
            count_down(clients, client);
            if clients.is_empty() {
                self.connections.remove(&broker);
            }
        }
    }

    fn take_subscriber(&mut self, broker: BrokerId, filter: Arc<str>, most: u32) -> Option<u32> {
        let taken = self.subscribers.entry((broker, filter)).or_default();
        has_room(*taken as usize, most).then(|| {
            *taken += 1;
            *taken
        })
    }

    fn give_subscriber(&mut self, broker: BrokerId, filter: Arc<str>) {
        count_down(&mut self.subscribers, &(broker, filter));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn so_many_subscribers_and_no_more() {
        let mut tally = Tally::default();
        assert_eq!(
            [2, 2, 2].map(|most| tally.take_subscriber(BrokerId(1), "a".into(), most)),
            [Some(1), Some(2), None]
        );
        assert_eq!(tally.take_subscriber(BrokerId(1), "b".into(), 1), Some(1));
        assert_eq!(tally.take_subscriber(BrokerId(2), "a".into(), 1), Some(1));
        assert_eq!(tally.take_subscriber(BrokerId(1), "a".into(), 0), Some(3), "0 is no limit");
        assert_eq!(tally.subscribers(BrokerId(1), "a".into()), 3);
        for _ in 0..4 {
            tally.give_subscriber(BrokerId(1), "a".into());
        }
        assert_eq!(tally.subscribers.len(), 2, "nothing is kept of what nobody holds");
    }

    #[test]
    fn the_connections_of_one_client_count_as_one_until_the_last_ends() {
        let mut tally = Tally::default();
        let taken = ["a", "b", "a"].map(|client| tally.take_connection(BrokerId(1), &client.into(), 1));
        assert_eq!(taken, [true, false, true]);
        tally.give_connection(BrokerId(1), &"a".into());
        assert!(!tally.take_connection(BrokerId(1), &"b".into(), 1));
        tally.give_connection(BrokerId(1), &"a".into());
        assert!(tally.connections.is_empty());
    }
}
