//! This node's answers to calls for a backup, one part at a time. The caller says where the next part begins. So any
//! other node can continue the backup. Only the [`pins`] stay in the cluster between two calls.

mod pins;
mod scope;

use bytes::Bytes;
use rookery_admin::api::BackupFailure::{self, Unavailable};
use rookery_admin::api::{BackupAsked, BackupPart};
use rookery_base::blocking::blocking_io;
use rookery_base::clock::SharedClock;
use rookery_base::consensus::SharedConsensus;
use rookery_base::ids::{BrokerId, CellId, GroupId, NodeId};
use rookery_base::level::Level;
use rookery_base::rng::{Rng, SharedRng};
use rookery_cluster::backup::{Item, PART_BYTES, Retained};
use rookery_cluster::feeds::{Feeds, MessagesCursor};
use rookery_edge::auth::{CA_KEY_PURPOSE, Resealer, Sealer};
use rookery_metadata::{Entry, Metadata, State};
use rookery_query::Queries;
use rookery_query::requests::{CopyPinnedMessages, CopyPinnedOwners, CopyRetained, RetainedPart};
use rookery_shard::{BackupEntry, Command, Part};
use rookery_storage::retained::Pages;
use rookery_storage::retained::store::Store;
use serde::{Deserialize, Serialize};

use self::pins::Pins;
use self::scope::Scope;
pub(super) use self::scope::cell_with_retained;

/// The most retained messages in one part.
const PAGE: Pages = Pages { messages: 2000, bytes: PART_BYTES, steps: 20_000 };
/// A part of the topic tree without an upper end.
const ALL: u64 = u64::MAX;

/// Where a part of the backup begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    Metadata(rookery_metadata::Cursor),
    /// Retained messages of this broker after this topic, then of the brokers after it.
    Retained(BrokerId, Option<String>),
    /// Entries of this session shard, then of the shards after it.
    Shard(GroupId, rookery_shard::Cursor),
    /// Queued messages of this shard, then of the shards after it.
    Messages(GroupId, MessagesCursor),
    /// As `Retained`, in this home, then in the homes after it.
    RetainedInHome(CellId, BrokerId, Option<String>),
    /// Pins the messages of all shards, or of those of one broker, before the metadata.
    /// This and the later variants are since level 14.
    Pin(Option<BrokerId>),
    /// Any other stage of a backup that has pins.
    Pinned(Pins, Box<Stage>),
    /// Releases the remaining pins. The last part with messages cannot do that, because the caller may request it again.
    Release,
}

/// Items of a backup, and where the next part begins. `None`: this was the last part.
type Found = (Vec<Item>, Option<Stage>);

/// What backups are made from.
pub struct Backups {
    pub node: NodeId,
    pub clock: SharedClock,
    pub metadata: Metadata,
    pub queries: Queries,
    pub retained: Store,
    pub consensus: SharedConsensus,
    pub sealer: Sealer,
    pub rng: SharedRng,
}

impl Backups {
    /// The part that `asked` names. `feeds` is set once this node serves.
    ///
    /// # Errors
    /// The part cannot be made now, or the backup has lost a pin.
    pub async fn part(&self, asked: &BackupAsked, feeds: Option<&Feeds>) -> Result<BackupPart, BackupFailure> {
        let state = self.metadata.view();
        let too_early = || Unavailable("the cluster is still being initialized: try again in a few seconds".to_owned());
        let cluster = state.cluster().ok_or_else(too_early)?.id;
        let to = Sealer::new(asked.seal, &[]);
        let (items, next) = if asked.after.is_empty() {
            self.first_part(&state, &to, asked.broker)?
        } else {
            let foreign = |_| Unavailable("the position `after` is not from an earlier part of a backup".to_owned());
            match serde_json::from_slice(&asked.after).map_err(foreign)? {
                Stage::Pinned(mut pins, stage) => {
                    self.update_pins(&state, &mut pins, &stage).await?;
                    // Covers the earlier parts, because the caller has made the view current. The last part has no items.
                    pins.scope.check(&state)?;
                    let is_last = *stage == Stage::Release;
                    let reads_owners = matches!(*stage, Stage::Metadata(_) | Stage::Shard(..));
                    let (items, next) = self.read(&state, &to, feeds, Some(&pins), *stage).await?;
                    if reads_owners {
                        pins.check_links(&self.metadata.view())?;
                    }
                    let next = next.or((!is_last).then_some(Stage::Release));
                    (items, next.map(|next| Stage::Pinned(pins, Box::new(next))))
                }
                stage => self.read(&state, &to, feeds, None, stage).await?,
            }
        };
        let next = next.and_then(|next| serde_json::to_vec(&next).ok()).map(Bytes::from).unwrap_or_default();
        let items = items.iter().map(Item::encode).collect();
        Ok(BackupPart { cluster, shards: state.shards(), items, next })
    }

    /// Needs no shard: the command line waits for a cluster only in the later parts.
    fn first_part(&self, state: &State, to: &Sealer, only: Option<BrokerId>) -> Result<Found, BackupFailure> {
        if only.is_some() {
            return Ok((vec![Item::Level(state.level())], Some(Stage::Pin(only))));
        }
        let authority = authority_for(&self.sealer, to, self.rng.as_ref(), state).map_err(Unavailable)?;
        if state.level() < Level::PINNED_BACKUPS {
            return Ok((vec![authority], Some(Stage::Metadata(rookery_metadata::Cursor::START))));
        }
        Ok((vec![authority, Item::Level(state.level())], Some(Stage::Pin(None))))
    }

    async fn read(
        &self,
        state: &State,
        to: &Sealer,
        feeds: Option<&Feeds>,
        pins: Option<&Pins>,
        stage: Stage,
    ) -> Result<Found, BackupFailure> {
        let scope = &pins.map(|pins| pins.scope.clone()).unwrap_or_default();
        match stage {
            Stage::Pin(only) => {
                let pins = self.pin_all(state, Scope::begin(state, only)?).await?;
                let metadata = Box::new(Stage::Metadata(rookery_metadata::Cursor::START));
                Ok((Vec::new(), Some(Stage::Pinned(pins, metadata))))
            }
            Stage::Metadata(from) => self.records(state, scope, to, from).map_err(Unavailable),
            Stage::Retained(broker, after) => {
                let part = self.own_retained(broker, after).await.map_err(Unavailable)?;
                Ok(found_retained(state, scope, CellId::CLUSTER, part))
            }
            Stage::RetainedInHome(home, broker, after) => {
                let region = state.home(home).map_or("", |home| &home.region);
                let silent = || Unavailable(format!("no node of the home {region} sends its retained messages"));
                let part = self.queries.ask_any(home, CopyRetained(broker, after)).await.ok_or_else(silent)?;
                Ok(found_retained(state, scope, home, part))
            }
            Stage::Shard(group, from) => self.owners(state, scope, pins, group, from).await,
            Stage::Messages(group, from) => self.messages(state, scope, feeds, pins, group, from).await,
            Stage::Release => Ok((Vec::new(), None)),
            Stage::Pinned(..) => Err(Unavailable("the position `after` has pins twice".to_owned())),
        }
    }

    fn records(
        &self,
        state: &State,
        scope: &Scope,
        to: &Sealer,
        from: rookery_metadata::Cursor,
    ) -> Result<Found, String> {
        let (mut entries, next) = match scope.only.and_then(|only| state.broker(only)) {
            Some(broker) => state.entries_of(broker, from),
            None => state.entries(from),
        };
        entries.retain_mut(|entry| entry.broker_mut().is_none_or(|broker| scope.has(state, *broker)));
        let items = entries.into_iter().map(|entry| sealed_for(&self.sealer, to, self.rng.as_ref(), entry));
        let next = match (next, scope.only) {
            (Some(from), _) => Stage::Metadata(from),
            (None, Some(only)) => retained_in(cell_with_retained(state, only), only, None),
            (None, None) => Stage::Retained(BrokerId(0), None),
        };
        Ok((items.collect::<Result<_, _>>()?, Some(next)))
    }

    async fn own_retained(&self, broker: BrokerId, after: Option<String>) -> Result<RetainedPart, String> {
        if !self.retained.complete() {
            return Err("this node is still copying retained messages from the others: try again later, or through another node".to_owned());
        }
        read_retained(&self.retained, broker, after).await
    }

    async fn owners(
        &self,
        state: &State,
        scope: &Scope,
        pins: Option<&Pins>,
        group: GroupId,
        from: rookery_shard::Cursor,
    ) -> Result<Found, BackupFailure> {
        let Part { entries, next } = match pins.and_then(|pins| pins.of(group)) {
            Some((node, pin)) => self.ask_holder(state, node, CopyPinnedOwners(pin, from, scope.only)).await?,
            None => {
                let asked = self.consensus.propose(group, Command::Copy { from }.encode()).await;
                let answer =
                    asked.map_err(|why| Unavailable(format!("session shard {group} does not respond: {why}")))?;
                Part::decode(&answer.outcome).map_err(|why| Unavailable(why.to_string()))?
            }
        };
        let next = match (next, scope.next_shard(state, group)) {
            (Some(from), _) => Stage::Shard(group, from),
            (None, Some(shard)) => Stage::Shard(shard, rookery_shard::Cursor::START),
            (None, None) => Stage::Messages(scope.first_shard(state), MessagesCursor::default()),
        };
        Ok((items_of_shard(state, scope, group, entries), Some(next)))
    }

    async fn messages(
        &self,
        state: &State,
        scope: &Scope,
        feeds: Option<&Feeds>,
        pins: Option<&Pins>,
        group: GroupId,
        from: MessagesCursor,
    ) -> Result<Found, BackupFailure> {
        let (entries, next) = match (pins.and_then(|pins| pins.of(group)), feeds) {
            (Some((node, pin)), _) => self.ask_holder(state, node, CopyPinnedMessages(pin, from, scope.only)).await?,
            (None, Some(feeds)) => feeds.copy_messages(group, from).await.map_err(Unavailable)?,
            (None, None) => {
                return Err(Unavailable(
                    "this node does not serve yet: try again later, or through another node".to_owned(),
                ));
            }
        };
        let next_shard = scope.next_shard(state, group).map(|shard| Stage::Messages(shard, MessagesCursor::default()));
        let next = next.map(|from| Stage::Messages(group, from)).or(next_shard);
        Ok((items_of_shard(state, scope, group, entries), next))
    }
}

fn retained_in(cell: CellId, broker: BrokerId, after: Option<String>) -> Stage {
    if cell == CellId::CLUSTER { Stage::Retained(broker, after) } else { Stage::RetainedInHome(cell, broker, after) }
}

fn found_retained(state: &State, scope: &Scope, cell: CellId, (mut messages, next): RetainedPart) -> Found {
    messages.retain(|it| scope.has(state, it.broker) && cell_with_retained(state, it.broker) == cell);
    let next = match next.filter(|(broker, _)| scope.only.is_none_or(|only| only == *broker)) {
        Some((broker, after)) => retained_in(cell, broker, after),
        None => after_retained(state, scope, cell),
    };
    (messages.into_iter().map(Item::Retained).collect(), Some(next))
}

/// What follows the retained messages of a cell.
fn after_retained(state: &State, scope: &Scope, cell: CellId) -> Stage {
    let homes = state.homes().filter(|home| home.id > cell && !home.awaits_retained && state.has_brokers(home.id));
    match homes.map(|home| home.id).min() {
        Some(home) if scope.only.is_none() => Stage::RetainedInHome(home, BrokerId(0), None),
        _ => Stage::Shard(scope.first_shard(state), rookery_shard::Cursor::START),
    }
}

/// The cluster's certificate authority for the backup. Its key is decrypted with `from` and encrypted with `to`.
///
/// # Errors
/// `from` cannot decrypt the key.
pub(super) fn authority_for(from: &Sealer, to: &Sealer, rng: &dyn Rng, state: &State) -> Result<Item, String> {
    let cluster = state.cluster().ok_or("the cluster has no CA yet")?;
    let key = from.unseal(CA_KEY_PURPOSE, &cluster.sealed_ca_key);
    let key = key.map_err(|error| format!("cannot decrypt the key of the CA: {error}"))?;
    let sealed_key = to.seal(CA_KEY_PURPOSE, &key, rng).into();
    Ok(Item::Authority { certificate_pem: cluster.ca_pem.clone(), sealed_key })
}

/// A metadata record for the backup. The private keys of a broker are decrypted with `from` and encrypted with `to`.
///
/// # Errors
/// `from` cannot decrypt a key.
pub(super) fn sealed_for(from: &Sealer, to: &Sealer, rng: &dyn Rng, entry: Entry) -> Result<Item, String> {
    Resealer { from, to, rng, new_id: None }.entry(entry).map(Item::Metadata)
}

/// Whether this shard owns the entry. After a move, the broker's old shards have an outdated copy for a while.
pub(super) fn is_owned_by(state: &State, shard: GroupId, entry: &BackupEntry) -> bool {
    let key = entry.key();
    state.group_of_client(key.broker, &key.client) == shard
}

fn items_of_shard(state: &State, scope: &Scope, shard: GroupId, entries: Vec<BackupEntry>) -> Vec<Item> {
    let is_wanted = |entry: &BackupEntry| scope.has(state, entry.key().broker) && is_owned_by(state, shard, entry);
    entries.into_iter().filter(is_wanted).map(Item::Session).collect()
}

/// Retained messages of `broker` after the topic `after`, or of the next broker that has any. Also returns where the
/// next ones begin, if there are more.
pub(super) fn retained(store: &Store, broker: BrokerId, after: Option<String>) -> std::io::Result<RetainedPart> {
    let Some(found) = store.brokers().into_iter().filter(|id| *id >= broker).min() else {
        return Ok((Vec::new(), None));
    };
    let after = after.filter(|_| found == broker);
    let (records, last) = store.records(found, ALL, after.as_deref(), PAGE)?;
    let items = records.into_iter().filter_map(|(topic, record)| {
        let (topic, time, node) = (topic.into(), record.stamp.time.0, record.stamp.node);
        let message = record.message?;
        // A restored cluster takes its time from a wall clock.
        let expires = record.expires.map(|at| store.lag().date_of(at));
        Some(Retained { broker: found, topic, time, node, expires, message })
    });
    let next = match last {
        Some(topic) => Some((found, Some(topic))),
        None => found.0.checked_add(1).map(|next| (BrokerId(next), None)),
    };
    Ok((items.collect(), next))
}

/// As [`retained`], on a node that runs.
///
/// # Errors
/// The disk fails, or the part may lack a damaged message that another node has.
pub async fn read_retained(store: &Store, broker: BrokerId, after: Option<String>) -> Result<RetainedPart, String> {
    let reader = store.clone();
    let part = blocking_io(move || retained(&reader, broker, after)).await;
    if store.awaits_repair() {
        return Err("this node is repairing damaged retained messages: try again in a minute, or through another node"
            .to_owned());
    }
    part.map_err(|error| format!("this node cannot read its retained messages ({error}): try another node"))
}
