//! Who had access to a broker when it was deleted, so that restoring an older backup undoes no revocation.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{AccountId, BrokerId, LogIndex};
use rookery_base::level::Level;
use serde::{Deserialize, Serialize};

use super::{BackupPoint, OriginalId, RunningRestore};
use crate::access::{self, BrokerAccess};
use crate::apply::Cx;
use crate::{AccessKey, Broker, ClientAuth, KeyState, Kid, Login, LoginRules, Refused, Retiring, State};

/// Maximum size of all [`DeletedBroker`]s, in bytes.
const MAX_BYTES: usize = 128 << 20;
/// What each counts for its rules and its CA. This also limits their number.
const BASE_BYTES: usize = 128 << 10;
/// What a credential or a revocation counts.
const ENTRY_BYTES: usize = 64;
/// Maximum length of [`DeletedBroker::history`].
const MAX_HISTORY: usize = 64;

/// The hash of a stored credential, a public signing key, or the ID of a hub's access key.
type Fingerprint = [u8; 32];

/// It has no private key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct DeletedBroker {
    pub(super) account: AccountId,
    deleted_at: LogIndex,
    /// The record includes all changes up to these points, newest first. Any other backup may have further ones.
    history: Vec<BackupPoint>,
    valid: OrdSet<Fingerprint>,
    retired_keys: OrdMap<Kid, Option<Retiring>>,
    revocations: OrdMap<Arc<str>, UnixMillis>,
    access: Option<BrokerAccess>,
    client_auth: Option<ClientAuth>,
    /// Without its secret headers.
    login: Option<LoginRules>,
    had_login_headers: bool,
    was_anonymous_hub: bool,
}

impl DeletedBroker {
    pub(super) fn had_id(&self, id: BrokerId) -> bool {
        self.history.iter().any(|it| it.broker == id)
    }

    fn bytes(&self) -> usize {
        let entries = self.valid.len() + self.revocations.len();
        BASE_BYTES + entries * ENTRY_BYTES + self.access.as_ref().map_or(0, BrokerAccess::bytes)
    }
}

fn of_access_key(key: &AccessKey) -> Fingerprint {
    let mut print = Fingerprint::default();
    print[..8].copy_from_slice(&key.id.to_be_bytes());
    print
}

fn fingerprints(state: &State, broker: &Broker) -> OrdSet<Fingerprint> {
    let mut all = state.stored.by_broker.get(&broker.id).cloned().unwrap_or_default();
    all.extend(broker.keys.iter().map(|key| key.public));
    all.extend(state.hub(broker.id).into_iter().flat_map(|hub| &hub.keys).map(of_access_key));
    all
}

impl State {
    /// How many of the passwords and keys that a restored broker had at its deletion were not in the backup.
    pub fn unrestored_credentials(&self, broker: BrokerId) -> usize {
        self.restores.deleted.get(&self.original_id(broker)).map_or(0, |it| it.valid.len())
    }

    /// Whether a restored broker lacks the headers that it sent to its login server before its deletion.
    pub fn lacks_login_headers(&self, broker: BrokerId) -> bool {
        self.restores.deleted.get(&self.original_id(broker)).is_some_and(|it| it.had_login_headers)
            && self.login(broker).is_some_and(|it| it.rules.headers.is_none())
    }
}

impl RunningRestore {
    pub(super) fn allows_anonymous_hub(&self, state: &State) -> bool {
        !self.knows_later_access
            || state.restores.deleted.get(&self.from.original).is_some_and(|it| it.was_anonymous_hub)
    }

    pub(super) fn was_removed(&self, state: &State, print: &Fingerprint) -> bool {
        let deleted = state.restores.deleted.get(&self.from.original);
        self.knows_later_access && deleted.is_none_or(|it| !it.valid.contains(print))
    }

    /// Whether this access key of the backup's hub has been replaced since.
    pub fn was_replaced(&self, state: &State, key: &AccessKey) -> bool {
        self.was_removed(state, &of_access_key(key))
    }
}

pub(super) fn remember(state: &mut State, cx: Cx, broker: &Broker) {
    if state.level < Level::BROKER_MOVES {
        return;
    }
    let unrestored = state.restores.deleted.remove(&broker.original_id()).unwrap_or_default();
    let mut retired_keys = unrestored.retired_keys.clone();
    for key in broker.keys.iter().filter(|key| key.state == KeyState::Retired) {
        retired_keys.insert(key.kid.clone(), state.retiring.get(&key.kid).copied());
    }
    let mut client_auth = broker.settings.client_auth.as_deref().cloned();
    if let Some(authority) = client_auth.as_mut().and_then(|auth| auth.authority.as_mut()) {
        authority.sealed_key = Bytes::new();
    }
    let cluster = state.cluster().map(|it| it.id);
    let own = cluster.map(|cluster| BackupPoint { cluster, broker: broker.id, at: UnixMillis(u64::MAX) });
    let history = own.into_iter().chain(broker.origin).chain(unrestored.history.iter().copied());
    let mut login = broker.settings.login.as_ref().map(|it| it.rules.clone());
    let had_login_headers = login.as_mut().and_then(|it| it.headers.take()).is_some();
    let deleted = DeletedBroker {
        account: state.account_of(broker.id).unwrap_or_default(),
        deleted_at: cx.index,
        history: history.take(MAX_HISTORY).collect(),
        valid: fingerprints(state, broker).union(unrestored.valid.clone()),
        retired_keys,
        revocations: state.revocations.get(&broker.id).cloned().unwrap_or_default(),
        access: state.access.get(&broker.id).cloned(),
        client_auth,
        login,
        had_login_headers,
        was_anonymous_hub: state.hub(broker.id).is_some_and(|it| it.anonymous),
    };
    state.restores.deleted.insert(broker.original_id(), Arc::new(deleted));
    while let Some(excess) = next_to_evict(state) {
        state.restores.deleted.remove(&excess);
    }
}

/// The oldest record of the account that has the most bytes, if all together have too many. Those in use do not count.
fn next_to_evict(state: &State) -> Option<OriginalId> {
    let is_in_use = |id: &OriginalId| state.restores.running.values().any(|it| it.from.original == *id);
    let unused = || state.restores.deleted.iter().filter(|(id, _)| !is_in_use(id));
    let mut held = BTreeMap::<AccountId, usize>::new();
    for (_, deleted) in unused() {
        *held.entry(deleted.account).or_default() += deleted.bytes();
    }
    if held.values().sum::<usize>() <= MAX_BYTES {
        return None;
    }
    unused().max_by_key(|(_, it)| (held.get(&it.account), std::cmp::Reverse(it.deleted_at))).map(|(id, _)| *id)
}

/// Gives a new broker what the cluster remembers of it. Returns [`RunningRestore::knows_later_access`].
pub(super) fn carry_over(state: &mut State, cx: Cx, backup: BackupPoint, broker: &mut Broker) -> Result<bool, Refused> {
    let Some(deleted) = state.restores.deleted.get(&broker.original_id()).cloned() else { return Ok(false) };
    if !deleted.revocations.is_empty() {
        state.revocations.insert(broker.id, deleted.revocations.clone());
    }
    if !deleted.history.iter().any(|it| it.includes(backup)) {
        return Ok(false);
    }
    broker.keys.retain(|key| deleted.valid.contains(&key.public));
    for key in &mut broker.keys {
        let Some(removal) = deleted.retired_keys.get(&key.kid) else { continue };
        key.state = KeyState::Retired;
        state.retiring.extend(removal.map(|it| (key.kid.clone(), it)));
    }
    broker.settings.client_auth = deleted.client_auth.clone().map(|it| Arc::new(ClientAuth { since: cx.index, ..it }));
    broker.settings.login = deleted.login.clone().map(|rules| Arc::new(Login { rules, since: cx.index }));
    if let Some(known) = &deleted.access {
        access::store(state, broker.id, known.clone())?;
    }
    Ok(true)
}

/// Keeps only the credentials that the restored backup was too old to have. A newer backup may still bring them.
pub(super) fn keep_unrestored(state: &mut State, broker: &Broker, restore: RunningRestore) {
    let Some(deleted) = state.restores.deleted.remove(&restore.from.original) else { return };
    if !restore.knows_later_access {
        return;
    }
    let restored = fingerprints(state, broker);
    let retired_keys = deleted.retired_keys.iter().filter(|(kid, _)| broker.key(kid.as_str()).is_none());
    let rest = DeletedBroker {
        valid: deleted.valid.iter().filter(|print| !restored.contains(*print)).copied().collect(),
        retired_keys: retired_keys.take(crate::MAX_KEYS).map(|(kid, removal)| (kid.clone(), *removal)).collect(),
        revocations: OrdMap::new(),
        access: None,
        client_auth: None,
        login: None,
        history: deleted.history.clone(),
        ..*deleted
    };
    state.restores.deleted.insert(restore.from.original, Arc::new(rest));
}
