//! Recent changes, so that a reader need not compare two views. They are kept in memory only, and are not part of a
//! snapshot.

use imbl::OrdMap;
use rookery_base::ids::{AccountId, BrokerId, Incarnation, LogIndex, NamespaceId, NodeId, TokenId};

use super::state::State;

/// Number of changes that are kept. A reader that is further behind must look at everything.
pub const JOURNAL_MEMORY: usize = 4096;

/// One changed record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The cluster's record, level or join tokens.
    Cluster,
    /// An account was created, changed or deleted.
    Account(AccountId),
    /// A namespace was created, changed or deleted.
    Namespace(NamespaceId),
    /// A broker was created or changed. If `restricts`, live connections must be checked again (P2).
    Broker {
        /// The broker.
        id: BrokerId,
        /// Whether the change may forbid what was allowed.
        restricts: bool,
    },
    /// A broker was deleted, with its keys and revocations.
    BrokerDeleted(BrokerId),
    /// An API token was created or revoked.
    Token(TokenId),
    /// A node was added, changed or removed, or a new incarnation registered.
    Node(NodeId),
    /// This incarnation's lease has expired, so its claims are free.
    LeaseExpired(Incarnation),
    /// The nodes that should hold some groups.
    Placement,
}

/// The last [`JOURNAL_MEMORY`] changes.
#[derive(Clone, Debug, Default)]
pub(super) struct Journal {
    entries: OrdMap<u64, (LogIndex, Change)>,
    next: u64,
    /// Changes up to this index are no longer kept.
    floor: LogIndex,
}

impl Journal {
    pub(super) fn starting_at(floor: LogIndex) -> Self {
        Self { floor, ..Self::default() }
    }

    pub(super) fn push(&mut self, index: LogIndex, change: Change) {
        self.entries.insert(self.next, (index, change));
        self.next += 1;
        if let Some(oldest) = self.next.checked_sub(1 + JOURNAL_MEMORY as u64)
            && let Some((index, _)) = self.entries.remove(&oldest)
        {
            self.floor = self.floor.max(index);
        }
    }

    fn since(&self, seen: LogIndex) -> Option<impl Iterator<Item = &Change> + '_> {
        (seen >= self.floor).then(|| {
            let newest_first = self.entries.values().rev();
            let newer: Vec<&Change> = newest_first.take_while(|(at, _)| *at > seen).map(|(_, c)| c).collect();
            newer.into_iter().rev()
        })
    }
}

impl State {
    /// Changes after the view whose [`State::applied`] was `seen`, in log order. `None` if that view is too old, or if
    /// this replica was restored from a snapshot since; then anything may have changed.
    pub fn changes_since(&self, seen: LogIndex) -> Option<impl Iterator<Item = &Change> + '_> {
        self.journal.since(seen)
    }
}
