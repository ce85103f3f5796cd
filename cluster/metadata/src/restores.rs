//! Restores one broker into a running cluster ([why](../../../docs/internals/backup.md#restoring-one-broker)). The
//! broker gets a new ID, and stays paused until it has all of its data.

mod deleted;
mod entries;

use std::sync::Arc;

use imbl::OrdMap;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{AccountId, BrokerId, ClusterId};
use serde::{Deserialize, Serialize};

use self::deleted::DeletedBroker;
use super::apply::{Answer, Cx};
use super::backup::Entry;
use super::brokers::{self, Broker};
use super::domains::{self, DomainChange};
use super::keys::{self, Key, KeyState, MAX_KEYS, NewKey};
use super::links::{Link, Remote};
use super::outcome::{Created, Outcome, Refused};
use super::state::State;
use super::{homes, moves, trust};

/// The ID that a broker had before its first restore. The IDs of its credentials have a checksum of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OriginalId(pub BrokerId);

/// The backup from which a broker was restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    pub original: OriginalId,
    /// The broker's ID in the backup.
    pub source: BrokerId,
    /// When the backup began.
    pub backup_at: UnixMillis,
}

/// A moment in the history of one copy of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPoint {
    pub cluster: ClusterId,
    /// The ID of that copy.
    pub broker: BrokerId,
    pub at: UnixMillis,
}

impl BackupPoint {
    fn includes(&self, other: Self) -> bool {
        (self.cluster, self.broker) == (other.cluster, other.broker) && other.at <= self.at
    }
}

/// The first step of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewRestore {
    /// The record of the backup, with the ID that it has there, but with its new namespace, name and home.
    pub broker: Broker,
    /// The cluster that the backup was made of.
    pub cluster: ClusterId,
    pub backup_at: UnixMillis,
    /// Two new keys, in case the active or the next one has been retired since the backup.
    pub spare_keys: Vec<NewKey>,
    /// Whether credentials that were revoked after the backup become valid again.
    pub undoes_revocations: bool,
    /// Whether the backup may have settings that reach beyond the broker's namespace.
    pub is_trusted: bool,
    /// The broker's account in the backup.
    pub account: Option<AccountId>,
}

/// A command of this module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Creates the paused broker. Replaces an unfinished restore of the same broker.
    Begin(Box<NewRestore>),
    /// Adds records of the broker. It may be repeated.
    Add(Vec<Entry>),
    /// The shards and the store of retained messages have all data too.
    Finish,
}

/// A restore that is not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningRestore {
    pub from: Restored,
    /// See [`NewRestore::is_trusted`].
    pub is_trusted: bool,
    /// Whether this cluster has deleted the broker after the backup, and still knows who had access then.
    pub knows_later_access: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Restores {
    running: OrdMap<BrokerId, RunningRestore>,
    deleted: OrdMap<OriginalId, Arc<DeletedBroker>>,
}

impl Broker {
    /// See [`OriginalId`].
    pub fn original_id(&self) -> OriginalId {
        self.restored.map_or(OriginalId(self.id), |it| it.original)
    }

    fn was_restored_from(&self, id: BrokerId) -> bool {
        self.restored.is_some_and(|it| it.source == id || it.original.0 == id)
    }
}

impl State {
    /// See [`OriginalId`].
    pub fn original_id(&self, broker: BrokerId) -> OriginalId {
        self.broker(broker).map_or(OriginalId(broker), |it| it.original_id())
    }

    /// The unfinished restore of this broker.
    ///
    /// # Errors
    /// It has none.
    pub fn running_restore(&self, broker: BrokerId) -> Result<RunningRestore, Refused> {
        self.restores.running.get(&broker).copied().ok_or_else(|| {
            Refused::precondition("this restore has ended: its broker was deleted, or another restore has replaced it")
        })
    }

    /// Whether this broker still lacks data of its backup.
    pub fn is_restoring(&self, broker: BrokerId) -> bool {
        self.restores.running.contains_key(&broker)
    }

    /// The links of other brokers that lead to a former ID of this one.
    pub fn links_to_former_ids(&self, broker: &Broker) -> Vec<Arc<Link>> {
        let deleted = self.restores.deleted.get(&broker.original_id());
        let led_here = |link: &Link| {
            let Remote::Broker(other) = link.remote else { return false };
            self.broker(other).is_none()
                && (broker.was_restored_from(other) || deleted.is_some_and(|it| it.had_id(other)))
        };
        self.links.values().filter(|link| !self.is_restoring(link.broker) && led_here(link)).cloned().collect()
    }
}

pub(super) fn run(state: &mut State, cx: Cx, id: BrokerId, step: &RestoreStep) -> Answer {
    // A step has many parts, and a refusal must undo all of them.
    let mut changed = state.clone();
    match step {
        RestoreStep::Begin(new) => begin(&mut changed, cx, id, new)?,
        RestoreStep::Add(all) => {
            let restore = changed.running_restore(id)?;
            // The handlers refuse a broker that is being restored.
            changed.restores.running.remove(&id);
            all.iter().try_for_each(|entry| entries::add(&mut changed, cx, id, restore, entry.clone()))?;
            changed.restores.running.insert(id, restore);
        }
        RestoreStep::Finish => finish(&mut changed, cx, id)?,
    }
    *state = changed;
    Ok(Outcome::Created(Created::Broker(id)))
}

fn begin(state: &mut State, cx: Cx, id: BrokerId, new: &NewRestore) -> Result<(), Refused> {
    let saved = &new.broker;
    let from = Restored { original: saved.original_id(), source: saved.id, backup_at: new.backup_at };
    make_room(state, cx, from)?;
    if let Some(home) = &saved.settings.home {
        homes::prepare(state, cx, home).map_err(|refused| {
            let message = format!("{refused}; --home or --no-home replaces the home {}", home.region);
            Refused { message, ..refused }
        })?;
    }
    brokers::create(state, cx, id, saved.namespace, &saved.name, &saved.settings, &new.spare_keys)?;
    for domain in &saved.domains {
        domains::run(state, cx, id, &DomainChange::Add(domain.clone()))
            .map_err(|refused| Refused { message: format!("{refused}; see --without-domains"), ..refused })?;
    }
    check_account(state, id, new)?;
    let origin = BackupPoint { cluster: new.cluster, broker: saved.id, at: new.backup_at };
    let created = brokers::existing(state, id)?.clone();
    let mut broker = Broker {
        keys: saved.keys.clone(),
        created_on: saved.created_on,
        modified_on: saved.modified_on,
        restored: Some(from),
        origin: Some(origin),
        ..Broker::clone(&created)
    };
    trust::assume_unlimited(&mut broker);
    let knows_later_access = !new.undoes_revocations && deleted::carry_over(state, cx, origin, &mut broker)?;
    complete_keys(state, &mut broker, &created.keys)?;
    state.brokers.insert(id, Arc::new(broker));
    moves::begin_restore(state, cx, &created);
    state.restores.running.insert(id, RunningRestore { from, is_trusted: new.is_trusted, knows_later_access });
    Ok(())
}

fn check_account(state: &State, id: BrokerId, new: &NewRestore) -> Result<(), Refused> {
    let deleted_from = state.restores.deleted.get(&new.broker.original_id()).map(|it| it.account);
    let is_another = |account: AccountId| state.account(account).is_some() && state.account_of(id) != Some(account);
    if !new.is_trusted && deleted_from.into_iter().chain(new.account).any(is_another) {
        return Err(Refused::precondition(
            "this backup contains another account's users and data; restore it into that account, or add --trust",
        ));
    }
    Ok(())
}

/// Two copies of a broker cannot exist in one cluster, because a credential names its broker.
fn make_room(state: &mut State, cx: Cx, from: Restored) -> Result<(), Refused> {
    let Some(twin) = state.brokers().find(|it| it.original_id() == from.original).cloned() else { return Ok(()) };
    if state.is_restoring(twin.id) {
        return brokers::delete(state, cx, twin.id).map(drop);
    }
    let namespace = state.namespace(twin.namespace).map_or("", |it| it.name.as_str());
    let origin = if twin.restored == Some(from) { ", restored from this backup" } else { "" };
    Err(Refused::exists(format!(
        "this broker already exists as {} in namespace {namespace}{origin}; to replace it, delete it first",
        twin.name
    )))
}

/// Gives the broker an active and a next key, and indexes its keys instead of the `spare` ones.
fn complete_keys(state: &mut State, broker: &mut Broker, spare: &[Key]) -> Result<(), Refused> {
    if broker.keys.len() > MAX_KEYS {
        return Err(Refused::invalid(format!("a broker has at most {MAX_KEYS} keys")));
    }
    for key in spare {
        keys::forget(state, &key.kid);
        if broker.active_key().is_none()
            && let Some(next) = broker.keys.iter_mut().find(|it| it.state == KeyState::Next)
        {
            next.state = KeyState::Active;
        }
        if broker.keys.iter().all(|it| it.state != key.state) {
            broker.keys.push(key.clone());
        }
    }
    for key in &broker.keys {
        if state.index.kids.insert(key.kid.clone(), broker.id).is_some() {
            return Err(Refused::exists(format!("the signing key {} belongs to another broker", key.kid)));
        }
    }
    Ok(())
}

fn finish(state: &mut State, cx: Cx, id: BrokerId) -> Result<(), Refused> {
    let restore = state.running_restore(id)?;
    state.restores.running.remove(&id);
    let broker = brokers::existing(state, id)?.clone();
    for link in Vec::from_iter(state.links_of(id).cloned()) {
        let remote = entries::remote_of(state, &link, restore)?;
        state.links.insert((id, link.id), Arc::new(Link { remote, ..Link::clone(&link) }));
    }
    reconnect_links(state, &broker, restore);
    deleted::keep_unrestored(state, &broker, restore);
    // A waiting client may have been checked before its revocation arrived.
    brokers::store(state, cx, Broker::clone(&broker), true);
    moves::finish_restore(state, cx, id);
    Ok(())
}

/// Gives the new ID to the links of other brokers that led to this one.
fn reconnect_links(state: &mut State, broker: &Broker, restore: RunningRestore) {
    for link in state.links_to_former_ids(broker) {
        if restore.is_trusted || state.broker(link.broker).is_some_and(|it| it.namespace == broker.namespace) {
            let link = Link { remote: Remote::Broker(broker.id), ..Link::clone(&link) };
            state.links.insert((link.broker, link.id), Arc::new(link));
        }
    }
}

/// Call this just before a broker is deleted.
pub(super) fn forget(state: &mut State, cx: Cx, broker: &Broker) {
    if state.restores.running.remove(&broker.id).is_none() {
        deleted::remember(state, cx, broker);
    }
}

/// Deletes the brokers that are being restored.
pub(super) fn abort_all(state: &mut State, cx: Cx) {
    for id in Vec::from_iter(state.restores.running.keys().copied()) {
        // Refuses only a broker that does not exist.
        let _ = brokers::delete(state, cx, id);
    }
}
