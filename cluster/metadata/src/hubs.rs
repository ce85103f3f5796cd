//! Hubs: brokers that also serve the clients of Azure Web PubSub.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use rookery_base::ids::{BrokerId, NamespaceId};
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::brokers::{self, BrokerSettings, MAX_URL_BYTES};
use super::keys::NewKey;
use super::names::Name;
use super::outcome::{Outcome, Refused};
use super::state::State;

/// Most event handlers of one hub.
pub const MAX_HUB_HANDLERS: usize = 16;
/// Most names of user events that one handler has.
const MAX_USER_EVENTS: usize = 64;

/// What a broker has besides if it is a hub.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hub {
    /// Its broker.
    pub broker: BrokerId,
    /// The name in URLs. Unique in the namespace, in upper or lower case. It never changes.
    pub name: String,
    /// The primary key and the secondary one.
    pub keys: [AccessKey; 2],
    /// Whether clients may connect without a token.
    pub anonymous: bool,
    /// Whether TLS asks clients for a certificate, which the connect handler gets.
    pub client_certificates: bool,
    /// The first one that wants an event gets it.
    pub handlers: Vec<HubHandler>,
}

/// A secret with which the tenant signs tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKey {
    /// Random. A regenerated key gets a new ID.
    pub id: u64,
    /// The key, encrypted.
    pub sealed: Bytes,
}

/// A tenant's server that gets events of a hub's clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HubHandler {
    /// Unique in its hub.
    pub name: Name,
    /// Its URL, which may have `{hub}` and `{event}`.
    pub url: String,
    /// The names or patterns of the user events that it wants; `*` stands for all.
    pub user_events: Vec<String>,
    /// The system events that it wants.
    pub system_events: Vec<String>,
}

/// A change of hubs. A hub is deleted with its broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HubChange {
    /// Creates the hub and its broker, which gets `name` and the signing `keys`.
    Create {
        hub: Box<Hub>,
        namespace: NamespaceId,
        name: Name,
        keys: Vec<NewKey>,
        /// The broker's limit `session_expiry_max_s`. `None`: the usual one.
        session_expiry: Option<u32>,
    },
    /// `None` leaves a field as it is.
    Update {
        broker: BrokerId,
        anonymous: Option<bool>,
        client_certificates: Option<bool>,
    },
    ReplaceKey {
        broker: BrokerId,
        secondary: bool,
        key: AccessKey,
        /// The new key of each other hub that shares the old one. A hub that was deleted meanwhile is left out.
        others: Vec<(BrokerId, AccessKey)>,
    },
    /// Adds a handler behind the others, or replaces the one with its name.
    SetHandler {
        broker: BrokerId,
        handler: HubHandler,
    },
    RemoveHandler {
        broker: BrokerId,
        name: Name,
    },
    /// Stores keys with another encryption. A key that was replaced meanwhile is left out.
    Reseal {
        keys: Vec<(BrokerId, AccessKey)>,
    },
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Hubs {
    pub(super) all: OrdMap<BrokerId, Arc<Hub>>,
    /// By name in lower case. Not stored.
    #[serde(skip)]
    named: OrdMap<(String, BrokerId), ()>,
}

impl Hubs {
    fn add(&mut self, hub: Hub) {
        self.named.insert((hub.name.to_ascii_lowercase(), hub.broker), ());
        self.all.insert(hub.broker, Arc::new(hub));
    }

    /// The broker is deleted.
    pub(super) fn forget(&mut self, broker: BrokerId) {
        if let Some(hub) = self.all.remove(&broker) {
            self.named.remove(&(hub.name.to_ascii_lowercase(), broker));
        }
    }

    /// Rebuilds what is not stored.
    pub(super) fn rebuild(&mut self) {
        self.named = self.all.values().map(|hub| ((hub.name.to_ascii_lowercase(), hub.broker), ())).collect();
    }
}

impl State {
    /// All hubs.
    pub fn hubs(&self) -> impl Iterator<Item = &Arc<Hub>> {
        self.hubs.all.values()
    }

    /// The hub of a broker, if it is one.
    pub fn hub(&self, broker: BrokerId) -> Option<&Arc<Hub>> {
        self.hubs.all.get(&broker)
    }

    /// The hubs of all namespaces that have this name, in upper or lower case.
    pub fn hubs_named(&self, name: &str) -> impl Iterator<Item = &Arc<Hub>> + use<'_> {
        let name = name.to_ascii_lowercase();
        let found = self.hubs.named.range((name.clone(), BrokerId(0))..=(name, BrokerId(u128::MAX)));
        found.filter_map(|((_, broker), ())| self.hub(*broker))
    }
}

pub(super) fn run(state: &mut State, cx: Cx, change: &HubChange) -> Answer {
    match change {
        HubChange::Create { hub, namespace, name, keys, session_expiry } => {
            check_name(state, *namespace, &hub.name)?;
            if let Some(seconds) = *session_expiry {
                state.check_ceilings(*namespace, &[("session_expiry_max_s".to_owned(), seconds.into())])?;
            }
            let mut settings = BrokerSettings::default();
            settings.limits.session_expiry_max_s = session_expiry.unwrap_or(settings.limits.session_expiry_max_s);
            let created = brokers::create(state, cx, hub.broker, *namespace, name, &settings, keys)?;
            state.hubs.add(hub.as_ref().clone());
            Ok(created)
        }
        HubChange::Update { broker, anonymous, client_certificates } => update(state, cx, *broker, |hub| {
            hub.anonymous = anonymous.unwrap_or(hub.anonymous);
            hub.client_certificates = client_certificates.unwrap_or(hub.client_certificates);
            Ok(())
        }),
        HubChange::ReplaceKey { broker, secondary, key, others } => {
            let mut replace = |broker, key: &AccessKey| {
                update(state, cx, broker, |hub| {
                    hub.keys[usize::from(*secondary)] = key.clone();
                    Ok(())
                })
            };
            replace(*broker, key)?;
            others.iter().for_each(|(other, key)| drop(replace(*other, key)));
            Ok(Outcome::Done)
        }
        HubChange::SetHandler { broker, handler } => update(state, cx, *broker, |hub| set_handler(hub, handler)),
        HubChange::RemoveHandler { broker, name } => update(state, cx, *broker, |hub| {
            let at = hub.handlers.iter().position(|handler| handler.name == *name);
            hub.handlers.remove(at.ok_or_else(|| Refused::not_found(format!("the hub has no event handler {name}")))?);
            Ok(())
        }),
        HubChange::Reseal { keys } => {
            for (broker, key) in keys {
                let own = state.hubs.all.get_mut(broker).into_iter().flat_map(|hub| &mut Arc::make_mut(hub).keys);
                own.filter(|own| own.id == key.id).for_each(|own| *own = key.clone());
            }
            Ok(Outcome::Done)
        }
    }
}

pub(super) fn check_name(state: &State, namespace: NamespaceId, name: &str) -> Result<(), Refused> {
    let is_here = |other: &Arc<Hub>| state.broker(other.broker).is_some_and(|it| it.namespace == namespace);
    if state.hubs_named(name).any(is_here) {
        return Err(Refused::exists(format!("the namespace has a hub {name} already")));
    }
    Ok(())
}

/// Changes a hub. Workers then check the connections of its broker again.
fn update(state: &mut State, cx: Cx, broker: BrokerId, change: impl FnOnce(&mut Hub) -> Result<(), Refused>) -> Answer {
    let record = brokers::existing(state, broker)?.as_ref().clone();
    let mut hub = state.hub(broker).ok_or_else(|| Refused::not_found("the broker is no hub"))?.as_ref().clone();
    change(&mut hub)?;
    state.hubs.add(hub);
    brokers::store(state, cx, record, true);
    Ok(Outcome::Done)
}

fn set_handler(hub: &mut Hub, handler: &HubHandler) -> Result<(), Refused> {
    if handler.url.len() > MAX_URL_BYTES || handler.user_events.len() > MAX_USER_EVENTS {
        return Err(Refused::invalid(format!(
            "an event handler has a URL of at most {MAX_URL_BYTES} bytes, and names at most {MAX_USER_EVENTS} user events"
        )));
    }
    match hub.handlers.iter().position(|other| other.name == handler.name) {
        Some(at) => hub.handlers[at] = handler.clone(),
        None if hub.handlers.len() < MAX_HUB_HANDLERS => hub.handlers.push(handler.clone()),
        None => {
            return Err(Refused::limit(format!(
                "a hub has at most {MAX_HUB_HANDLERS} event handlers: remove one first"
            )));
        }
    }
    Ok(())
}

/// Adds a hub of a backup.
pub(super) fn restore(state: &mut State, hub: &Hub) {
    if state.broker(hub.broker).is_some() && state.hub(hub.broker).is_none() {
        state.hubs.add(hub.clone());
    }
}
