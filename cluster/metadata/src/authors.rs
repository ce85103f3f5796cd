//! Remembers the tenant that caused each record, for numbered lists that keep only the latest records. A tenant at its
//! limit loses its own oldest record, and therefore cannot push out the records of other tenants.

use imbl::{OrdMap, OrdSet};
use rookery_base::ids::{AccountId, BrokerId, NamespaceId};
use rookery_base::level::Level;
use serde::{Deserialize, Serialize};

use super::audit::AuditEvent;
use super::state::State;
use super::tokens::Scope;

/// An account and its namespaces may have so many times the records of one namespace.
pub(super) const ACCOUNT_TIMES: usize = 2;

/// What the credential of a tenant covers.
#[derive(Clone, Copy)]
pub(super) struct Author {
    account: AccountId,
    namespace: Option<NamespaceId>,
    broker: Option<BrokerId>,
}

/// Authors whose records count against one limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Share {
    Broker(BrokerId),
    /// All authors in a namespace that cover only one broker.
    Brokers(NamespaceId),
    Namespace(AccountId, NamespaceId),
    Account(AccountId),
}

impl Author {
    /// The narrowest first.
    fn shares(self) -> impl Iterator<Item = Share> {
        let shares = [
            self.broker.map(Share::Broker),
            self.broker.and(self.namespace).map(Share::Brokers),
            self.namespace.map(|namespace| Share::Namespace(self.account, namespace)),
            Some(Share::Account(self.account)),
        ];
        shares.into_iter().flatten()
    }
}

impl Share {
    fn limit(self, of_namespace: usize) -> usize {
        match self {
            Self::Broker(_) => of_namespace / 4,
            Self::Brokers(_) => of_namespace / 2,
            Self::Namespace(..) => of_namespace,
            Self::Account(_) => ACCOUNT_TIMES * of_namespace,
        }
    }
}

/// Which tenant has caused which record. Records of the cluster's operators, of backups and of earlier levels have no
/// author.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Authors {
    by_number: OrdMap<u64, (AccountId, Option<NamespaceId>)>,
    /// For the records whose author covers only one broker. Empty below [`Level::SIGN_IN`].
    brokers: OrdMap<u64, BrokerId>,
    /// Not stored, but rebuilt.
    #[serde(skip)]
    numbers: OrdMap<Share, OrdSet<u64>>,
}

impl Authors {
    pub(super) fn rebuild(&mut self) {
        self.numbers.clear();
        for (number, (account, namespace)) in self.by_number.clone() {
            let broker = self.brokers.get(&number).copied();
            self.insert(number, Author { account, namespace, broker });
        }
    }

    pub(super) fn insert(&mut self, number: u64, author: Author) {
        self.by_number.insert(number, (author.account, author.namespace));
        if let Some(broker) = author.broker {
            self.brokers.insert(number, broker);
        }
        for share in author.shares() {
            self.numbers.entry(share).or_default().insert(number);
        }
    }

    pub(super) fn remove(&mut self, number: u64) {
        let Some((account, namespace)) = self.by_number.remove(&number) else { return };
        let author = Author { account, namespace, broker: self.brokers.remove(&number) };
        for share in author.shares() {
            let Some(numbers) = self.numbers.get_mut(&share) else { continue };
            numbers.remove(&number);
            if numbers.is_empty() {
                self.numbers.remove(&share);
            }
        }
    }

    /// The record that must go because a share of `author` has too many. A namespace may have `most`.
    pub(super) fn surplus(&self, author: Author, most: usize) -> Option<u64> {
        author.shares().find_map(|share| {
            self.numbers.get(&share).filter(|numbers| numbers.len() > share.limit(most))?.get_min().copied()
        })
    }
}

/// What the API token of `event` covers. `None` for the whole cluster, and below [`Level::TENANT_SHARES`].
pub(super) fn of(state: &State, event: &AuditEvent) -> Option<Author> {
    let broker = if event.origin.has_one_broker { event.broker } else { None };
    match event.origin.token.and_then(|id| state.token(id)).map(|token| (token.scope, token.id)) {
        _ if state.level < Level::TENANT_SHARES => None,
        Some((Scope::All, _)) => None,
        Some((Scope::Account(account), token)) => {
            Some(Author { account, namespace: state.grant(token).namespace, broker })
        }
        // The key of an ingest, a sign-in, or a token that has revoked itself.
        None => Some(Author { account: event.account?, namespace: event.namespace, broker }),
    }
}
