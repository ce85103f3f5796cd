//! The snapshots of 0.0.1 and 0.1.0.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use imbl::OrdMap;
use rookery_base::clock::UnixMillis;
use rookery_base::consensus::UnknownCommand;
use rookery_base::ids::{BrokerId, IngestId, NodeId, PushId, TokenId};
use rookery_base::level::Level;
use serde::{Deserialize, Serialize};

use crate::audit::AuditLog;
use crate::encoding::Layout;
use crate::former_names::FormerNames;
use crate::hubs::Hubs;
use crate::stored::Stored;
use crate::{ClientAuth, HookRules, Ingest, Kid, Login, Push, Retiring, SealingKeyId, State, TokenGrant, encoding};

/// First byte of a snapshot of 0.0.1. The fields that the layouts list for `State` follow.
const OF_0_0_1: u8 = 2;
/// First byte of a snapshot of 0.1.0. The same fields follow, and then [`SideTables`].
const OF_0_1_0: u8 = 6;

/// What 0.1.0 stored behind the state, because its records could not get fields.
#[derive(Default, Serialize, Deserialize)]
struct SideTables {
    retiring: OrdMap<Kid, Retiring>,
    lifetimes: BTreeMap<BrokerId, Option<u64>>,
    sealing_keys: OrdMap<NodeId, Arc<[SealingKeyId]>>,
    client_auth: BTreeMap<BrokerId, Arc<ClientAuth>>,
    former_names: FormerNames,
    stored: Stored,
    grants: BTreeMap<TokenId, TokenGrant>,
    last_used: BTreeMap<TokenId, UnixMillis>,
    audit: AuditLog,
    hooks: BTreeMap<BrokerId, HookRules>,
    logins: BTreeMap<BrokerId, Arc<Login>>,
    pushes: OrdMap<(BrokerId, PushId), Arc<Push>>,
    ingests: OrdMap<IngestId, Arc<Ingest>>,
    hubs: Hubs,
}

/// The snapshot that 0.1.0 would write. `None` if it has no place for a part of the state.
pub(crate) fn write_snapshot(state: &State) -> Option<Vec<u8>> {
    let mut state = state.clone();
    let (bytes, needs) = if state.level < Level::ACCESS_CONTROL {
        encoding::write(OF_0_0_1, Layout::Released, &state)
    } else {
        let tables = SideTables::take_from(&mut state);
        encoding::write(OF_0_1_0, Layout::Released, &(state, tables))
    };
    needs.is_none().then_some(bytes)
}

/// Reads a snapshot of 0.0.1 or 0.1.0. The state lacks its indexes.
pub(crate) fn read_snapshot(bytes: &[u8], what: &str) -> Result<State, UnknownCommand> {
    match bytes {
        [OF_0_0_1, rest @ ..] => encoding::read(rest, Layout::Released, what),
        [OF_0_1_0, rest @ ..] => {
            let (state, tables): (State, SideTables) = encoding::read(rest, Layout::Released, what)?;
            Ok(tables.put_into(state))
        }
        [version, ..] => Err(UnknownCommand(format!("{what} of version {version}"))),
        [] => Err(UnknownCommand(format!("empty {what}"))),
    }
}

impl SideTables {
    fn take_from(state: &mut State) -> Self {
        let mut tables = Self {
            retiring: take(&mut state.retiring),
            sealing_keys: take(&mut state.sealing_keys),
            former_names: take(&mut state.former_names),
            stored: take(&mut state.stored),
            audit: take(&mut state.audit),
            pushes: take(&mut state.pushes),
            ingests: take(&mut state.ingests),
            hubs: take(&mut state.hubs),
            ..Self::default()
        };
        state.brokers = edited(&state.brokers, |id, broker| {
            let (settings, hook) = (&mut broker.settings, HookRules::default());
            tables.lifetimes.extend(broker.past_lifetime.take().map(|it| (id, it)));
            tables.client_auth.extend(settings.client_auth.take().map(|it| (id, it)));
            tables.hooks.extend((settings.hook != hook).then(|| (id, take(&mut settings.hook))));
            tables.logins.extend(settings.login.take().map(|it| (id, it)));
        });
        state.tokens = edited(&state.tokens, |id, token| {
            tables.grants.extend(token.grant.take().map(|it| (id, it)));
            tables.last_used.extend(token.last_used.take().map(|it| (id, it)));
        });
        tables
    }

    fn put_into(mut self, state: State) -> State {
        let brokers = edited(&state.brokers, |id, broker| {
            broker.past_lifetime = self.lifetimes.remove(&id);
            broker.settings.client_auth = self.client_auth.remove(&id);
            broker.settings.hook = self.hooks.remove(&id).unwrap_or_default();
            broker.settings.login = self.logins.remove(&id);
        });
        let tokens = edited(&state.tokens, |id, token| {
            (token.grant, token.last_used) = (self.grants.remove(&id), self.last_used.remove(&id));
        });
        let Self { retiring, sealing_keys, former_names, stored, audit, pushes, ingests, hubs, .. } = self;
        State { brokers, tokens, retiring, sealing_keys, former_names, stored, audit, pushes, ingests, hubs, ..state }
    }
}

fn edited<K: Ord + Copy, V: Clone>(records: &OrdMap<K, Arc<V>>, mut edit: impl FnMut(K, &mut V)) -> OrdMap<K, Arc<V>> {
    let one = |(id, record): (&K, &Arc<V>)| {
        let mut record = V::clone(record);
        edit(*id, &mut record);
        (*id, Arc::new(record))
    };
    records.iter().map(one).collect()
}
