//! Brokers: tenants with their own hostname, keys, credentials and limits.

pub(super) mod client_auth;
pub(super) mod headers;
pub(super) mod hook;
pub(super) mod login;
pub(super) mod rules;

use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, LogIndex, NamespaceId};
use rookery_base::level::Level;
use serde::{Deserialize, Serialize};

use self::client_auth::ClientAuth;
use self::headers::SecretHeaders;
use self::hook::HookRules;
use self::login::Login;
use super::apply::{Answer, Cx, time_of_change};
use super::homes::{self, BrokerHome};
use super::journal::Change;
use super::keys::{self, Key, KeyState, NewKey};
use super::limits::{BrokerLimits, Preset};
use super::names::Name;
use super::outcome::{Created, Outcome, Refused};
use super::restores::{BackupPoint, Restored};
use super::state::State;
use super::{former_names, namespaces};

/// Longest description, bytes.
pub const MAX_DESCRIPTION_BYTES: usize = 1024;
/// Longest hook URL, bytes.
pub const MAX_URL_BYTES: usize = 2048;
/// Longest validity of a broker's credentials, seconds (100 years). Keeps every `exp` far from overflow.
const MAX_EXPIRATION_S: u64 = 100 * 366 * 24 * 3600;

/// The settings of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerSettings {
    /// A text for people.
    pub description: String,
    /// How clients authenticate. `None`: with tokens, and nothing else was ever set.
    pub client_auth: Option<Arc<ClientAuth>>,
    /// Longest validity of a credential, seconds. `None`: unlimited.
    pub expiration: Option<u64>,
    /// URL of the on-publish hook (P11).
    pub on_publish: Option<String>,
    /// The preset that `limits` started from.
    pub preset: Preset,
    /// What clients may do.
    pub limits: BrokerLimits,
    /// Has no meaning. Stored records have a number at this place.
    pub reserved: u32,
    /// For which messages the hook is asked, and what happens when it fails.
    pub hook: HookRules,
    /// Where clients can log in besides the cluster.
    pub login: Option<Arc<Login>>,
    /// Its home region, if it has one.
    pub home: Option<BrokerHome>,
    /// Further headers in requests to the hook.
    pub on_publish_headers: Option<SecretHeaders>,
}

/// Changes of a broker. Fields that are `None` stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerPatch {
    /// A new name, and with it a new hostname.
    pub name: Option<Name>,
    /// See [`BrokerSettings::description`].
    pub description: Option<String>,
    /// See [`BrokerSettings::expiration`].
    pub expiration: Option<Option<u64>>,
    /// See [`BrokerSettings::on_publish`].
    pub on_publish: Option<Option<String>>,
    /// See [`BrokerSettings::preset`]. Does not change `limits`.
    pub preset: Option<Preset>,
    /// See [`BrokerSettings::limits`].
    pub limits: Option<BrokerLimits>,
    /// See [`BrokerSettings::reserved`].
    pub reserved: Option<u32>,
    /// See [`BrokerHome::cut_off_s`].
    pub cut_off_s: Option<u64>,
    /// See [`BrokerSettings::on_publish_headers`].
    pub on_publish_headers: Option<Option<SecretHeaders>>,
}

/// A broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Broker {
    /// Its id.
    pub id: BrokerId,
    /// The namespace that it is in.
    pub namespace: NamespaceId,
    /// Unique in the namespace; the first label of the hostname.
    pub name: Name,
    /// Its settings.
    pub settings: BrokerSettings,
    /// Its signing keys, oldest first: retired ones, the active one, the next one.
    pub keys: Vec<Key>,
    /// When it was created.
    pub created_on: UnixMillis,
    /// When it was last changed.
    pub modified_on: UnixMillis,
    /// Log index of the last change that may forbid what was allowed before (revocation, limit, hook, key). Whatever
    /// was checked against an older view must be checked again (P2).
    pub restricted_at: LogIndex,
    /// The longest lifetime of credentials that the active key may have signed, seconds, if the expiration was changed
    /// since that key is active, or may have been. `Some(None)`: unlimited.
    pub past_lifetime: Option<Option<u64>>,
    /// Its custom domains.
    pub domains: Vec<String>,
    /// Set if it was restored into a running cluster.
    pub restored: Option<Restored>,
    /// The backup from which it was last restored, alone or with its cluster.
    pub origin: Option<BackupPoint>,
}

impl Broker {
    /// The key that signs credentials.
    pub fn active_key(&self) -> Option<&Key> {
        self.keys.iter().find(|key| key.state == KeyState::Active)
    }

    /// The longest lifetime of credentials that the active key signed, seconds; `None`: unlimited. Credentials that
    /// were issued without an expiry, whatever the broker says, are left out.
    pub fn longest_lifetime(&self) -> Option<u64> {
        let now = self.settings.expiration?;
        self.past_lifetime.unwrap_or(Some(now)).map(|past| past.max(now))
    }

    /// The key with this ID, in any state.
    pub fn key(&self, kid: &str) -> Option<&Key> {
        self.keys.iter().find(|key| key.kid.as_str() == kid)
    }
}

pub(super) fn create(
    state: &mut State,
    cx: Cx,
    id: BrokerId,
    namespace: NamespaceId,
    name: &Name,
    settings: &BrokerSettings,
    keys: &[NewKey],
) -> Answer {
    check(settings, state.level)?;
    // Not in `check`: after a restore or a lost key, rules that fail these checks must not block other changes.
    settings.hook.check()?;
    settings.client_auth.iter().try_for_each(|auth| auth.check())?;
    settings.login.iter().try_for_each(|login| login.rules.check())?;
    let parent = namespaces::existing(state, namespace)?;
    let place = (namespace, name.clone());
    if state.brokers.contains_key(&id) || state.index.brokers.contains_key(&place) {
        return Err(Refused::exists(format!("broker {name} already exists in namespace {}", parent.name)));
    }
    former_names::check_broker(state, &place, None)?;
    if state.brokers_of(namespace).count() >= parent.max_brokers as usize {
        let max = parent.max_brokers;
        return Err(Refused::limit(format!("namespace {} has {max} brokers, the most it may hold", parent.name)));
    }
    super::ceilings::check_room(state, parent)?;
    let keys = keys::first(state, cx, keys)?;
    settings.home.iter().try_for_each(|home| homes::prepare(state, cx, home))?;
    for key in &keys {
        state.index.kids.insert(key.kid.clone(), id);
    }
    let (name, settings, restricted_at) = (name.clone(), settings.clone(), cx.index);
    let (created_on, modified_on) = (cx.at, cx.at);
    let mut broker = Broker {
        id,
        namespace,
        name,
        settings,
        keys,
        created_on,
        modified_on,
        restricted_at,
        past_lifetime: None,
        domains: Vec::new(),
        restored: None,
        origin: None,
    };
    super::ceilings::lower(state, &mut broker);
    state.index.brokers.insert(place, id);
    state.brokers.insert(id, Arc::new(broker));
    state.note(cx.index, Change::Broker { id, restricts: false });
    Ok(Outcome::Created(Created::Broker(id)))
}

pub(super) fn update(state: &mut State, cx: Cx, id: BrokerId, patch: &BrokerPatch) -> Answer {
    let mut broker = existing(state, id)?.as_ref().clone();
    patch.clone().apply_to(&mut broker)?;
    replace(state, cx, broker)
}

/// See `CommandBody::ChangeBroker`.
pub(super) fn change(state: &mut State, cx: Cx, id: BrokerId, patch: &BrokerPatch, limits: &[(String, u64)]) -> Answer {
    let mut broker = existing(state, id)?.as_ref().clone();
    patch.clone().apply_to(&mut broker)?;
    if let Some(preset) = patch.preset {
        broker.settings.limits = BrokerLimits::of_level(preset, state.level);
    }
    state.check_ceilings(broker.namespace, limits)?;
    broker.settings.limits = broker.settings.limits.clone().with(limits)?;
    replace(state, cx, broker)
}

/// Stores a changed broker, if its settings are valid.
fn replace(state: &mut State, cx: Cx, mut broker: Broker) -> Answer {
    let id = broker.id;
    let old = existing(state, id)?.clone();
    super::ceilings::lower(state, &mut broker);
    // A restored broker has the limits of its old cluster before the new one has reached that level.
    let level = if old.settings.limits.has_default_queue() { Level::DISK_SIZED_QUEUES } else { state.level };
    check(&broker.settings, level)?;
    let (from, to) = ((old.namespace, old.name.clone()), (old.namespace, broker.name.clone()));
    if from != to && state.index.brokers.contains_key(&to) {
        return Err(Refused::exists(format!("broker {} already exists in the namespace", to.1)));
    }
    if from != to {
        former_names::check_rename(state, id, &to)?;
    }
    let (was, is) = (&old.settings, &broker.settings);
    if was.home != is.home && state.move_of(id).is_some_and(|it| it.phase.is_before_switch()) {
        return Err(Refused::precondition(format!(
            "broker {} is moving; change its home's settings afterwards",
            old.name
        )));
    }
    let restricts = from != to || (&was.limits, &was.on_publish, &was.home) != (&is.limits, &is.on_publish, &is.home);
    if state.level >= Level::ACCESS_CONTROL && was.expiration != is.expiration {
        broker.past_lifetime = Some(old.longest_lifetime());
    }
    state.index.brokers.remove(&from);
    if from != to {
        former_names::renamed(state, id, from, &to);
    }
    state.index.brokers.insert(to, id);
    store(state, cx, broker, restricts);
    Ok(Outcome::Done)
}

pub(super) fn delete(state: &mut State, cx: Cx, id: BrokerId) -> Answer {
    let broker = find(state, id)?.clone();
    super::restores::forget(state, cx, &broker);
    for key in &broker.keys {
        keys::forget(state, &key.kid);
    }
    state.index.brokers.remove(&(broker.namespace, broker.name.clone()));
    for domain in &broker.domains {
        state.index.domains.remove(domain);
    }
    state.former_names.forget_broker(broker.namespace, id);
    state.revocations.remove(&id);
    state.stored.forget(id);
    super::pushes::forget(state, id);
    super::links::forget(state, id);
    state.queues.remove(&id);
    state.access.remove(&id);
    super::ingests::forget(state, id);
    state.hubs.forget(id);
    super::moves::forget(state, cx, id);
    homes::forget(state, &broker);
    super::usage::move_to_account(state, id);
    state.brokers.remove(&id);
    super::roles::remove_tokens(state, cx, |token| token.broker() == Some(id));
    super::sso::forget_deleted(state);
    state.note(cx.index, Change::BrokerDeleted(id));
    Ok(Outcome::Done)
}

impl BrokerPatch {
    /// The level from which nodes can read it.
    pub(super) fn level(&self) -> Level {
        self.limits.as_ref().map_or(Level::FIRST, BrokerLimits::level)
    }

    /// Whether the patch may forbid what was allowed (P2). It may also set what is set already.
    pub fn may_restrict(&self) -> bool {
        let Self {
            name,
            on_publish,
            on_publish_headers,
            limits,
            cut_off_s,
            reserved: _,
            description: _,
            expiration: _,
            preset: _,
        } = self;
        name.is_some()
            || on_publish.is_some()
            || on_publish_headers.is_some()
            || limits.is_some()
            || cut_off_s.is_some()
    }

    fn apply_to(self, broker: &mut Broker) -> Result<(), Refused> {
        fn set<T>(field: &mut T, value: Option<T>) {
            if let Some(value) = value {
                *field = value;
            }
        }
        set(&mut broker.name, self.name);
        let settings = &mut broker.settings;
        set(&mut settings.description, self.description);
        set(&mut settings.expiration, self.expiration);
        set(&mut settings.on_publish, self.on_publish);
        set(&mut settings.on_publish_headers, self.on_publish_headers);
        set(&mut settings.preset, self.preset);
        set(&mut settings.limits, self.limits);
        set(&mut settings.reserved, self.reserved);
        if let Some(seconds) = self.cut_off_s {
            let homeless =
                || Refused::precondition("only a broker that was created with a home can be served during a cut");
            let home = settings.home.as_mut().ok_or_else(homeless)?;
            (home.served_cut_off, home.cut_off_s) = (home.may_serve_cut_off(), seconds);
        }
        Ok(())
    }
}

/// Stores a changed broker, and notes the change.
pub(super) fn store(state: &mut State, cx: Cx, mut broker: Broker, restricts: bool) {
    let id = broker.id;
    broker.modified_on = time_of_change(state, cx, broker.modified_on);
    if restricts {
        broker.restricted_at = cx.index;
    }
    state.brokers.insert(id, Arc::new(broker));
    state.note(cx.index, Change::Broker { id, restricts });
}

/// A broker, for a change that keeps its `modified_on` and of which readers need not be told.
pub(super) fn in_place(state: &mut State, id: BrokerId) -> Option<&mut Broker> {
    state.brokers.get_mut(&id).map(Arc::make_mut)
}

/// A broker that may be changed. A restore could overwrite or lose the change.
pub(super) fn existing(state: &State, id: BrokerId) -> Result<&Arc<Broker>, Refused> {
    let broker = find(state, id)?;
    if state.is_restoring(id) {
        return Err(Refused::precondition(format!(
            "broker {} is being restored; if that was interrupted, repeat the restore or delete the broker",
            broker.name
        )));
    }
    Ok(broker)
}

fn find(state: &State, id: BrokerId) -> Result<&Arc<Broker>, Refused> {
    state.broker(id).ok_or_else(|| Refused::not_found(format!("there is no broker {id}")))
}

fn check(settings: &BrokerSettings, level: Level) -> Result<(), Refused> {
    check_description(&settings.description)?;
    settings.limits.check(level)?;
    settings.home.iter().try_for_each(BrokerHome::check)?;
    if settings.expiration.is_some_and(|s| s == 0 || s > MAX_EXPIRATION_S) {
        return Err(Refused::invalid(format!("a broker's expiration is from 1 to {MAX_EXPIRATION_S} seconds")));
    }
    match &settings.on_publish {
        Some(url) if url.len() > MAX_URL_BYTES => {
            Err(Refused::invalid(format!("the hook's URL has at most {MAX_URL_BYTES} bytes")))
        }
        Some(url) if !url.starts_with("https://") && !url.starts_with("http://") => {
            Err(Refused::invalid("the hook's URL starts with https:// or http://"))
        }
        _ => Ok(()),
    }
}

pub(super) fn check_description(text: &str) -> Result<(), Refused> {
    if text.len() > MAX_DESCRIPTION_BYTES {
        return Err(Refused::invalid(format!("a description has at most {MAX_DESCRIPTION_BYTES} bytes")));
    }
    Ok(())
}
