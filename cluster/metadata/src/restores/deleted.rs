//! Who had access to a broker when it was deleted, so that restoring an older backup undoes no revocation.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{AccountId, BrokerId, LogIndex};
use rookery_base::level::Level;
use serde::{Deserialize, Serialize};

use super::{NewRestore, OriginalId, RunningRestore};
use crate::access::{self, BrokerAccess};
use crate::apply::Cx;
use crate::{AccessKey, Broker, ClientAuth, KeyState, Kid, Refused, Retiring, State};

/// Maximum size of all [`DeletedBroker`]s, in bytes.
const MAX_BYTES: usize = 128 << 20;
/// What each counts for its rules and its CA. This also limits their number.
const BASE_BYTES: usize = 128 << 10;
/// What a credential or a revocation counts.
const ENTRY_BYTES: usize = 64;

/// The hash of a stored credential, a public signing key, or the ID of a hub's access key.
type Fingerprint = [u8; 32];

/// It has no private key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct DeletedBroker {
    pub(super) id: BrokerId,
    account: AccountId,
    deleted_at: LogIndex,
    /// When the broker's data left its previous cluster. Later backups of other clusters may have further credentials.
    arrived: UnixMillis,
    valid: OrdSet<Fingerprint>,
    retired_keys: OrdMap<Kid, Option<Retiring>>,
    revocations: OrdMap<Arc<str>, UnixMillis>,
    access: Option<BrokerAccess>,
    client_auth: Option<ClientAuth>,
}

impl DeletedBroker {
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

impl RunningRestore {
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
    let initialized = state.cluster().map(|cluster| cluster.created_on).unwrap_or_default();
    let deleted = DeletedBroker {
        id: broker.id,
        account: state.account_of(broker.id).unwrap_or_default(),
        deleted_at: cx.index,
        arrived: broker.restored.map_or(initialized, |it| it.backup_at).max(unrestored.arrived),
        valid: fingerprints(state, broker).union(unrestored.valid.clone()),
        retired_keys,
        revocations: state.revocations.get(&broker.id).cloned().unwrap_or_default(),
        access: state.access.get(&broker.id).cloned(),
        client_auth,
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
pub(super) fn carry_over(state: &mut State, cx: Cx, new: &NewRestore, broker: &mut Broker) -> Result<bool, Refused> {
    let Some(deleted) = state.restores.deleted.get(&broker.original_id()).cloned() else { return Ok(false) };
    if !new.is_trusted
        && state.account(deleted.account).is_some()
        && state.account_of(broker.id) != Some(deleted.account)
    {
        return Err(Refused::precondition(
            "this broker was deleted from another account, whose users it would get; restore it there, or add --trust",
        ));
    }
    if !deleted.revocations.is_empty() {
        state.revocations.insert(broker.id, deleted.revocations.clone());
    }
    if state.cluster().is_some_and(|own| own.id != new.cluster) && new.backup_at > deleted.arrived {
        return Ok(false);
    }
    broker.keys.retain(|key| deleted.valid.contains(&key.public));
    for key in &mut broker.keys {
        let Some(removal) = deleted.retired_keys.get(&key.kid) else { continue };
        key.state = KeyState::Retired;
        state.retiring.extend(removal.map(|it| (key.kid.clone(), it)));
    }
    broker.settings.client_auth = deleted.client_auth.clone().map(|it| Arc::new(ClientAuth { since: cx.index, ..it }));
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
        ..*deleted
    };
    state.restores.deleted.insert(restore.from.original, Arc::new(rest));
}
