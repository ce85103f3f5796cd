//! The replicated state, and how to read it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{
    AccountId, BrokerId, CellId, GroupId, IncarnationNumber, IngestId, LinkId, LogIndex, NamespaceId, NodeId, PushId,
    RequestId, TokenId,
};
use rookery_base::level::Level;
use rookery_base::quota::Holder;
use rookery_base::topics::NamedQueue;
use serde::{Deserialize, Serialize};

use super::access::BrokerAccess;
use super::accounts::Account;
use super::audit::AuditLog;
use super::backup_schedule::BackupSchedule;
use super::brokers::Broker;
use super::ceilings::{CeilingScope, Ceilings};
use super::cluster::{Cluster, JoinToken};
use super::former_names::FormerNames;
use super::homes::Homes;
use super::hubs::Hubs;
use super::ingests::Ingest;
use super::journal::{Change, Journal};
use super::keys::Kid;
use super::links::Link;
use super::lists::{self, Lists};
use super::maintenance::ClusterSettings;
use super::moves::BrokerMove;
use super::names::Name;
use super::namespaces::Namespace;
use super::nodes::{NodeRecord, Nodes};
use super::outcome::Outcome;
use super::placement::Placement;
use super::pushes::Push;
use super::recovery::Recovery;
use super::requests::Requests;
use super::restores::Restores;
use super::revisions::Revision;
use super::sso::Sso;
use super::stored::Stored;
use super::tokens::ApiToken;
use super::trust::{Retiring, SealingKeyId};
use super::usage::{UsageDays, UsageOwner};

/// All metadata as of one log index. Cloning costs a few reference counts. Maps are ordered, so that iteration and
/// snapshots give the same bytes on every replica.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct State {
    pub(super) level: Level,
    /// Index of the last command. Unlike `applied`, it is the same on all replicas, whatever other entries the log has.
    pub(super) last_command: LogIndex,
    pub(super) cluster: Option<Arc<Cluster>>,
    pub(super) join_tokens: OrdMap<[u8; 32], JoinToken>,
    pub(super) accounts: OrdMap<AccountId, Arc<Account>>,
    pub(super) namespaces: OrdMap<NamespaceId, Arc<Namespace>>,
    pub(super) brokers: OrdMap<BrokerId, Arc<Broker>>,
    pub(super) revocations: OrdMap<BrokerId, OrdMap<Arc<str>, UnixMillis>>,
    pub(super) tokens: OrdMap<TokenId, Arc<ApiToken>>,
    pub(super) nodes: Nodes,
    pub(super) placement: Placement,
    pub(super) requests: Requests,
    /// Nodes that are being removed.
    pub(super) leaving: OrdMap<NodeId, BTreeSet<GroupId>>,
    /// Retired signing keys that will be removed.
    pub(super) retiring: OrdMap<Kid, Retiring>,
    /// The keys with which each node can decrypt stored secrets.
    pub(super) sealing_keys: OrdMap<NodeId, Arc<[SealingKeyId]>>,
    pub(super) former_names: FormerNames,
    pub(super) stored: Stored,
    pub(super) audit: AuditLog,
    pub(super) pushes: OrdMap<(BrokerId, PushId), Arc<Push>>,
    pub(super) ingests: OrdMap<IngestId, Arc<Ingest>>,
    pub(super) hubs: Hubs,
    /// Only brokers that have named queues.
    pub(super) queues: OrdMap<BrokerId, Arc<Vec<NamedQueue>>>,
    pub(super) cluster_settings: ClusterSettings,
    pub(super) links: OrdMap<(BrokerId, LinkId), Arc<Link>>,
    pub(super) homes: Homes,
    pub(super) recovery: Recovery,
    pub(super) access: OrdMap<BrokerId, BrokerAccess>,
    pub(super) revisions: OrdMap<u64, Arc<Revision>>,
    pub(super) usage: OrdMap<UsageOwner, Arc<UsageDays>>,
    pub(super) ceilings: OrdMap<CeilingScope, Arc<Ceilings>>,
    pub(super) sso: Sso,
    pub(super) backup_schedule: BackupSchedule,
    /// The latest move of each broker that has had one.
    pub(super) moves: OrdMap<BrokerId, Arc<BrokerMove>>,
    /// See [`State::last_pause`].
    pub(super) pauses: OrdMap<BrokerId, LogIndex>,
    /// See [`State::retained_version`].
    pub(super) retained_versions: OrdMap<BrokerId, LogIndex>,
    pub(super) restores: Restores,
    /// Only in a node's view: what the lease groups of homes have applied on that node.
    #[serde(skip)]
    pub(super) home_leases: OrdMap<CellId, Arc<State>>,
    #[serde(skip)]
    pub(super) index: Index,
    #[serde(skip)]
    pub(super) journal: Journal,
    #[serde(skip)]
    pub(super) applied: LogIndex,
}

/// Look-up tables. They are not stored, but rebuilt after a restore.
#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    pub(super) namespaces: OrdMap<Name, NamespaceId>,
    pub(super) brokers: OrdMap<(NamespaceId, Name), BrokerId>,
    pub(super) kids: OrdMap<Kid, BrokerId>,
    pub(super) domains: OrdMap<String, BrokerId>,
    pub(super) lists: Lists,
    pub(super) live: Arc<BTreeMap<NodeId, IncarnationNumber>>,
}

impl State {
    /// This view contains everything up to this log index.
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// The index of the last command in this view.
    pub fn last_command(&self) -> LogIndex {
        self.last_command
    }

    /// The committed level (R17).
    pub fn level(&self) -> Level {
        self.level
    }

    /// The cluster's record, once it is initialized.
    pub fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.cluster.as_ref()
    }

    /// Join tokens by the hash of their secret. Expired ones may be among them.
    pub fn join_tokens(&self) -> impl Iterator<Item = (&[u8; 32], &JoinToken)> {
        self.join_tokens.iter()
    }

    /// All accounts, sorted by ID.
    pub fn accounts(&self) -> impl Iterator<Item = &Arc<Account>> {
        self.accounts.values()
    }

    /// The account with this ID.
    pub fn account(&self, id: AccountId) -> Option<&Arc<Account>> {
        self.accounts.get(&id)
    }

    /// All namespaces, sorted by ID.
    pub fn namespaces(&self) -> impl Iterator<Item = &Arc<Namespace>> {
        self.namespaces.values()
    }

    /// The namespaces of an account, sorted by ID.
    pub fn namespaces_of(&self, account: AccountId) -> impl Iterator<Item = &Arc<Namespace>> {
        self.namespaces.values().filter(move |n| n.account == account)
    }

    /// The namespace with this ID.
    pub fn namespace(&self, id: NamespaceId) -> Option<&Arc<Namespace>> {
        self.namespaces.get(&id)
    }

    /// The namespace with this name, or with this former name, in upper or lower case.
    pub fn find_namespace(&self, name: &str) -> Option<&Arc<Namespace>> {
        let name = Name::parse(name).ok()?;
        let id = self.index.namespaces.get(&name).copied();
        self.namespaces.get(&id.or_else(|| self.former_names.namespace(&name))?)
    }

    /// All brokers, sorted by ID.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<Broker>> {
        self.brokers.values()
    }

    /// The brokers of a namespace, sorted by name.
    pub fn brokers_of(&self, namespace: NamespaceId) -> impl Iterator<Item = &Arc<Broker>> {
        self.broker_ids_of(namespace).filter_map(|id| self.brokers.get(&id))
    }

    fn broker_ids_of(&self, namespace: NamespaceId) -> impl Iterator<Item = BrokerId> + '_ {
        let from = self.index.brokers.range((namespace, Name::least())..);
        from.take_while(move |((of, _), _)| *of == namespace).map(|(_, id)| *id)
    }

    /// The broker with this ID.
    pub fn broker(&self, id: BrokerId) -> Option<&Arc<Broker>> {
        self.brokers.get(&id)
    }

    /// The namespace of a broker, as quotas count it. Brokers that no longer exist count as one further account.
    pub fn namespace_holder(&self, broker: BrokerId) -> Holder {
        let namespace = self.broker(broker).and_then(|broker| self.namespace(broker.namespace));
        let (account, namespace) = namespace.map(|it| (it.account, it.id)).unwrap_or_default();
        Holder::namespace(account, namespace)
    }

    /// A broker, as quotas count it.
    pub fn holder(&self, broker: BrokerId) -> Holder {
        self.namespace_holder(broker).broker(broker)
    }

    /// The broker whose hostname starts with `broker.namespace`, in upper or lower case. Former names count.
    pub fn find_broker(&self, namespace: &str, broker: &str) -> Option<&Arc<Broker>> {
        let place = (self.find_namespace(namespace)?.id, Name::parse(broker).ok()?);
        let id = self.index.brokers.get(&place).copied();
        self.brokers.get(&id.or_else(|| self.former_names.broker(&place))?)
    }

    /// The broker that a signing key belongs to.
    pub fn broker_of_key(&self, kid: &str) -> Option<&Arc<Broker>> {
        self.brokers.get(self.index.kids.get(kid)?)
    }

    /// All API tokens, sorted by ID.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<ApiToken>> {
        self.tokens.values()
    }

    /// The API token with this ID.
    pub fn token(&self, id: TokenId) -> Option<&Arc<ApiToken>> {
        self.tokens.get(&id)
    }

    /// All nodes, sorted by ID.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<NodeRecord>> {
        self.nodes.records.values()
    }

    /// The node with this ID.
    pub fn node(&self, id: NodeId) -> Option<&Arc<NodeRecord>> {
        self.nodes.records.get(&id)
    }

    /// Nodes with a live lease, each with its current incarnation (R1). P4 and P8 wait for these nodes.
    pub fn live_set(&self) -> &Arc<BTreeMap<NodeId, IncarnationNumber>> {
        &self.index.live
    }

    /// The outcome of a request, if it was applied and is among the last `limits::REQUEST_MEMORY` (R17).
    pub fn outcome_of(&self, request: RequestId) -> Option<&Outcome> {
        self.requests.outcome(request)
    }

    pub(super) fn note(&mut self, index: LogIndex, change: Change) {
        self.journal.push(index, change);
    }

    /// Rebuilds what is not stored.
    pub(super) fn rebuild(&mut self) {
        let mut index = Index::default();
        for namespace in self.namespaces.values() {
            index.namespaces.insert(namespace.name.clone(), namespace.id);
        }
        for broker in self.brokers.values() {
            index.brokers.insert((broker.namespace, broker.name.clone()), broker.id);
            index.domains.extend(broker.domains.iter().map(|domain| (domain.clone(), broker.id)));
            for key in &broker.keys {
                index.kids.insert(key.kid.clone(), broker.id);
            }
        }
        self.index = index;
        self.hubs.rebuild();
        lists::follow(self, &State::default());
        self.audit.authors.rebuild();
        self.requests.authors.rebuild();
        self.refresh_live();
        self.applied = self.last_command;
        self.journal = Journal::starting_at(self.last_command);
    }
}
