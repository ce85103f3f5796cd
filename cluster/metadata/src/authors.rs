//! Remembers the tenant that caused each record, for numbered lists that keep only the latest records. A tenant at its
//! limit loses its own oldest record, and therefore cannot push out the records of other tenants.

use imbl::{OrdMap, OrdSet};
use rookery_base::ids::{AccountId, NamespaceId};
use rookery_base::level::Level;
use serde::{Deserialize, Serialize};

use super::audit::AuditEvent;
use super::state::State;
use super::tokens::Scope;

/// An account and its namespaces may have so many times the records of one namespace.
pub(super) const ACCOUNT_TIMES: usize = 2;

/// The account of a tenant, and its namespace if it has only one.
pub(super) type Author = (AccountId, Option<NamespaceId>);

/// Which tenant has caused which record. Records of the cluster's operators, of backups and of earlier levels have no
/// author.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Authors {
    by_number: OrdMap<u64, Author>,
    /// The numbers of each account (`None`) and of each namespace. Not stored, but rebuilt.
    #[serde(skip)]
    numbers: OrdMap<Author, OrdSet<u64>>,
}

impl Authors {
    pub(super) fn rebuild(&mut self) {
        self.numbers.clear();
        self.by_number.clone().into_iter().for_each(|(number, author)| self.insert(number, author));
    }

    pub(super) fn insert(&mut self, number: u64, author: Author) {
        self.by_number.insert(number, author);
        for key in [author, (author.0, None)] {
            self.numbers.entry(key).or_default().insert(number);
        }
    }

    pub(super) fn remove(&mut self, number: u64) {
        let Some(author) = self.by_number.remove(&number) else { return };
        for key in [author, (author.0, None)] {
            let Some(numbers) = self.numbers.get_mut(&key) else { continue };
            numbers.remove(&number);
            if numbers.is_empty() {
                self.numbers.remove(&key);
            }
        }
    }

    /// The record that must go because the namespace or the account of `author` has too many. A namespace may have
    /// `most`.
    pub(super) fn surplus(&self, author: Author, most: usize) -> Option<u64> {
        [author, (author.0, None)].into_iter().find_map(|key| {
            let most = if key.1.is_some() { most } else { ACCOUNT_TIMES * most };
            self.numbers.get(&key).filter(|numbers| numbers.len() > most)?.get_min().copied()
        })
    }
}

/// What the API token of `event` covers. `None` for the whole cluster, and below [`Level::TENANT_SHARES`].
pub(super) fn of(state: &State, event: &AuditEvent) -> Option<Author> {
    match event.origin.token.and_then(|id| state.token(id)).map(|token| (token.scope, token.id)) {
        _ if state.level < Level::TENANT_SHARES => None,
        Some((Scope::All, _)) => None,
        Some((Scope::Account(account), token)) => Some((account, state.grant(token).namespace)),
        // The key of an ingest, or a token that has revoked itself.
        None => Some((event.account?, event.namespace)),
    }
}
