//! The lists that administrators read page by page, in their order. A page costs its rows, however many records other
//! pages and other tenants have. The lists are not stored: they follow the records after each command.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use rookery_base::ids::{AccountId, BrokerId, NamespaceId, TokenId};

use super::state::State;
use super::tokens::Scope;

/// Whose records a list has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Within {
    /// Everybody's.
    Cluster,
    /// Those of an account and its namespaces.
    Account(AccountId),
    /// Those of a namespace.
    Namespace(NamespaceId),
    /// Those of a broker: the broker itself, and its API tokens.
    Broker(BrokerId),
}

/// The records of a list, and their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum List {
    /// The oldest first.
    Accounts,
    /// By name.
    Namespaces,
    /// By name. Only [`Within::Namespace`] and [`Within::Broker`] have them.
    Brokers,
    /// By name.
    Tokens,
    /// By the name of their namespace, and then by their own.
    Hubs,
}

/// Where a record stands in its list. Fields that the list is not sorted by are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// When it was created, in milliseconds.
    pub time: u64,
    /// The name of its namespace.
    pub namespace: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
    /// Its ID.
    pub id: u128,
}

impl Position {
    /// In a list that is sorted by name.
    pub fn named(name: &str, id: u128) -> Self {
        Self { name: name.into(), id, ..Self::default() }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Lists {
    rows: OrdSet<(List, Within, Position)>,
    /// Without zeros.
    lengths: OrdMap<(List, Within), usize>,
}

impl State {
    /// The rows of a list behind the position `after`, and how many rows the whole list has.
    pub fn list(
        &self,
        list: List,
        within: Within,
        after: Option<Position>,
    ) -> (impl Iterator<Item = &Position>, usize) {
        let Lists { rows, lengths } = &self.index.lists;
        let from = after.map_or(Bound::Included(Position::default()), Bound::Excluded).map(|at| (list, within, at));
        let following = rows.range((from, Bound::Unbounded)).take_while(move |row| (row.0, row.1) == (list, within));
        (following.map(|(.., at)| at), lengths.get(&(list, within)).copied().unwrap_or(0))
    }
}

/// Brings the lists of `state` up to date. They are still those of `before`.
pub(super) fn follow(state: &mut State, before: &State) {
    for (list, id) in changed(before, state) {
        let (old, new) = (rows(before, list, id), rows(state, list, id));
        let Lists { rows, lengths } = &mut state.index.lists;
        for (within, at) in old {
            rows.remove(&(list, within, at));
            if let Some(length @ 2..) = lengths.remove(&(list, within)) {
                lengths.insert((list, within), length - 1);
            }
        }
        for (within, at) in new {
            rows.insert((list, within, at));
            *lengths.entry((list, within)).or_default() += 1;
        }
    }
}

/// The records whose rows may differ.
fn changed(before: &State, now: &State) -> BTreeSet<(List, u128)> {
    let mut all = BTreeSet::new();
    all.extend(differing(&before.accounts, &now.accounts).map(|(id, _)| (List::Accounts, id.0)));
    all.extend(differing(&before.tokens, &now.tokens).map(|(id, _)| (List::Tokens, id.0)));
    all.extend(differing(&before.index.brokers, &now.index.brokers).map(|(_, id)| (List::Brokers, id.0)));
    all.extend(differing(&before.hubs.all, &now.hubs.all).map(|(id, _)| (List::Hubs, id.0)));
    for (_, namespace) in differing(&before.index.namespaces, &now.index.namespaces) {
        all.insert((List::Namespaces, namespace.0));
        all.extend(now.brokers_of(*namespace).map(|broker| (List::Hubs, broker.id.0)));
    }
    all
}

/// The entries that only one of the maps has. The work does not grow with the parts that they share.
fn differing<'a, K: Ord, V: PartialEq>(
    a: &'a OrdMap<K, V>,
    b: &'a OrdMap<K, V>,
) -> impl Iterator<Item = (&'a K, &'a V)> {
    let both = a.diff(b).flat_map(|item| match item {
        DiffItem::Add(key, value) | DiffItem::Remove(key, value) => [Some((key, value)), None],
        DiffItem::Update { old, new } => [Some(old), Some(new)],
    });
    both.flatten()
}

/// The rows of a record: a row for each tenant that sees the record. Empty if the record does not exist.
fn rows(state: &State, list: List, id: u128) -> Vec<(Within, Position)> {
    let all = |account: Option<AccountId>, namespace: Option<NamespaceId>| {
        [Some(Within::Cluster), account.map(Within::Account), namespace.map(Within::Namespace)]
    };
    let row = || match list {
        List::Accounts => {
            let account = state.account(AccountId(id))?;
            Some((all(Some(account.id), None), Position { time: account.created_on.0, id, ..Position::default() }))
        }
        List::Namespaces => {
            let it = state.namespace(NamespaceId(id))?;
            Some((all(Some(it.account), Some(it.id)), Position::named(it.name.as_str(), id)))
        }
        List::Brokers => {
            let it = state.broker(BrokerId(id))?;
            Some(([None, None, Some(Within::Namespace(it.namespace))], Position::named(it.name.as_str(), id)))
        }
        List::Tokens => {
            let token = state.token(TokenId(id))?;
            let account = if let Scope::Account(account) = token.scope { Some(account) } else { None };
            Some((all(account, token.namespace()), Position::named(&token.name, id)))
        }
        List::Hubs => {
            let hub = state.hub(BrokerId(id))?;
            let home = state.namespace(state.broker(hub.broker)?.namespace)?;
            let at = Position { namespace: home.name.as_str().into(), ..Position::named(&hub.name, id) };
            Some((all(Some(home.account), Some(home.id)), at))
        }
    };
    let Some((seen_by, at)) = row() else { return Vec::new() };
    let broker = match list {
        List::Brokers => Some(BrokerId(id)),
        List::Tokens => state.grant(TokenId(id)).broker,
        List::Accounts | List::Namespaces | List::Hubs => None,
    };
    seen_by.into_iter().flatten().chain(broker.map(Within::Broker)).map(|within| (within, at.clone())).collect()
}
