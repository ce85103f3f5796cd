//! Counts that have limits for all workers of a node together: a broker's connections, and the subscribers of its
//! filters.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::ids::{BrokerId, ClientId};

use crate::core::Admitted;
use crate::identities::ByIdentity;

/// The counts of a node. All calls are short. A limit `most` of 0 is no limit.
pub trait Quota: Send + std::fmt::Debug {
    /// Counts a connection, unless the broker's other clients have reached its limit. Connections with the same client ID
    /// count as one, because the newer one replaces the older one.
    fn take_connection(&mut self, client: &Admitted) -> bool;
    fn give_connection(&mut self, client: &Admitted);
    /// Counts a subscriber of the filter as the client sent it, unless there are `most` already. Returns the new number.
    fn take_subscriber(&mut self, broker: BrokerId, filter: Arc<str>, most: u32) -> Option<u32>;
    fn give_subscriber(&mut self, broker: BrokerId, filter: Arc<str>);
}

/// The counts themselves. Their number is bounded by connections and subscriptions.
#[derive(Debug, Default)]
pub struct Tally {
    connections: BTreeMap<BrokerId, BTreeMap<ClientId, u32>>,
    /// The connections of each identity.
    by_identity: ByIdentity,
    subscribers: BTreeMap<(BrokerId, Arc<str>), u32>,
}

impl Tally {
    /// The number of connected clients of each broker that has any.
    pub fn connections(&self) -> impl Iterator<Item = (BrokerId, u64)> {
        self.connections.iter().map(|(broker, clients)| (*broker, clients.len() as u64))
    }

    /// The broker's limit, as it applies to this client. Another identity counts for only half of it, but the operator's
    /// ceiling is exact.
    fn most_connections(&self, client: &Admitted) -> u32 {
        let (limit, ceiling) = (client.settings.connections, client.settings.ceilings.connections);
        if limit == 0 {
            return 0;
        }
        let shared = self.by_identity.limit_for(client.broker, client.ownership.owner, limit.into());
        u32::try_from(shared).unwrap_or(u32::MAX).min(if ceiling == 0 { u32::MAX } else { ceiling.max(limit) })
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
    fn take_connection(&mut self, admitted: &Admitted) -> bool {
        let most = self.most_connections(admitted);
        let clients = self.connections.entry(admitted.broker).or_default();
        if !has_room(clients.len(), most) && !clients.contains_key(&admitted.client) {
            return false;
        }
        *clients.entry(admitted.client.clone()).or_default() += 1;
        if let Some(owner) = admitted.ownership.owner {
            self.by_identity.book(admitted.broker, owner, 0, 1);
        }
        true
    }

    fn give_connection(&mut self, admitted: &Admitted) {
        if let Some(clients) = self.connections.get_mut(&admitted.broker) {
            count_down(clients, &admitted.client);
            if clients.is_empty() {
                self.connections.remove(&admitted.broker);
            }
        }
        if let Some(owner) = admitted.ownership.owner {
            self.by_identity.book(admitted.broker, owner, 1, 0);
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
    use crate::core::Principal;
    use crate::mqtt::session::Settings;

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
        let settings = Arc::new(Settings { connections: 1, ..Settings::default() });
        let [a, b] = ["a", "b"].map(|id| Admitted::new(BrokerId(1), id.into(), Principal::Push, settings.clone()));
        assert_eq!([&a, &b, &a].map(|client| tally.take_connection(client)), [true, false, true]);
        tally.give_connection(&a);
        assert!(!tally.take_connection(&b));
        tally.give_connection(&a);
        assert!(tally.connections.is_empty());
    }
}
