//! This node's answers to calls for a backup, one part at a time. The caller says where the next part begins. So any
//! other node can continue the backup. Only the [`pins`] stay in the cluster between two calls.

mod pins;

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
use rookery_edge::auth::{
    CA_KEY_PURPOSE, LinkSecrets, Sealer, reseal, reseal_access_key, reseal_bucket, reseal_client_authority,
    seal_headers, unseal_headers,
};
use rookery_metadata::{Entry, IngestEntry, Metadata, State};
use rookery_query::Queries;
use rookery_query::requests::{CopyPinnedMessages, CopyPinnedOwners, CopyRetained, RetainedPart};
use rookery_shard::{Command, Part};
use rookery_storage::retained::Pages;
use rookery_storage::retained::store::Store;
use serde::{Deserialize, Serialize};

use self::pins::Pins;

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
    /// Pins the messages of all shards, before the metadata. This and the later variants are since level 14.
    Pin,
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
            self.first_part(&state, &to)?
        } else {
            let foreign = |_| Unavailable("the position `after` is not from an earlier part of a backup".to_owned());
            match serde_json::from_slice(&asked.after).map_err(foreign)? {
                Stage::Pinned(mut pins, stage) => {
                    self.update_pins(&state, &mut pins, &stage).await?;
                    let reads_owners = matches!(*stage, Stage::Metadata(_) | Stage::Shard(..));
                    let (items, next) = self.read(&state, &to, feeds, Some(&pins), *stage).await?;
                    if reads_owners {
                        pins.check_links(&self.metadata.view())?;
                    }
                    let next = next.or_else(|| (!pins.is_empty()).then_some(Stage::Release));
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
    fn first_part(&self, state: &State, to: &Sealer) -> Result<Found, BackupFailure> {
        let authority = authority_for(&self.sealer, to, self.rng.as_ref(), state).map_err(Unavailable)?;
        if state.level() < Level::PINNED_BACKUPS {
            return Ok((vec![authority], Some(Stage::Metadata(rookery_metadata::Cursor::START))));
        }
        Ok((vec![authority, Item::Level(state.level())], Some(Stage::Pin)))
    }

    async fn read(
        &self,
        state: &State,
        to: &Sealer,
        feeds: Option<&Feeds>,
        pins: Option<&Pins>,
        stage: Stage,
    ) -> Result<Found, BackupFailure> {
        match stage {
            Stage::Pin => {
                let metadata = Box::new(Stage::Metadata(rookery_metadata::Cursor::START));
                Ok((Vec::new(), Some(Stage::Pinned(self.pin_all(state).await?, metadata))))
            }
            Stage::Metadata(from) => {
                let (entries, next) = state.entries(from);
                let entries = entries.into_iter().map(|entry| sealed_for(&self.sealer, to, self.rng.as_ref(), entry));
                let items = entries.collect::<Result<_, _>>().map_err(Unavailable)?;
                Ok((items, Some(next.map_or(Stage::Retained(BrokerId(0), None), Stage::Metadata))))
            }
            Stage::Retained(broker, after) => self.own_retained(state, broker, after).await.map_err(Unavailable),
            Stage::RetainedInHome(home, broker, after) => {
                self.retained_in_home(state, home, broker, after).await.map_err(Unavailable)
            }
            Stage::Shard(group, from) => self.owners(state, pins, group, from).await,
            Stage::Messages(group, from) => self.messages(state, feeds, pins, group, from).await,
            Stage::Release => Ok((Vec::new(), None)),
            Stage::Pinned(..) => Err(Unavailable("the position `after` has pins twice".to_owned())),
        }
    }

    async fn own_retained(&self, state: &State, broker: BrokerId, after: Option<String>) -> Result<Found, String> {
        if !self.retained.complete() {
            return Err("this node is still copying retained messages from the others: try again later, or through another node".to_owned());
        }
        let (items, next) = read_retained(&self.retained, broker, after).await?;
        let next = next.map(|(broker, after)| Stage::Retained(broker, after));
        Ok((items.into_iter().map(Item::Retained).collect(), next.or(Some(after_retained(state, CellId::CLUSTER)))))
    }

    async fn owners(
        &self,
        state: &State,
        pins: Option<&Pins>,
        group: GroupId,
        from: rookery_shard::Cursor,
    ) -> Result<Found, BackupFailure> {
        let Part { entries, next } = match pins.and_then(|pins| pins.of(group)) {
            Some((node, pin)) => self.ask_holder(state, node, CopyPinnedOwners(pin, from)).await?,
            None => {
                let asked = self.consensus.propose(group, Command::Copy { from }.encode()).await;
                let answer =
                    asked.map_err(|why| Unavailable(format!("session shard {group} does not respond: {why}")))?;
                Part::decode(&answer.outcome).map_err(|why| Unavailable(why.to_string()))?
            }
        };
        let next = match (next, next_shard(state, group)) {
            (Some(from), _) => Stage::Shard(group, from),
            (None, Some(shard)) => Stage::Shard(shard, rookery_shard::Cursor::START),
            (None, None) => Stage::Messages(GroupId(1), MessagesCursor::default()),
        };
        Ok((entries.into_iter().map(Item::Session).collect(), Some(next)))
    }

    async fn messages(
        &self,
        state: &State,
        feeds: Option<&Feeds>,
        pins: Option<&Pins>,
        group: GroupId,
        from: MessagesCursor,
    ) -> Result<Found, BackupFailure> {
        let (entries, next) = match (pins.and_then(|pins| pins.of(group)), feeds) {
            (Some((node, pin)), _) => self.ask_holder(state, node, CopyPinnedMessages(pin, from)).await?,
            (None, Some(feeds)) => feeds.copy_messages(group, from).await.map_err(Unavailable)?,
            (None, None) => {
                return Err(Unavailable(
                    "this node does not serve yet: try again later, or through another node".to_owned(),
                ));
            }
        };
        let next_shard = next_shard(state, group).map(|shard| Stage::Messages(shard, MessagesCursor::default()));
        let next = next.map(|from| Stage::Messages(group, from)).or(next_shard);
        Ok((entries.into_iter().map(Item::Session).collect(), next))
    }

    async fn retained_in_home(
        &self,
        state: &State,
        home: CellId,
        broker: BrokerId,
        after: Option<String>,
    ) -> Result<Found, String> {
        let region = state.home(home).map_or("", |home| &home.region);
        let answer = self.queries.ask_any(home, CopyRetained(broker, after)).await;
        let (items, next) =
            answer.ok_or_else(|| format!("no node of the home {region} sends its retained messages"))?;
        let next = next.map(|(broker, after)| Stage::RetainedInHome(home, broker, after));
        Ok((items.into_iter().map(Item::Retained).collect(), next.or(Some(after_retained(state, home)))))
    }
}

/// A home without brokers is left out, so that a backup does not need its nodes.
fn shards(state: &State) -> impl Iterator<Item = GroupId> {
    let cells = state.cells().filter(|cell| *cell == CellId::CLUSTER || state.has_brokers(*cell));
    cells.flat_map(|cell| state.shards_of(cell))
}

fn next_shard(state: &State, after: GroupId) -> Option<GroupId> {
    shards(state).find(|shard| *shard > after)
}

/// What follows the retained messages of a cell.
fn after_retained(state: &State, cell: CellId) -> Stage {
    let homes = state.homes().filter(|home| home.id > cell && !home.awaits_retained && state.has_brokers(home.id));
    match homes.map(|home| home.id).min() {
        Some(home) => Stage::RetainedInHome(home, BrokerId(0), None),
        None => Stage::Shard(GroupId(1), rookery_shard::Cursor::START),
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
pub(super) fn sealed_for(from: &Sealer, to: &Sealer, rng: &dyn Rng, mut entry: Entry) -> Result<Item, String> {
    if let Entry::Broker(broker) = &mut entry {
        let sealed = reseal(broker, from, to, rng);
        sealed.map_err(|error| format!("cannot decrypt the signing keys of broker {}: {error}", broker.name))?;
    }
    if let Entry::Trust(trust) = &mut entry
        && let Some(authority) = trust.clients.as_mut().and_then(|clients| clients.authority.as_mut())
    {
        let sealed = reseal_client_authority(trust.broker, &authority.sealed_key, from, to, rng);
        authority.sealed_key =
            sealed.map_err(|error| format!("cannot decrypt the CA of broker {}: {error}", trust.broker))?;
    }
    if let Entry::Ingest(IngestEntry::Record(ingest)) = &mut entry {
        let sealed = reseal_bucket(ingest, from, to, rng);
        let sealed = sealed.map_err(|error| format!("cannot decrypt the secret of ingest {}: {error}", ingest.name))?;
        sealed.into_iter().for_each(|sealed| ingest.replace_secret(sealed));
    }
    if let Entry::Link(rookery_metadata::Link { id, name, remote: rookery_metadata::Remote::Server(server), .. }) =
        &mut entry
    {
        let secrets = LinkSecrets::unseal(*id, &server.secrets, from);
        let secrets = secrets.map_err(|error| format!("cannot decrypt the secrets of bridge {name}: {error}"))?;
        server.secrets = secrets.seal(*id, to, rng);
    }
    if let Entry::Sso(rookery_metadata::SsoChange::SetProvider(Some(provider))) = &mut entry
        && let Some(sealed) = &mut provider.sealed_secret
    {
        let resealed = rookery_edge::sso::reseal_secret(sealed, from, to, rng);
        *sealed = resealed.map_err(|error| format!("cannot decrypt the client secret for single sign-on: {error}"))?;
    }
    if let Entry::Hub(hub) = &mut entry {
        for key in &mut hub.keys {
            let sealed = reseal_access_key(hub.broker, key, from, to, rng);
            *key = sealed.map_err(|error| format!("cannot decrypt the access keys of hub {}: {error}", hub.name))?;
        }
    }
    if let Some((broker, stored)) = entry.headers_mut() {
        let headers = unseal_headers(broker, Some(stored), from);
        *stored = seal_headers(
            broker,
            headers.map_err(|error| format!("cannot decrypt the headers of broker {broker}: {error}"))?,
            to,
            rng,
        );
    }
    Ok(Item::Metadata(entry))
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
