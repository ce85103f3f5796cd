//! Ingests: where the nodes deliver what clients send with an ingest's keys.

mod records;

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::ids::{BrokerId, IngestId};
use serde::{Deserialize, Serialize};

pub use self::records::{
    Bucket, BucketAccess, Destination, Ingest, IngestPatch, IngestSettings, IngestView, KeyScope, KeyScopes, Outputs,
    SEAL_AGE_MS, SEAL_BYTES, ViewVersion,
};
use super::apply::{Answer, Cx, time_of_change};
use super::brokers;
use super::names::Name;
use super::outcome::{Outcome, Refused};
use super::shares::{SharedLimit, at_level};
use super::state::State;
use super::stored::{self, Grant, NewStored, StoredKind, TextHash};

/// Most ingests of one account.
pub const MAX_INGESTS_OF_ACCOUNT: usize = 64;
/// Most ingests of the cluster. Each one that is in use has a thread on every node.
pub const MAX_INGESTS: usize = 256;
const SHARED: SharedLimit = SharedLimit { what: "ingests", account: MAX_INGESTS_OF_ACCOUNT, cluster: MAX_INGESTS };
/// Most views of one ingest.
pub const MAX_VIEWS: usize = 16;
/// Longest definition of a view, bytes.
pub const MAX_VIEW_BYTES: usize = 16 << 10;
/// Removed views whose last version an ingest remembers.
const MAX_REMOVED_VIEWS: usize = 64;

/// A new key of an ingest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewIngestKey {
    /// What it allows.
    pub scopes: KeyScopes,
    /// Filters of the topics that it allows to publish to.
    pub topics: Vec<String>,
    /// Its hash and its name.
    pub stored: NewStored,
}

/// A change of ingests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IngestChange {
    Create {
        id: IngestId,
        broker: BrokerId,
        name: Name,
        settings: Box<IngestSettings>,
        key: NewIngestKey,
    },
    Update {
        id: IngestId,
        patch: Box<IngestPatch>,
    },
    /// Also deletes its keys.
    Delete {
        id: IngestId,
    },
    AddKey {
        id: IngestId,
        key: NewIngestKey,
    },
    /// Adds a view, or replaces the one with the same name.
    SetView {
        id: IngestId,
        view: IngestView,
    },
    RemoveView {
        id: IngestId,
        name: String,
    },
    /// Replaces the bucket's secret by the same one, encrypted with another key, unless it is not `old` any more.
    Reseal {
        id: IngestId,
        old: Bytes,
        new: Bytes,
    },
}

/// What a backup has of an ingest. With its views, the record would not fit into a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IngestEntry {
    /// The record without views.
    Record(Box<Ingest>),
    /// One of its views.
    View(IngestId, IngestView),
}

/// The backup entries of the next ingest after `after`, and its ID.
pub(super) fn entries(state: &State, after: Option<IngestId>) -> Option<(Vec<IngestEntry>, IngestId)> {
    let from = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    let (id, ingest) = state.ingests.range(from).next()?;
    let record = IngestEntry::Record(Box::new(Ingest { views: Vec::new(), ..Ingest::clone(ingest) }));
    let views = ingest.views.iter().map(|view| IngestEntry::View(*id, view.clone()));
    Some(([record].into_iter().chain(views).collect(), *id))
}

impl State {
    /// All ingests.
    pub fn ingests(&self) -> impl Iterator<Item = &Arc<Ingest>> {
        self.ingests.values()
    }

    /// The ingests of a broker.
    pub fn ingests_of(&self, broker: BrokerId) -> impl Iterator<Item = &Arc<Ingest>> {
        self.ingests().filter(move |ingest| ingest.broker == broker)
    }

    /// The ingest with this ID.
    pub fn ingest(&self, id: IngestId) -> Option<&Arc<Ingest>> {
        self.ingests.get(&id)
    }

    /// The ingest with this name.
    ///
    /// # Errors
    /// The broker has none.
    pub fn find_ingest(&self, broker: BrokerId, name: &Name) -> Result<&Arc<Ingest>, Refused> {
        let found = self.ingests_of(broker).find(|ingest| ingest.name == *name);
        found.ok_or_else(|| Refused::not_found(format!("the broker has no ingest {name}")))
    }
}

pub(super) fn run(state: &mut State, cx: Cx, change: &IngestChange) -> Answer {
    match change.clone() {
        IngestChange::Create { id, broker, name, settings, key } => {
            let (views, removed_views, created_on, modified_on) = (Vec::new(), Vec::new(), cx.at, cx.at);
            let ingest =
                Ingest { id, broker, name, settings: *settings, views, removed_views, created_on, modified_on };
            check_new(state, &ingest)?;
            add_key(state, &ingest, key)?;
            state.ingests.insert(id, Arc::new(ingest));
            Ok(Outcome::Done)
        }
        IngestChange::Update { id, patch } => edit(state, cx, id, |ingest| {
            patch.apply_to(&mut ingest.settings);
            ingest.settings.check()
        }),
        IngestChange::Delete { id } => {
            let ingest = existing(state, id)?;
            let hashes: Vec<TextHash> = state.keys_of_ingest(ingest.id, None).map(|(hash, _)| *hash).collect();
            stored::delete(state, cx, ingest.broker, &hashes, &[], true)?;
            state.ingests.remove(&id);
            Ok(Outcome::Done)
        }
        IngestChange::AddKey { id, key } => {
            let ingest = existing(state, id)?;
            add_key(state, &ingest, key)
        }
        IngestChange::SetView { id, view } => edit(state, cx, id, |ingest| set_view(ingest, view)),
        IngestChange::RemoveView { id, name } => edit(state, cx, id, |ingest| remove_view(ingest, &name)),
        IngestChange::Reseal { id, old, new } if state.ingest(id).is_some_and(|it| it.secret() == Some(&old)) => {
            edit(state, cx, id, |ingest| {
                ingest.replace_secret(new);
                Ok(())
            })
        }
        IngestChange::Reseal { .. } => Ok(Outcome::Done),
    }
}

/// Adds an entry of a backup.
pub(super) fn restore(state: &mut State, entry: &IngestEntry) {
    match entry {
        IngestEntry::Record(ingest) if check_room(state, ingest).is_ok() => {
            state.ingests.insert(ingest.id, Arc::new(Ingest::clone(ingest)));
        }
        IngestEntry::Record(_) => {}
        IngestEntry::View(id, view) => {
            if let Some(ingest) = state.ingests.get_mut(id) {
                // Refuses only if the restore is repeated after the view was changed.
                let _ = set_view(Arc::make_mut(ingest), view.clone());
            }
        }
    }
}

/// The broker is deleted.
pub(super) fn forget(state: &mut State, broker: BrokerId) {
    for id in state.ingests_of(broker).map(|ingest| ingest.id).collect::<Vec<_>>() {
        state.ingests.remove(&id);
    }
}

fn existing(state: &State, id: IngestId) -> Result<Arc<Ingest>, Refused> {
    state.ingest(id).cloned().ok_or_else(|| Refused::not_found("the ingest was deleted meanwhile"))
}

fn edit(state: &mut State, cx: Cx, id: IngestId, change: impl FnOnce(&mut Ingest) -> Result<(), Refused>) -> Answer {
    let mut ingest = Arc::unwrap_or_clone(existing(state, id)?);
    change(&mut ingest)?;
    ingest.modified_on = time_of_change(state, cx, ingest.modified_on);
    state.ingests.insert(id, Arc::new(ingest));
    Ok(Outcome::Done)
}

fn add_key(state: &mut State, ingest: &Ingest, key: NewIngestKey) -> Answer {
    let kind = StoredKind::IngestKey { ingest: ingest.id, scopes: key.scopes };
    let grant = Grant {
        broker: ingest.broker,
        kind,
        expires: None,
        publish: key.topics,
        subscribe: Vec::new(),
        client_prefix: None,
    };
    stored::issue(state, &grant, &[key.stored])
}

pub(super) fn check_new(state: &State, ingest: &Ingest) -> Result<(), Refused> {
    check_room(state, ingest)?;
    let held = state.ingests().map(|other| (state.namespace_holder(other.broker), 1));
    SHARED.check_share(state, (state.namespace_holder(ingest.broker), 1), state.ingests.len(), held)?;
    ingest.settings.check()
}

/// Checks that a new ingest has a broker, a free name and a place within the limits.
fn check_room(state: &State, ingest: &Ingest) -> Result<(), Refused> {
    brokers::existing(state, ingest.broker)?;
    if state.ingest(ingest.id).is_some() || state.find_ingest(ingest.broker, &ingest.name).is_ok() {
        return Err(Refused::exists(format!("the broker has an ingest {} already", ingest.name)));
    }
    let account = |id| Some(state.namespace(state.broker(id)?.namespace)?.account);
    let of_account = state.ingests().filter(|other| account(other.broker) == account(ingest.broker)).count();
    for (owner, count, most) in [
        ("an account", of_account, at_level(state, MAX_INGESTS_OF_ACCOUNT)),
        ("the cluster", state.ingests.len(), MAX_INGESTS),
    ] {
        if count >= most {
            return Err(Refused::limit(format!("{owner} has at most {most} ingests: delete one first")));
        }
    }
    Ok(())
}

/// All files of one version of a view must have the same columns, so a changed definition needs a higher version.
fn set_view(ingest: &mut Ingest, view: IngestView) -> Result<(), Refused> {
    if view.text.len() > MAX_VIEW_BYTES {
        return Err(Refused::invalid(format!("the definition of a view has at most {MAX_VIEW_BYTES} bytes")));
    }
    let new = &view.version;
    let mut known = ingest.views.iter().map(|view| &view.version).chain(&ingest.removed_views);
    if let Some(old) = known.find(|old| old.name == new.name && old.number >= new.number && *old != new) {
        return Err(Refused::precondition(format!(
            "view {} has had version {} already: a changed definition needs `version: {}`",
            old.name,
            old.number,
            u64::from(old.number) + 1
        )));
    }
    match ingest.views.binary_search_by(|old| old.version.name.cmp(&new.name)) {
        Ok(at) => ingest.views[at] = view,
        Err(_) if ingest.views.len() >= MAX_VIEWS => {
            return Err(Refused::limit(format!("an ingest has at most {MAX_VIEWS} views: remove one first")));
        }
        Err(at) => {
            ingest.removed_views.retain(|old| old.name != new.name);
            ingest.views.insert(at, view);
        }
    }
    Ok(())
}

fn remove_view(ingest: &mut Ingest, name: &str) -> Result<(), Refused> {
    let at = ingest.views.iter().position(|view| view.version.name == name);
    let at = at.ok_or_else(|| Refused::not_found(format!("the ingest has no view {name:?}")))?;
    ingest.removed_views.insert(0, ingest.views.remove(at).version);
    ingest.removed_views.truncate(MAX_REMOVED_VIEWS);
    Ok(())
}
