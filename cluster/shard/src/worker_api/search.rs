//! Searches and sorts the clients of workers and shards, in slices ([how](../../../../docs/internals/queries.md#searches)).

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Bound;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::NodeId;
use rookery_base::text::Substring;
use serde::{Deserialize, Serialize};

use super::{CLIENTS_PER_PAGE, ClientKey, ClientsWanted, Owner, Seek};

/// Maximum number of clients in one slice. The worker or shard does nothing else meanwhile.
const SLICE: usize = 1024;

/// What a list is sorted by. Client IDs ascend, and all other values descend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientOrder {
    /// Broker and client ID.
    #[default]
    ClientId,
    /// The time of the last connect or disconnect.
    Since,
    /// The number of queued and unacknowledged messages.
    Queued,
    /// The size of the queue.
    QueuedBytes,
    /// The number of subscriptions.
    Subscriptions,
}

impl ClientOrder {
    /// If so, shards rank persistent sessions even while they are connected: a worker has only the head of such a queue.
    pub fn is_by_queue(self) -> bool {
        matches!(self, Self::Queued | Self::QueuedBytes)
    }
}

/// A page of the clients that match all conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientSearch {
    /// The brokers, the prefix and the page.
    pub page: ClientsWanted,
    /// The sort value of the last client of the previous page.
    pub after_value: u64,
    /// A part of the client ID or of the user name.
    pub text: String,
    /// One of these must own the client, unless there are none.
    pub owners: Vec<Owner>,
    /// Only connected clients, or only offline ones.
    pub is_connected: Option<bool>,
    /// See [`ClientFacts::node`].
    pub node: Option<NodeId>,
    /// In its canonical form.
    pub address: Option<IpAddr>,
    /// The order of the list.
    pub order: ClientOrder,
    /// Reverses that order.
    pub reverse: bool,
}

/// What a search compares of one client.
#[derive(Clone, Copy, Debug)]
pub struct ClientFacts {
    /// The fingerprint of its user.
    pub owner: Option<Owner>,
    /// Whether it has a connection.
    pub is_connected: bool,
    /// The node of its connection, or else the leader of its shard.
    pub node: NodeId,
    /// Only its worker knows it.
    pub address: Option<IpAddr>,
    /// See [`ClientOrder::Since`].
    pub since: UnixMillis,
    /// See [`ClientOrder::Queued`].
    pub queued: u64,
    /// See [`ClientOrder::QueuedBytes`].
    pub queued_bytes: u64,
    /// See [`ClientOrder::Subscriptions`].
    pub subscriptions: u64,
}

/// A client's position in a sorted list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ranked {
    /// The value that the list is sorted by; 0 for [`ClientOrder::ClientId`].
    pub value: u64,
    /// Orders clients with equal values.
    pub key: ClientKey,
}

impl ClientSearch {
    /// Sorts `found`, and truncates it to one page plus one client. The extra client signals a next page.
    pub fn keep_first(&self, found: &mut Vec<Ranked>) {
        found.sort_by(|a, b| self.compare((a.value, &a.key), (b.value, &b.key)));
        found.dedup();
        found.truncate(self.kept());
    }

    fn kept(&self) -> usize {
        self.page.most.min(CLIENTS_PER_PAGE) + 1
    }

    fn compare(&self, a: (u64, &ClientKey), b: (u64, &ClientKey)) -> Ordering {
        let ordering = b.0.cmp(&a.0).then_with(|| a.1.cmp(b.1));
        if self.reverse { ordering.reverse() } else { ordering }
    }

    fn is_in_key_order(&self) -> bool {
        self.order == ClientOrder::ClientId && !self.reverse
    }

    fn start(&self) -> Bound<ClientKey> {
        match &self.page.after {
            Some(after) if self.is_in_key_order() => Bound::Excluded(after.clone()),
            _ => Bound::Unbounded,
        }
    }

    fn value_of(&self, facts: &ClientFacts) -> u64 {
        match self.order {
            ClientOrder::ClientId => 0,
            ClientOrder::Since => facts.since.0,
            ClientOrder::Queued => facts.queued,
            ClientOrder::QueuedBytes => facts.queued_bytes,
            ClientOrder::Subscriptions => facts.subscriptions,
        }
    }
}

/// A search on its way through the workers and shards of a node, one table after the other.
#[derive(Debug)]
pub struct ClientScan {
    search: ClientSearch,
    text: Substring,
    named: BTreeSet<Owner>,
    /// Where the next slice begins.
    from: Bound<ClientKey>,
    /// Sorted between slices.
    found: Vec<Ranked>,
}

impl ClientScan {
    /// `named` are the owners whose names match the text of the search.
    pub fn new(search: ClientSearch, named: BTreeSet<Owner>) -> Self {
        Self { text: Substring::new(&search.text), from: search.start(), search, named, found: Vec::new() }
    }

    /// The order of the list.
    pub fn order(&self) -> ClientOrder {
        self.search.order
    }

    /// Scans the next slice of a table that is sorted by key. Returns `true` at its end, and is then ready for another one.
    ///
    /// `facts` returns `None` for a client that another table ranks.
    pub fn slice<T, I: Iterator<Item = (ClientKey, T)>>(
        &mut self,
        rows_from: impl Fn(Bound<ClientKey>) -> I,
        facts: impl Fn(T) -> Option<ClientFacts>,
    ) -> bool {
        let next = self.walk(rows_from, facts);
        self.search.keep_first(&mut self.found);
        let is_done = next.is_none();
        self.from = next.map_or_else(|| self.search.start(), Bound::Included);
        is_done
    }

    /// The result, as [`ClientSearch::keep_first`] leaves it.
    pub fn finish(self) -> Vec<Ranked> {
        self.found
    }

    /// Returns the first key of the next slice.
    fn walk<T, I: Iterator<Item = (ClientKey, T)>>(
        &mut self,
        rows_from: impl Fn(Bound<ClientKey>) -> I,
        facts: impl Fn(T) -> Option<ClientFacts>,
    ) -> Option<ClientKey> {
        let last = self.found.get(self.search.kept() - 1).cloned();
        let mut rows = rows_from(self.from.clone());
        for _ in 0..SLICE {
            let (key, row) = rows.next()?;
            if self.search.is_in_key_order() && last.as_ref().is_some_and(|last| last.key < key) {
                return None;
            }
            match self.search.page.seek(&key) {
                Seek::End => return None,
                Seek::SkipTo(next) => rows = rows_from(Bound::Included(next)),
                Seek::Wanted => {
                    if let Some(facts) = facts(row) {
                        self.offer(key, &facts, last.as_ref());
                    }
                }
            }
        }
        rows.next().map(|(key, _)| key)
    }

    /// `last` is the end of the page, once that is full.
    fn offer(&mut self, key: ClientKey, facts: &ClientFacts, last: Option<&Ranked>) {
        let search = &self.search;
        let value = search.value_of(facts);
        let follows =
            |after: &ClientKey| *after != key && search.compare((value, &key), (search.after_value, after)).is_gt();
        let is_wanted = search.page.after.as_ref().is_none_or(follows)
            && last.is_none_or(|last| search.compare((value, &key), (last.value, &last.key)).is_lt())
            && search.is_connected.is_none_or(|wanted| wanted == facts.is_connected)
            && search.node.is_none_or(|wanted| wanted == facts.node)
            && search.address.is_none_or(|wanted| Some(wanted) == facts.address)
            && (search.owners.is_empty() || facts.owner.is_some_and(|owner| search.owners.contains(&owner)))
            && (self.text.is_in(&key.1) || facts.owner.is_some_and(|owner| self.named.contains(&owner)));
        if is_wanted {
            self.found.push(Ranked { value, key });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::cmp::Reverse;
    use std::collections::BTreeMap;

    use rookery_base::ids::BrokerId;

    use super::*;

    type Table = BTreeMap<ClientKey, u64>;

    fn table(numbers: impl Iterator<Item = u64>) -> Table {
        numbers.map(|n| ((BrokerId((n % 3).into()), format!("Dev-{n}").into()), n % 101)).collect()
    }

    fn page(tables: &[Table], search: &ClientSearch) -> Vec<Ranked> {
        let mut scan = ClientScan::new(search.clone(), BTreeSet::new());
        let visited = Cell::new(0);
        let facts = |queued| {
            visited.set(visited.get() + 1);
            assert!(visited.get() <= SLICE);
            Some(ClientFacts {
                owner: None,
                is_connected: false,
                node: NodeId(1),
                address: None,
                since: UnixMillis(0),
                queued,
                queued_bytes: 0,
                subscriptions: 0,
            })
        };
        for table in tables {
            let rows = |from| table.range((from, Bound::Unbounded)).map(|(key, queued)| (key.clone(), *queued));
            while !scan.slice(rows, facts) {
                visited.set(0);
            }
            visited.set(0);
        }
        scan.finish()
    }

    #[test]
    fn the_pages_of_a_sliced_scan_are_the_sorted_matches() {
        let tables = [table((0..9000).step_by(2)), table((1..9000).step_by(2))];
        let orders = [ClientOrder::ClientId, ClientOrder::Queued];
        for (order, reverse) in orders.into_iter().flat_map(|order| [(order, false), (order, true)]) {
            for text in ["", "eV-7"] {
                let wanted = ClientsWanted { brokers: vec![BrokerId(0), BrokerId(2)], most: 500, ..<_>::default() };
                let mut search = ClientSearch { page: wanted, text: text.into(), order, reverse, ..<_>::default() };
                let mut listed = Vec::new();
                while let found = page(&tables, &search)
                    && let Some(last) = found.last()
                {
                    search.page.after = Some(last.key.clone());
                    search.after_value = last.value;
                    listed.extend(found.into_iter().map(|it| it.key));
                }
                let mut expected = Vec::from_iter(tables.iter().flatten());
                expected.retain(|((broker, id), _)| broker.0 != 1 && id.contains(&text.to_lowercase()));
                expected.sort_by_key(|&(key, queued)| (order.is_by_queue().then_some(Reverse(queued)), key));
                if reverse {
                    expected.reverse();
                }
                assert!(listed.iter().eq(expected.into_iter().map(|(key, _)| key)), "{search:?}");
            }
        }
    }
}
