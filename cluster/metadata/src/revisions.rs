//! Numbers the changes of records, for programs that watch the cluster. The list is replicated, so a watcher can go on at
//! any node. It comes from comparing the states before and after a command, so no command has to report its changes.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{AccountId, BrokerId, NamespaceId};
use rookery_base::level::Level;
use serde::{Deserialize, Serialize};

use super::nodes::{Lease, NodeRecord};
use super::state::State;
use super::tokens::Scope;

/// How many revisions the cluster keeps.
pub const MAX_REVISIONS: usize = 10_000;

/// What a revision is about. New variants come last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RevisedKind {
    #[default]
    Cluster,
    Node,
    Account,
    Token,
    Namespace,
    Broker,
    Hub,
    Queue,
    Link,
    Push,
    Ingest,
    Access,
    Credentials,
    Revocations,
}

/// What has happened to it. New variants come last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RevisionEvent {
    /// It has changed.
    #[default]
    Updated,
    /// It is new.
    Created,
    /// It is gone.
    Deleted,
    /// A node has a new lease.
    Up,
    /// Its lease has ended.
    Down,
}

/// One change of one record. The names are those of that time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// By the clock of the node that proposed it.
    pub at: UnixMillis,
    /// The kind of the record.
    pub kind: RevisedKind,
    /// What has happened.
    pub event: RevisionEvent,
    /// The record's ID.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its account.
    pub account: Option<AccountId>,
    /// Its namespace.
    pub namespace: Option<(NamespaceId, String)>,
    /// The name of its broker; empty if it has none.
    pub broker: String,
    /// The ID of its broker, from [`Level::SIGN_IN`] on.
    pub broker_id: Option<BrokerId>,
}

impl State {
    /// The number of the newest revision; `None` below [`Level::REVISIONS`].
    pub fn revision(&self) -> Option<u64> {
        self.revisions.get_max().map(|(number, _)| *number)
    }

    /// The revisions after that number, the oldest first. `None` if some are no longer kept, or the number is unknown.
    pub fn revisions_after(&self, after: u64) -> Option<impl Iterator<Item = (u64, &Revision)>> {
        let is_known = (self.revisions.get_min()?.0 - 1..=self.revision()?).contains(&after);
        is_known.then(|| self.revisions.range(after + 1..).map(|(number, revision)| (*number, &**revision)))
    }
}

/// Adds a revision for each record in which `state` differs from `before`.
pub(super) fn follow(state: &mut State, before: &State, at: UnixMillis) {
    if state.level < Level::REVISIONS {
        return;
    }
    let mut found = Comparison { before, now: state, found: Vec::new() }.run();
    // Creations list the parent first, and deletions list it last.
    let deleted = Vec::from_iter(found.extract_if(.., |it| it.event == RevisionEvent::Deleted));
    for revision in found.into_iter().chain(deleted.into_iter().rev()) {
        // Counting from the time keeps a cluster that was restored from a backup from using the old numbers again.
        let number = state.revision().unwrap_or(at.0) + 1;
        state.revisions.insert(number, Arc::new(Revision { at, ..revision }));
        state.revisions.remove(&number.saturating_sub(MAX_REVISIONS as u64));
    }
}

struct Comparison<'a> {
    before: &'a State,
    now: &'a State,
    found: Vec<Revision>,
}

impl Comparison<'_> {
    fn run(mut self) -> Vec<Revision> {
        self.cluster();
        self.tenants();
        self.resources_of_brokers();
        self.parts_of_brokers();
        self.found
    }

    fn cluster(&mut self) {
        let Self { before, now, .. } = *self;
        if (before.level, before.cluster_settings, &before.cluster) != (now.level, now.cluster_settings, &now.cluster)
            || before.sso != now.sso
        {
            let id = now.cluster().map(|it| it.id.to_string()).unwrap_or_default();
            self.found.push(Revision { id, ..Revision::default() });
        }
        for (event, id, node) in differences(&before.nodes.records, &now.nodes.records) {
            let event = before.node(*id).and_then(|old| lease_event(old, node)).unwrap_or(event);
            self.add(Revision::default(), (RevisedKind::Node, event), id, &node.name);
        }
    }

    fn tenants(&mut self) {
        let Self { before, now, .. } = *self;
        let in_account = |account| Revision { account, ..Revision::default() };
        for (event, id, it) in differences(&before.accounts, &now.accounts) {
            self.add(in_account(Some(*id)), (RevisedKind::Account, event), id, &it.name);
        }
        for (event, id, it) in differences(&before.namespaces, &now.namespaces) {
            self.add(self.in_namespace(*id), (RevisedKind::Namespace, event), id, &it.name);
        }
        // All that changes in a token is its parent and the time of its last use.
        for (event, id, it) in differences(&before.tokens, &now.tokens).filter(|it| it.0 != RevisionEvent::Updated) {
            let place = match (it.grant.and_then(|grant| grant.namespace), it.scope) {
                (Some(namespace), _) => {
                    it.broker().map_or_else(|| self.in_namespace(namespace), |id| self.in_broker(id))
                }
                (None, Scope::Account(account)) => in_account(Some(account)),
                (None, Scope::All) => in_account(None),
            };
            self.add(place, (RevisedKind::Token, event), id, &it.name);
        }
        for (event, id, it) in differences(&before.brokers, &now.brokers) {
            self.add(self.in_broker(*id), (RevisedKind::Broker, event), id, &it.name);
        }
        // Each phase of a move is a change of its broker. Reports of progress would crowd out other revisions.
        for (_, id, moving) in differences(&before.moves, &now.moves) {
            if let Some(broker) = now.broker(*id)
                && before.broker(*id) == Some(broker)
                && before.move_of(*id).is_none_or(|old| old.step != moving.step)
            {
                self.add(self.in_broker(*id), (RevisedKind::Broker, RevisionEvent::Updated), id, &broker.name);
            }
        }
    }

    fn resources_of_brokers(&mut self) {
        let Self { before, now, .. } = *self;
        for (event, id, it) in differences(&before.hubs.all, &now.hubs.all) {
            self.add(self.in_broker(*id), (RevisedKind::Hub, event), id, &it.name);
        }
        for (event, _, it) in differences(&before.links, &now.links) {
            self.add(self.in_broker(it.broker), (RevisedKind::Link, event), &it.id, &it.name);
        }
        for (event, _, it) in differences(&before.pushes, &now.pushes) {
            self.add(self.in_broker(it.broker), (RevisedKind::Push, event), &it.id, &it.name);
        }
        for (event, id, it) in differences(&before.ingests, &now.ingests) {
            self.add(self.in_broker(it.broker), (RevisedKind::Ingest, event), id, &it.name);
        }
        for (_, broker, _) in differences(&before.queues, &now.queues) {
            let [old, new] = [before, now].map(|state| {
                let mut by_id = OrdMap::new();
                state
                    .queues
                    .get(broker)
                    .into_iter()
                    .flat_map(|all| all.iter())
                    .for_each(|it| _ = by_id.insert(it.id, it));
                by_id
            });
            for (event, id, it) in differences(&old, &new) {
                self.add(self.in_broker(*broker), (RevisedKind::Queue, event), id, &it.name);
            }
        }
    }

    /// These have one revision for a command, because a broker may have a million of them.
    fn parts_of_brokers(&mut self) {
        let Self { before, now, .. } = *self;
        let parts = differences(&before.access, &now.access)
            .map(|it| (RevisedKind::Access, it.1))
            .chain(
                differences(&before.stored.by_broker, &now.stored.by_broker).map(|it| (RevisedKind::Credentials, it.1)),
            )
            .chain(differences(&before.revocations, &now.revocations).map(|it| (RevisedKind::Revocations, it.1)));
        for (kind, broker) in parts.filter_map(|(kind, id)| Some((kind, now.broker(*id)?))) {
            self.add(self.in_broker(broker.id), (kind, RevisionEvent::Updated), &broker.id, &"");
        }
    }

    fn add(
        &mut self,
        place: Revision,
        (kind, event): (RevisedKind, RevisionEvent),
        id: &dyn ToString,
        name: &dyn ToString,
    ) {
        self.found.push(Revision { kind, event, id: id.to_string(), name: name.to_string(), ..place });
    }

    fn in_namespace(&self, id: NamespaceId) -> Revision {
        let found = self.now.namespace(id).or_else(|| self.before.namespace(id));
        let (account, namespace) = found.map(|it| (it.account, (id, it.name.to_string()))).unzip();
        Revision { account, namespace, ..Revision::default() }
    }

    fn in_broker(&self, id: BrokerId) -> Revision {
        let found = self.now.broker(id).or_else(|| self.before.broker(id));
        let broker_id = (self.now.level >= Level::SIGN_IN).then_some(id);
        found
            .map(|it| Revision { broker: it.name.to_string(), broker_id, ..self.in_namespace(it.namespace) })
            .unwrap_or_default()
    }
}

fn lease_event(old: &NodeRecord, new: &NodeRecord) -> Option<RevisionEvent> {
    let event = if new.lease == Lease::Live { RevisionEvent::Up } else { RevisionEvent::Down };
    ((old.lease, old.incarnation) != (new.lease, new.incarnation)).then_some(event)
}

/// The entries that differ, each with its last value. The work does not grow with the parts that the maps share.
fn differences<'a, K: Ord, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    now: &'a OrdMap<K, V>,
) -> impl Iterator<Item = (RevisionEvent, &'a K, &'a V)> {
    before.diff(now).map(|item| match item {
        DiffItem::Add(key, value) => (RevisionEvent::Created, key, value),
        DiffItem::Update { new: (key, value), .. } => (RevisionEvent::Updated, key, value),
        DiffItem::Remove(key, value) => (RevisionEvent::Deleted, key, value),
    })
}
