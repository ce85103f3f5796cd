//! Names that namespaces and brokers had before they were renamed. Host names with them go on working until somebody
//! gives the names up. Until then, nobody else can take them.

use std::sync::Arc;

use imbl::OrdMap;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, NamespaceId};
use rookery_base::level::Level;
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx, time_of_change};
use super::brokers::{self, Broker};
use super::journal::Change;
use super::names::Name;
use super::namespaces::{self, Namespace};
use super::outcome::{Outcome, Refused};
use super::state::State;

/// Most former names of one namespace or broker.
pub const MAX_FORMER_NAMES: usize = 10;

/// A broker's name and its namespace.
type Place = (NamespaceId, Name);

/// All former names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FormerNames {
    namespaces: OrdMap<Name, NamespaceId>,
    brokers: OrdMap<Place, BrokerId>,
}

/// A change of names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameChange {
    /// Renames a namespace. (`UpdateBroker` renames a broker.)
    RenameNamespace { id: NamespaceId, name: Name },
    /// Gives up a former name of a namespace.
    FreeNamespaceName { id: NamespaceId, name: Name },
    /// Gives up a former name of a broker.
    FreeBrokerName { id: BrokerId, name: Name },
}

/// The former names of one namespace or broker, for a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FormerNamesOf {
    Namespace(NamespaceId, Vec<Name>),
    Broker(BrokerId, Vec<Name>),
}

impl FormerNames {
    /// The namespace that once had this name.
    pub fn namespace(&self, name: &Name) -> Option<NamespaceId> {
        self.namespaces.get(name).copied()
    }

    /// The broker that once had this name.
    pub fn broker(&self, place: &Place) -> Option<BrokerId> {
        self.brokers.get(place).copied()
    }

    /// The namespace is deleted.
    pub fn forget_namespace(&mut self, id: NamespaceId) {
        let names: Vec<Name> = self.of_namespace(id).cloned().collect();
        for name in &names {
            self.namespaces.remove(name);
        }
    }

    /// The broker is deleted.
    pub fn forget_broker(&mut self, namespace: NamespaceId, id: BrokerId) {
        let names: Vec<Name> = self.of_broker(namespace, id).cloned().collect();
        for name in names {
            self.brokers.remove(&(namespace, name));
        }
    }

    fn of_namespace(&self, id: NamespaceId) -> impl Iterator<Item = &Name> {
        self.namespaces.iter().filter(move |(_, of)| **of == id).map(|(name, _)| name)
    }

    fn of_broker(&self, namespace: NamespaceId, id: BrokerId) -> impl Iterator<Item = &Name> {
        let from = self.brokers.range((namespace, Name::least())..);
        from.take_while(move |((of, _), _)| *of == namespace)
            .filter(move |(_, of)| **of == id)
            .map(|((_, name), _)| name)
    }
}

impl State {
    /// The former names of a namespace, which still work.
    pub fn former_names_of_namespace(&self, id: NamespaceId) -> impl Iterator<Item = &Name> {
        self.former_names.of_namespace(id)
    }

    /// The former names of a broker, which still work.
    pub fn former_names_of_broker(&self, broker: &Broker) -> impl Iterator<Item = &Name> {
        self.former_names.of_broker(broker.namespace, broker.id)
    }

    /// When the record that `change` concerns was last changed.
    pub(super) fn name_last_changed(&self, change: &NameChange) -> Result<UnixMillis, Refused> {
        match change {
            NameChange::RenameNamespace { id, .. } | NameChange::FreeNamespaceName { id, .. } => {
                Ok(namespaces::existing(self, *id)?.modified_on)
            }
            NameChange::FreeBrokerName { id, .. } => Ok(brokers::existing(self, *id)?.modified_on),
        }
    }
}

pub(super) fn run(state: &mut State, cx: Cx, change: &NameChange) -> Answer {
    match change {
        NameChange::RenameNamespace { id, name } => rename_namespace(state, cx, *id, name),
        NameChange::FreeNamespaceName { id, name } => {
            let namespace = namespaces::existing(state, *id)?.clone();
            if state.former_names.namespace(name) != Some(*id) {
                return Err(no_such_name("namespace", &namespace.name, name));
            }
            state.former_names.namespaces.remove(name);
            store(state, cx, namespace.as_ref().clone());
            Ok(Outcome::Done)
        }
        NameChange::FreeBrokerName { id, name } => {
            let broker = brokers::existing(state, *id)?.clone();
            let place = (broker.namespace, name.clone());
            if state.former_names.broker(&place) != Some(*id) {
                return Err(no_such_name("broker", &broker.name, name));
            }
            state.former_names.brokers.remove(&place);
            brokers::store(state, cx, broker.as_ref().clone(), false);
            Ok(Outcome::Done)
        }
    }
}

fn rename_namespace(state: &mut State, cx: Cx, id: NamespaceId, name: &Name) -> Answer {
    let mut namespace = namespaces::existing(state, id)?.as_ref().clone();
    if namespace.name == *name {
        return Ok(Outcome::Done);
    }
    if state.index.namespaces.contains_key(name) {
        return Err(Refused::exists(format!("namespace {name} already exists")));
    }
    check_namespace(state, name, Some(id))?;
    check_room(state.former_names.of_namespace(id), name)?;
    let old = std::mem::replace(&mut namespace.name, name.clone());
    state.index.namespaces.remove(&old);
    state.index.namespaces.insert(name.clone(), id);
    state.former_names.namespaces.remove(name);
    state.former_names.namespaces.insert(old, id);
    store(state, cx, namespace);
    Ok(Outcome::Done)
}

/// Stores a namespace whose names have changed.
fn store(state: &mut State, cx: Cx, mut namespace: Namespace) {
    let id = namespace.id;
    namespace.modified_on = time_of_change(state, cx, namespace.modified_on);
    state.namespaces.insert(id, Arc::new(namespace));
    state.note(cx.index, Change::Namespace(id));
}

fn no_such_name(what: &str, of: &Name, name: &Name) -> Refused {
    Refused::not_found(format!("{name} is no former name of {what} {of}"))
}

/// Refuses a name that another namespace than `own` once had, and has not given up.
pub(super) fn check_namespace(state: &State, name: &Name, own: Option<NamespaceId>) -> Result<(), Refused> {
    let holder = state.former_names.namespace(name).filter(|holder| Some(*holder) != own);
    match holder {
        None => Ok(()),
        // The namespace may belong to another account, so the message does not say its present name.
        Some(_) => Err(Refused::exists(format!(
            "the name {name} is taken: it is a former name of a namespace, and still works; choose another name, or \
             give the former name up first"
        ))),
    }
}

/// The same for a broker.
pub(super) fn check_broker(state: &State, place: &Place, own: Option<BrokerId>) -> Result<(), Refused> {
    let holder = state.former_names.broker(place).filter(|holder| Some(*holder) != own);
    holder.and_then(|id| state.broker(id)).map_or(Ok(()), |holder| {
        let (holder, name) = (&holder.name, &place.1);
        Err(Refused::exists(format!(
            "broker {holder} was once called {name}, and that name still works: give it up first"
        )))
    })
}

/// Refuses a rename to `name` if the record has too many former names.
fn check_room<'a>(mut names: impl Iterator<Item = &'a Name>, name: &Name) -> Result<(), Refused> {
    let mut count = 0;
    // To take an own former name back needs no room.
    let returns = names.any(|former| {
        count += 1;
        former == name
    });
    match returns || count < MAX_FORMER_NAMES {
        true => Ok(()),
        false => Err(Refused::limit(format!("{MAX_FORMER_NAMES} former names still work: give one up first"))),
    }
}

/// Checks a rename of the broker `id`. Before [`Level::ACCESS_CONTROL`], a broker's former name is free at once.
pub(super) fn check_rename(state: &State, id: BrokerId, to: &Place) -> Result<(), Refused> {
    check_broker(state, to, Some(id))?;
    check_room(state.former_names.of_broker(to.0, id), &to.1)
}

/// The broker `id` was renamed.
pub(super) fn renamed(state: &mut State, id: BrokerId, from: Place, to: &Place) {
    if state.level >= Level::ACCESS_CONTROL {
        state.former_names.brokers.remove(to);
        state.former_names.brokers.insert(from, id);
    }
}

/// The former names of a record, for a backup. `None` if it has none.
pub(super) fn entry(names: Vec<Name>, of: impl FnOnce(Vec<Name>) -> FormerNamesOf) -> Option<FormerNamesOf> {
    (!names.is_empty()).then(|| of(names))
}

/// Takes the names from a backup, except those that something else has now.
pub(super) fn restore(state: &mut State, entry: &FormerNamesOf) {
    match entry {
        FormerNamesOf::Namespace(id, names) if state.namespaces.contains_key(id) => {
            let free = |name: &&Name| {
                !state.index.namespaces.contains_key(*name) && check_namespace(state, name, None).is_ok()
            };
            let names: Vec<Name> = names.iter().filter(free).take(MAX_FORMER_NAMES).cloned().collect();
            state.former_names.namespaces.extend(names.into_iter().map(|name| (name, *id)));
        }
        FormerNamesOf::Broker(id, names) => {
            let Some(namespace) = state.broker(*id).map(|broker| broker.namespace) else { return };
            let places = names.iter().map(|name| (namespace, name.clone()));
            let free =
                |place: &Place| !state.index.brokers.contains_key(place) && check_broker(state, place, None).is_ok();
            let places: Vec<Place> = places.filter(free).take(MAX_FORMER_NAMES).collect();
            state.former_names.brokers.extend(places.into_iter().map(|place| (place, *id)));
        }
        FormerNamesOf::Namespace(..) => {}
    }
}
