//! The part of the metadata that a backup holds, and how a new cluster takes it.
//!
//! The cluster's ID, nodes, leases, the placement and join tokens are left out. A restored cluster has new ones. So
//! nodes of the old cluster cannot join by mistake.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{AccountId, BrokerId, IngestId, LinkId, NamespaceId, PushId, TokenId};
use rookery_base::level::Level;
use rookery_base::limits::MAX_REVOCATIONS;
use rookery_base::topics::NamedQueue;
use serde::{Deserialize, Serialize};

use super::access::{self, AccessChange, AccessCursor};
use super::accounts::{Account, MAX_ACCOUNTS};
use super::apply::{Answer, Cx};
use super::audit::{self, AuditRecord};
use super::brokers::headers::SecretHeaders;
use super::brokers::rules::{self, RulesEntry};
use super::brokers::{Broker, BrokerSettings};
use super::ceilings::{self, CeilingScope, Ceilings};
use super::former_names::{self, FormerNamesOf};
use super::hubs::{self, Hub};
use super::ingests::{self, IngestEntry};
use super::journal::Change;
use super::links::{self, Link};
use super::namespaces::Namespace;
use super::outcome::Outcome;
use super::pushes::{self, Push};
use super::queues;
use super::roles::{TokenGrant, is_covered};
use super::sso::{self, SsoChange};
use super::state::State;
use super::stored::{self, Grant, NewStored, Stored, StoredCredential, StoredKind, TextHash};
use super::tokens::{self, ApiToken};
use super::trust::{self, BrokerTrust};
use super::usage::{self, UsageDays, UsageOwner};

/// Records in one part, and revoked credentials in one entry.
const PART: usize = 200;
/// Stored credentials in one part.
const STORED: usize = 2000;

/// One record of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry {
    Account(Account),
    Namespace(Namespace),
    /// Its private keys are encrypted with a key that is not part of the record. It lacks what [`Entry::Trust`] and
    /// [`Entry::Rules`] have: the whole record may not fit into a command.
    Broker(Broker),
    /// Some of a broker's revoked credentials.
    Revoked {
        broker: BrokerId,
        jtis: Vec<(Arc<str>, UnixMillis)>,
    },
    Token(ApiToken),
    Trust(BrokerTrust),
    /// Comes after the namespace or broker.
    FormerNames(FormerNamesOf),
    /// Credentials that the cluster stores.
    Stored {
        grant: Grant,
        credentials: Vec<NewStored>,
    },
    /// An API token that may not use all of its scope. Token and grant are one entry: if a restore stops between
    /// two entries, no token has more rights than before.
    GrantedToken {
        token: ApiToken,
        grant: TokenGrant,
    },
    /// A record of the audit log.
    Audited {
        number: u64,
        record: AuditRecord,
    },
    Rules(RulesEntry),
    Push(Push),
    Ingest(IngestEntry),
    /// Comes after its broker. Its access keys are encrypted like the keys of the broker.
    Hub(Hub),
    /// Comes after its broker.
    Queue(NamedQueue),
    /// Its secrets are encrypted like the keys of its broker.
    Link(Link),
    /// Comes after its broker.
    Access(BrokerId, AccessChange),
    /// Comes after its broker or account.
    Usage(UsageOwner, UsageDays),
    /// Comes after its account or namespace.
    Ceilings(CeilingScope, Ceilings),
    /// Comes after the brokers and before the API tokens. The client secret is encrypted like the keys of brokers.
    Sso(SsoChange),
}

impl Entry {
    /// The broker with which it is restored. The view of an ingest names none, but follows its ingest.
    pub fn broker_mut(&mut self) -> Option<&mut BrokerId> {
        match self {
            Self::Broker(Broker { id: broker, .. })
            | Self::Revoked { broker, .. }
            | Self::Trust(BrokerTrust { broker, .. })
            | Self::FormerNames(FormerNamesOf::Broker(broker, _))
            | Self::Stored { grant: Grant { broker, .. }, .. }
            | Self::Rules(RulesEntry::Hook(broker, _) | RulesEntry::Login(broker, _))
            | Self::Push(Push { broker, .. })
            | Self::Hub(Hub { broker, .. })
            | Self::Queue(NamedQueue { broker, .. })
            | Self::Link(Link { broker, .. })
            | Self::Access(broker, _) => Some(broker),
            Self::Ingest(IngestEntry::Record(ingest)) => Some(&mut ingest.broker),
            Self::Ingest(IngestEntry::View(..))
            | Self::FormerNames(FormerNamesOf::Namespace(..))
            | Self::Account(_)
            | Self::Namespace(_)
            | Self::Token(_)
            | Self::GrantedToken { .. }
            | Self::Audited { .. }
            | Self::Usage(..)
            | Self::Ceilings(..)
            | Self::Sso(_) => None,
        }
    }

    /// The secret headers in it, and their broker.
    pub fn headers_mut(&mut self) -> Option<(BrokerId, &mut SecretHeaders)> {
        match self {
            Self::Broker(it) => Some((it.id, it.settings.on_publish_headers.as_mut()?)),
            Self::Rules(RulesEntry::Login(broker, rules)) => Some((*broker, rules.headers.as_mut()?)),
            Self::Push(it) => Some((it.broker, it.target.headers.as_mut()?)),
            _ => None,
        }
    }

    /// The level that a cluster needs to restore it.
    pub(super) fn level(&self) -> Level {
        match self {
            Self::Ingest(_) | Self::Stored { grant: Grant { kind: StoredKind::IngestKey { .. }, .. }, .. } => {
                Level::INGESTS_AND_HUBS
            }
            Self::Trust(_)
            | Self::FormerNames(_)
            | Self::Stored { .. }
            | Self::GrantedToken { .. }
            | Self::Audited { .. } => Level::ACCESS_CONTROL,
            // A new cluster is restored at `QUEUE_IMPORT`, whatever the level of the old one was.
            Self::Broker(broker) => broker.settings.limits.level().clamp(Level::BACKUPS, Level::QUEUE_IMPORT),
            Self::Rules(_) => Level::HOOKS_AND_LOGINS,
            Self::Push(_) => Level::PUSH_SUBSCRIPTIONS,
            Self::Hub(_) => Level::INGESTS_AND_HUBS,
            // A new cluster is restored before it switches to queues.
            Self::Queue(_) | Self::Link(_) | Self::Access(..) => Level::REPLICATED_QUEUES,
            _ => Level::BACKUPS,
        }
    }
}

/// Where the next part begins: after the named record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cursor {
    Accounts(Option<AccountId>),
    Namespaces(Option<NamespaceId>),
    Brokers(Option<BrokerId>),
    Revoked(Option<(BrokerId, Arc<str>)>),
    Tokens(Option<TokenId>),
    Stored(Option<TextHash>),
    Audit(u64),
    Pushes(Option<(BrokerId, PushId)>),
    Ingests(Option<IngestId>),
    /// A part has one link, which may have 30 KiB.
    Links(Option<(BrokerId, LinkId)>),
    Access(AccessCursor),
}

impl Cursor {
    /// Before the first record. Records come after those that they refer to.
    pub const START: Self = Self::Accounts(None);
}

impl State {
    /// Some records after `from`, and where the next part begins. `None` after the last one.
    pub fn entries(&self, from: Cursor) -> (Vec<Entry>, Option<Cursor>) {
        match from {
            Cursor::Accounts(after) => {
                let (mut part, last) = part(&self.accounts, after, |it| Entry::Account(it.as_ref().clone()));
                part.extend(ceilings::entries(self, &part));
                part.extend(usage::entries(self, &part));
                (part, Some(last.map_or(Cursor::Namespaces(None), |id| Cursor::Accounts(Some(id)))))
            }
            Cursor::Namespaces(after) => {
                let (mut part, last) = part(&self.namespaces, after, |it| Entry::Namespace(it.as_ref().clone()));
                part.extend(ceilings::entries(self, &part));
                part.extend(self.former_names_of(&part));
                (part, Some(last.map_or(Cursor::Brokers(None), |id| Cursor::Namespaces(Some(id)))))
            }
            Cursor::Brokers(after) => {
                let (brokers, last) = part(&self.brokers, after, Arc::clone);
                let mut part: Vec<Entry> = brokers.iter().map(|it| broker_entry(it)).collect();
                // Nodes of earlier releases do not know such an entry.
                if self.level >= Level::ACCESS_CONTROL {
                    part.extend(brokers.iter().filter_map(|it| trust::entry(self, it)).map(Entry::Trust));
                }
                part.extend(self.former_names_of(&part));
                part.extend(brokers.iter().flat_map(|it| rules::entries(it)).map(Entry::Rules));
                part.extend(usage::entries(self, &part));
                let queues = brokers.iter().filter_map(|it| self.queues_of(it.id)).flat_map(|all| all.iter());
                part.extend(queues.cloned().map(Entry::Queue));
                part.extend(brokers.iter().filter_map(|it| self.hub(it.id)).map(|it| Entry::Hub(it.as_ref().clone())));
                (part, Some(last.map_or(Cursor::Revoked(None), |id| Cursor::Brokers(Some(id)))))
            }
            Cursor::Revoked(after) => {
                let (part, last) = self.revoked_after(after);
                (part, Some(last.map_or(Cursor::Tokens(None), |last| Cursor::Revoked(Some(last)))))
            }
            Cursor::Tokens(after) => {
                let (mut part, last) = part(&self.tokens, after, |it| token_entry(it));
                if after.is_none() {
                    part.splice(..0, sso::entries(self).map(Entry::Sso));
                }
                // Nodes of earlier releases do not know what follows.
                let next = (self.level >= Level::ACCESS_CONTROL).then_some(Cursor::Stored(None));
                (part, last.map(|id| Cursor::Tokens(Some(id))).or(next))
            }
            Cursor::Stored(after) => stored_part(self.stored_after(after.as_ref())),
            Cursor::Audit(after) => {
                let (mut part, mut last) = (Vec::new(), after);
                for (number, record) in self.audit_after(after).take(PART) {
                    part.push(Entry::Audited { number, record: record.as_ref().clone() });
                    last = number;
                }
                let full = part.len() == PART;
                // Nodes of earlier releases do not know what follows.
                let next = (self.level >= Level::PUSH_SUBSCRIPTIONS).then_some(Cursor::Pushes(None));
                (part, full.then_some(Cursor::Audit(last)).or(next))
            }
            Cursor::Pushes(after) => {
                let (part, last) = part(&self.pushes, after, |it| Entry::Push(it.as_ref().clone()));
                let next = (self.level >= Level::INGESTS_AND_HUBS).then_some(Cursor::Ingests(None));
                (part, last.map(|key| Cursor::Pushes(Some(key))).or(next))
            }
            Cursor::Ingests(after) => match ingests::entries(self, after) {
                Some((part, id)) => (part.into_iter().map(Entry::Ingest).collect(), Some(Cursor::Ingests(Some(id)))),
                // With such records, all nodes know what follows.
                None => (Vec::new(), (self.links.len() + self.access.len() > 0).then_some(Cursor::Links(None))),
            },
            Cursor::Links(after) => match self.links.iter().find(|(key, _)| Some(**key) > after) {
                Some((key, link)) => (vec![Entry::Link(link.as_ref().clone())], Some(Cursor::Links(Some(*key)))),
                None => (Vec::new(), self.access.keys().next().map(|first| Cursor::Access((*first, None)))),
            },
            Cursor::Access(from) => {
                let (broker, part, next) = access::entries(self, from).unwrap_or_default();
                (part.into_iter().map(|change| Entry::Access(broker, change)).collect(), next.map(Cursor::Access))
            }
        }
    }

    /// As [`State::entries`], with only one broker, its namespace and its account.
    pub fn entries_of(&self, broker: &Broker, from: Cursor) -> (Vec<Entry>, Option<Cursor>) {
        let id = broker.id;
        if let Cursor::Stored(after) = from {
            return stored_part(self.stored_of(id, after.as_ref()));
        }
        let alone = State {
            level: self.level,
            accounts: only(&self.accounts, self.account_of(id).unwrap_or_default()),
            namespaces: only(&self.namespaces, broker.namespace),
            brokers: only(&self.brokers, id),
            revocations: only(&self.revocations, id),
            access: only(&self.access, id),
            pushes: self.pushes_of(id).map(|it| ((id, it.id), it.clone())).collect(),
            links: self.links_of(id).map(|it| ((id, it.id), it.clone())).collect(),
            ingests: self.ingests_of(id).map(|it| (it.id, it.clone())).collect(),
            // These are looked up by broker.
            retiring: self.retiring.clone(),
            former_names: self.former_names.clone(),
            hubs: self.hubs.clone(),
            queues: self.queues.clone(),
            ..State::default()
        };
        alone.entries(from)
    }

    /// The former names of the namespaces and brokers in `part`.
    fn former_names_of(&self, part: &[Entry]) -> Vec<Entry> {
        let names = |entry: &Entry| match entry {
            Entry::Namespace(it) => {
                let names = self.former_names_of_namespace(it.id).cloned().collect();
                former_names::entry(names, |names| FormerNamesOf::Namespace(it.id, names))
            }
            Entry::Broker(it) => former_names::entry(self.former_names_of_broker(it).cloned().collect(), |names| {
                FormerNamesOf::Broker(it.id, names)
            }),
            _ => None,
        };
        part.iter().filter_map(names).map(Entry::FormerNames).collect()
    }

    fn revoked_after(&self, after: Option<(BrokerId, Arc<str>)>) -> (Vec<Entry>, Option<(BrokerId, Arc<str>)>) {
        let first = after.as_ref().map_or(Bound::Unbounded, |(broker, _)| Bound::Included(*broker));
        let (mut part, mut room) = (Vec::new(), PART);
        for (broker, revoked) in self.revocations.range((first, Bound::Unbounded)) {
            let last = after.as_ref().filter(|(id, _)| id == broker).map(|(_, jti)| jti.clone());
            let from = (last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
            let jtis: Vec<_> =
                revoked.range::<_, Arc<str>>(from).take(room).map(|(jti, at)| (jti.clone(), *at)).collect();
            let Some((last, _)) = jtis.last().cloned() else { continue };
            room -= jtis.len();
            part.push(Entry::Revoked { broker: *broker, jtis });
            if room == 0 {
                return (part, Some((*broker, last)));
            }
        }
        (part, None)
    }
}

fn stored_part<'a>(from: impl Iterator<Item = (&'a TextHash, &'a StoredCredential)>) -> (Vec<Entry>, Option<Cursor>) {
    let (part, last) = Stored::entries(from, STORED);
    let entries = part.into_iter().map(|(grant, credentials)| Entry::Stored { grant, credentials });
    (entries.collect(), Some(last.map_or(Cursor::Audit(0), |hash| Cursor::Stored(Some(hash)))))
}

fn only<K: Ord + Copy, V: Clone>(map: &OrdMap<K, V>, key: K) -> OrdMap<K, V> {
    map.get(&key).map(|value| OrdMap::unit(key, value.clone())).unwrap_or_default()
}

fn broker_entry(broker: &Broker) -> Entry {
    let (client_auth, hook, login) = Default::default();
    let settings = BrokerSettings { client_auth, hook, login, ..broker.settings.clone() };
    Entry::Broker(Broker { settings, past_lifetime: None, ..broker.clone() })
}

fn token_entry(token: &ApiToken) -> Entry {
    let (grant, token) = (token.grant, ApiToken { grant: None, last_used: None, ..token.clone() });
    match grant {
        None => Entry::Token(token),
        Some(grant) => Entry::GrantedToken { token, grant },
    }
}

/// The next records of a map. Also gives the key of the last one, if there may be more.
fn part<K: Ord + Copy, V: Clone, E>(
    map: &OrdMap<K, V>,
    after: Option<K>,
    entry: impl Fn(&V) -> E,
) -> (Vec<E>, Option<K>) {
    let from = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    let (mut entries, mut last) = (Vec::new(), None);
    for (key, value) in map.range(from).take(PART) {
        entries.push(entry(value));
        last = Some(*key);
    }
    let full = entries.len() == PART;
    (entries, last.filter(|_| full))
}

/// Adds entries of a backup. Existing records are skipped, so that the command may be repeated. A record is also
/// skipped if its account, namespace or broker is missing: that one was created or deleted while the backup was made.
pub(super) fn restore(state: &mut State, cx: Cx, entries: &[Entry]) -> Answer {
    for entry in entries {
        match entry {
            Entry::Account(account) => take_account(state, cx, account),
            Entry::Namespace(namespace) => take_namespace(state, cx, namespace),
            Entry::Broker(broker) => take_broker(state, cx, broker),
            Entry::Revoked { broker, jtis } => take_revoked(state, cx, *broker, jtis),
            Entry::Trust(saved) => trust::restore(state, cx, saved),
            Entry::FormerNames(names) => former_names::restore(state, names),
            Entry::Stored { grant, credentials } => stored::restore(state, cx, grant, credentials),
            Entry::Token(token) => take_token(state, cx, token.clone()),
            Entry::GrantedToken { token, grant } => {
                take_token(state, cx, ApiToken { grant: grant.if_limited(), ..token.clone() })
            }
            Entry::Sso(change) => drop(sso::run(state, cx, change)),
            Entry::Audited { number, record } => audit::restore(state, *number, record),
            Entry::Rules(entry) => rules::restore(state, cx, entry),
            Entry::Push(push) => pushes::restore(state, push),
            Entry::Ingest(entry) => ingests::restore(state, entry),
            Entry::Hub(hub) => hubs::restore(state, hub),
            Entry::Access(broker, change) => access::restore(state, cx, *broker, change),
            Entry::Usage(owner, days) => usage::restore(state, *owner, days),
            Entry::Ceilings(scope, all) => ceilings::restore(state, *scope, all),
            Entry::Link(link) => links::restore(state, link),
            Entry::Queue(queue) => queues::restore(state, cx, queue),
        }
    }
    Ok(Outcome::Done)
}

fn take_account(state: &mut State, cx: Cx, account: &Account) {
    if !state.accounts.contains_key(&account.id) && state.accounts.len() < MAX_ACCOUNTS {
        state.accounts.insert(account.id, Arc::new(account.clone()));
        state.note(cx.index, Change::Account(account.id));
    }
}

fn take_namespace(state: &mut State, cx: Cx, namespace: &Namespace) {
    let taken = state.namespaces.contains_key(&namespace.id) || state.index.namespaces.contains_key(&namespace.name);
    if !taken && state.accounts.contains_key(&namespace.account) {
        state.index.namespaces.insert(namespace.name.clone(), namespace.id);
        state.namespaces.insert(namespace.id, Arc::new(namespace.clone()));
        state.note(cx.index, Change::Namespace(namespace.id));
    }
}

fn take_broker(state: &mut State, cx: Cx, broker: &Broker) {
    let place = (broker.namespace, broker.name.clone());
    let taken = state.brokers.contains_key(&broker.id)
        || state.index.brokers.contains_key(&place)
        || broker.keys.iter().any(|key| state.index.kids.contains_key(&key.kid));
    if taken || !state.namespaces.contains_key(&broker.namespace) {
        return;
    }
    let id = broker.id;
    broker.settings.home.iter().for_each(|home| super::homes::restore(state, cx, home));
    state.index.brokers.insert(place, id);
    for key in &broker.keys {
        state.index.kids.insert(key.kid.clone(), id);
    }
    let mut broker = Broker { restricted_at: cx.index, ..broker.clone() };
    super::domains::restore(state, &mut broker);
    // Its `Entry::Trust` comes next, and says more. A backup from before `Level::ACCESS_CONTROL` has none.
    if state.level >= Level::ACCESS_CONTROL {
        trust::assume_unlimited(&mut broker);
    }
    state.brokers.insert(id, Arc::new(broker));
    state.note(cx.index, Change::Broker { id, restricts: false });
}

fn take_revoked(state: &mut State, cx: Cx, broker: BrokerId, jtis: &[(Arc<str>, UnixMillis)]) {
    if !state.brokers.contains_key(&broker) {
        return;
    }
    let revoked = state.revocations.entry(broker).or_default();
    for (jti, at) in jtis {
        if revoked.len() < MAX_REVOCATIONS {
            revoked.entry(jti.clone()).or_insert(*at);
        }
    }
    state.note(cx.index, Change::Broker { id: broker, restricts: true });
}

fn take_token(state: &mut State, cx: Cx, token: ApiToken) {
    if is_covered(state, &token) && !state.tokens.contains_key(&token.id) && state.tokens.len() < tokens::most(state) {
        state.note(cx.index, Change::Token(token.id));
        state.tokens.insert(token.id, Arc::new(token));
    }
}
