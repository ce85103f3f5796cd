//! Ceilings: the highest limits that the operator allows the brokers of an account or a namespace.
//!
//! Stored limits never exceed their ceilings. Nodes read a ceiling only where its limit has an exception.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::ids::{AccountId, BrokerId, NamespaceId};
use rookery_base::limits::{
    QUEUED_BYTES, RETAINED_BYTES, RETAINED_MESSAGES, USUAL_SESSION_FILTER_BYTES, USUAL_SESSIONS,
};
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::backup::Entry;
use super::brokers::{self, Broker};
use super::journal::Change;
use super::limits::BrokerLimits;
use super::namespaces::Namespace;
use super::outcome::{Outcome, Refused};
use super::state::State;
use super::{accounts, namespaces, queues};

/// The ceiling on the number of brokers. All others have the name of a limit.
const BROKERS_CEILING: &str = "brokers";

const UNLIMITED: u64 = u64::MAX;
/// The limits that can have a ceiling, each with the amount that its value 0 allows.
const LIMITS: [(&str, u64); 15] = [
    ("bytes_per_s", UNLIMITED),
    ("connections_per_node", UNLIMITED),
    ("packet_bytes", 0),
    ("packets_per_s", UNLIMITED),
    ("publishes_per_s", UNLIMITED),
    ("queue_age_s", UNLIMITED),
    ("queued_bytes", QUEUED_BYTES),
    ("queued_messages", UNLIMITED),
    ("retained_bytes", RETAINED_BYTES as u64),
    ("retained_messages", RETAINED_MESSAGES as u64),
    ("session_expiry_max_s", 0),
    ("session_filter_bytes", USUAL_SESSION_FILTER_BYTES),
    ("sessions", USUAL_SESSIONS as u64),
    ("subscribers_per_filter", UNLIMITED),
    ("subscriptions_per_client", UNLIMITED),
];

/// Whose brokers a ceiling applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CeilingScope {
    Account(AccountId),
    Namespace(NamespaceId),
}

impl CeilingScope {
    /// The scopes that contain a namespace.
    pub fn around(namespace: &Namespace) -> [Self; 2] {
        [Self::Account(namespace.account), Self::Namespace(namespace.id)]
    }

    /// `account` or `namespace`.
    pub fn kind(self) -> &'static str {
        match self {
            Self::Account(_) => "account",
            Self::Namespace(_) => "namespace",
        }
    }
}

/// Ceilings by name.
pub type Ceilings = BTreeMap<String, u64>;

impl State {
    /// The ceilings that are set on this scope itself.
    pub fn ceilings_of(&self, scope: CeilingScope) -> impl Iterator<Item = (&str, u64)> {
        self.ceilings.get(&scope).into_iter().flat_map(|all| all.iter()).map(|(name, most)| (name.as_str(), *most))
    }

    /// The lowest ceiling with this name that applies in a namespace.
    pub fn ceiling(&self, namespace: NamespaceId, name: &str) -> Option<u64> {
        let scopes = CeilingScope::around(self.namespace(namespace)?);
        scopes.iter().filter_map(|scope| self.ceilings.get(scope)?.get(name)).min().copied()
    }

    /// The lowest ceiling with this name that applies to a broker.
    pub fn broker_ceiling(&self, broker: BrokerId, name: &str) -> Option<u64> {
        if self.ceilings.is_empty() {
            return None;
        }
        self.ceiling(self.broker(broker)?.namespace, name)
    }

    /// Checks limits that somebody asks for by name.
    ///
    /// # Errors
    /// One of them allows more than its ceiling.
    pub fn check_ceilings(&self, namespace: NamespaceId, limits: &[(String, u64)]) -> Result<(), Refused> {
        for (name, value) in limits {
            if let Some(most) = self.exceeded_ceiling(namespace, name, *value) {
                return Err(Refused::limit(format!(
                    "{name}={value} allows more than the ceiling of {most}; only the cluster's operator can raise that"
                )));
            }
        }
        Ok(())
    }

    fn exceeded_ceiling(&self, namespace: NamespaceId, name: &str, value: u64) -> Option<u64> {
        self.ceiling(namespace, name).filter(|most| exceeds_ceiling(name, value, *most))
    }

    fn brokers_within(&self, scope: CeilingScope) -> Vec<Arc<Broker>> {
        match scope {
            CeilingScope::Account(id) => {
                self.namespaces_of(id).flat_map(|it| self.brokers_of(it.id)).cloned().collect()
            }
            CeilingScope::Namespace(id) => self.brokers_of(id).cloned().collect(),
        }
    }
}

/// Whether the limit `name` with this value allows more than `ceiling`.
pub fn exceeds_ceiling(name: &str, value: u64, ceiling: u64) -> bool {
    let allowed = if value == 0 { allowed_by_zero(name).unwrap_or(0) } else { value };
    allowed > ceiling
}

fn allowed_by_zero(name: &str) -> Option<u64> {
    LIMITS.iter().find(|(known, _)| *known == name).map(|(_, amount)| *amount)
}

/// Sets ceilings, removes those without a value, and lowers the limits of existing brokers.
pub(super) fn change(state: &mut State, cx: Cx, scope: CeilingScope, changes: &[(String, Option<u64>)]) -> Answer {
    check_scope(state, scope)?;
    let mut ceilings = state.ceilings.get(&scope).map(|it| it.as_ref().clone()).unwrap_or_default();
    for (name, most) in changes {
        check(state, name, *most)?;
        match most {
            Some(most) => ceilings.insert(name.clone(), *most),
            None => ceilings.remove(name),
        };
    }
    if ceilings.is_empty() {
        state.ceilings.remove(&scope);
    } else {
        state.ceilings.insert(scope, Arc::new(ceilings));
    }
    for old in state.brokers_within(scope) {
        let mut broker = old.as_ref().clone();
        lower(state, &mut broker);
        if broker.settings.limits != old.settings.limits {
            brokers::store(state, cx, broker, true);
        } else {
            // The ceilings also apply to connected bridges.
            state.note(cx.index, Change::Broker { id: old.id, restricts: false });
        }
        queues::lower_retention(state, cx, old.id);
    }
    Ok(Outcome::Done)
}

fn check_scope(state: &State, scope: CeilingScope) -> Result<(), Refused> {
    match scope {
        CeilingScope::Account(id) => accounts::existing(state, id).map(drop),
        CeilingScope::Namespace(id) => namespaces::existing(state, id).map(drop),
    }
}

/// Refuses a name that no ceiling has.
pub fn check_ceiling_name(name: &str) -> Result<(), Refused> {
    if name == BROKERS_CEILING || allowed_by_zero(name).is_some() {
        return Ok(());
    }
    let names = LIMITS.map(|(name, _)| name).join(", ");
    Err(Refused::invalid(format!("there is no ceiling {name:?}, only {BROKERS_CEILING}, {names}")))
}

fn check(state: &State, name: &str, most: Option<u64>) -> Result<(), Refused> {
    check_ceiling_name(name)?;
    let Some(by_zero) = allowed_by_zero(name) else { return Ok(()) };
    match most {
        None => Ok(()),
        Some(0) if by_zero > 0 => Err(Refused::invalid(format!("the ceiling {name} must be at least 1"))),
        Some(most) => BrokerLimits::default().with(&[(name.to_owned(), most)])?.check(state.level),
    }
}

/// Lowers each limit of the broker to its ceiling.
pub(super) fn lower(state: &State, broker: &mut Broker) {
    for limit in broker.settings.limits.entries() {
        if let Some(most) = state.exceeded_ceiling(broker.namespace, limit.key, limit.value) {
            // `check` has seen that the limit can have this value.
            let _ = broker.settings.limits.set(limit.key, most);
        }
    }
}

/// Refuses a further broker in the namespace, if that would exceed a ceiling.
pub(super) fn check_room(state: &State, namespace: &Namespace) -> Result<(), Refused> {
    for scope in CeilingScope::around(namespace) {
        if let Some(most) = state.ceilings.get(&scope).and_then(|all| all.get(BROKERS_CEILING))
            && state.brokers_within(scope).len() as u64 >= *most
        {
            return Err(Refused::limit(format!(
                "the {} has reached its ceiling {BROKERS_CEILING}={most}; only the cluster's operator can raise that",
                scope.kind()
            )));
        }
    }
    Ok(())
}

/// The ceilings of the accounts and namespaces in a part of a backup.
pub(super) fn entries(state: &State, part: &[Entry]) -> Vec<Entry> {
    let scopes = part.iter().filter_map(|entry| match entry {
        Entry::Account(account) => Some(CeilingScope::Account(account.id)),
        Entry::Namespace(namespace) => Some(CeilingScope::Namespace(namespace.id)),
        _ => None,
    });
    scopes.filter_map(|scope| Some(Entry::Ceilings(scope, state.ceilings.get(&scope)?.as_ref().clone()))).collect()
}

pub(super) fn restore(state: &mut State, scope: CeilingScope, ceilings: &Ceilings) {
    if check_scope(state, scope).is_ok() {
        state.ceilings.entry(scope).or_insert_with(|| Arc::new(ceilings.clone()));
    }
}
