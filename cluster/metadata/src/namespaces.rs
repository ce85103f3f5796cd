//! Namespaces, which hold brokers. A namespace's name is the second label of its brokers' hostnames, so it is unique in
//! the cluster.

use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{AccountId, NamespaceId};
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx, time_of_change};
use super::brokers::check_description;
use super::ceilings::CeilingScope;
use super::command::CommandBody as Body;
use super::journal::Change;
use super::names::Name;
use super::outcome::{Created, Outcome, Refused};
use super::state::State;
use super::{accounts, former_names, roles};

/// Most namespaces of a new account, if nothing else is said.
pub const DEFAULT_MAX_NAMESPACES: u32 = 100;
/// Most brokers of a new namespace, if nothing else is said.
pub const DEFAULT_MAX_BROKERS: u32 = 100;

/// A group of brokers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Namespace {
    /// Its id.
    pub id: NamespaceId,
    /// The account that owns it.
    pub account: AccountId,
    /// Unique in the cluster.
    pub name: Name,
    /// A text for people.
    pub description: String,
    /// Most brokers that it may have.
    pub max_brokers: u32,
    /// When it was created.
    pub created_on: UnixMillis,
    /// When it was last changed.
    pub modified_on: UnixMillis,
}

pub(super) fn run(state: &mut State, cx: Cx, body: &Body) -> Answer {
    match body {
        Body::CreateNamespace { id, account, name, description, max_brokers } => {
            let (created_on, modified_on) = (cx.at, cx.at);
            let (name, description) = (name.clone(), description.clone());
            let (id, account, max_brokers) = (*id, *account, *max_brokers);
            create(state, cx, Namespace { id, account, name, description, max_brokers, created_on, modified_on })
        }
        Body::UpdateNamespace { id, description, max_brokers } => {
            update(state, cx, *id, description.as_deref(), *max_brokers)
        }
        Body::DeleteNamespace { id } => delete(state, cx, *id),
        _ => Err(Refused::invalid("not a command about namespaces")),
    }
}

fn create(state: &mut State, cx: Cx, new: Namespace) -> Answer {
    check_description(&new.description)?;
    let account = accounts::existing(state, new.account)?;
    if state.namespaces.contains_key(&new.id) || state.index.namespaces.contains_key(&new.name) {
        return Err(Refused::exists(format!("namespace {} already exists", new.name)));
    }
    former_names::check_namespace(state, &new.name, None)?;
    let max = account.max_namespaces;
    if state.namespaces_of(new.account).count() >= max as usize {
        return Err(Refused::limit(format!("the account has {max} namespaces, the most it may hold")));
    }
    let id = new.id;
    state.index.namespaces.insert(new.name.clone(), id);
    state.namespaces.insert(id, Arc::new(new));
    state.note(cx.index, Change::Namespace(id));
    Ok(Outcome::Created(Created::Namespace(id)))
}

fn update(state: &mut State, cx: Cx, id: NamespaceId, description: Option<&str>, max_brokers: Option<u32>) -> Answer {
    let mut namespace = existing(state, id)?.as_ref().clone();
    if let Some(description) = description {
        check_description(description)?;
        namespace.description = description.to_owned();
    }
    namespace.max_brokers = max_brokers.unwrap_or(namespace.max_brokers);
    namespace.modified_on = time_of_change(state, cx, namespace.modified_on);
    state.namespaces.insert(id, Arc::new(namespace));
    state.note(cx.index, Change::Namespace(id));
    Ok(Outcome::Done)
}

fn delete(state: &mut State, cx: Cx, id: NamespaceId) -> Answer {
    let name = existing(state, id)?.name.clone();
    if let Some(broker) = state.brokers_of(id).next() {
        return Err(Refused::precondition(format!("namespace {name} still holds broker {}", broker.name)));
    }
    state.namespaces.remove(&id);
    state.ceilings.remove(&CeilingScope::Namespace(id));
    super::sso::forget_deleted(state);
    state.index.namespaces.remove(&name);
    state.former_names.forget_namespace(id);
    roles::remove_tokens(state, cx, |token| token.namespace() == Some(id));
    state.note(cx.index, Change::Namespace(id));
    Ok(Outcome::Done)
}

pub(super) fn existing(state: &State, id: NamespaceId) -> Result<&Arc<Namespace>, Refused> {
    state.namespace(id).ok_or_else(|| Refused::not_found(format!("there is no namespace {id}")))
}
