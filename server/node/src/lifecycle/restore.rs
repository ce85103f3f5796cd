//! `rookery cluster restore`: makes a new cluster from a backup. This node is its first member; other nodes join it as
//! usual.
//!
//! The backup is read twice: the first time to check all of it, the second time to write it to the data folder.
//! Retained messages and queued messages are stored in the same way as by a node that stops. Entries of the metadata
//! and of session shards go to a file. When the node first serves, it proposes them.

mod renumber;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rookery_base::clock::{SharedClock, UnixMillis};
use rookery_base::consensus::{Consensus as _, ProposeError};
use rookery_base::disk::{SharedDisk, SystemDisk};
use rookery_base::ids::{
    BrokerId, ClientId, ClusterId, GroupId, Incarnation, IncarnationNumber, NodeId, RequestId, WorkerId,
};
use rookery_base::rng::SharedRng;
use rookery_cluster::backup::{About, BackupError, Item, PART_BYTES, Packer, Reader, Retained, Writer};
use rookery_cluster::join::NodeFiles;
use rookery_cluster::migrate::{SavedBy, Saving};
use rookery_config::{Config, Location};
use rookery_edge::auth::{CA_KEY_PURPOSE, Sealer};
use rookery_metadata::{BackupPoint, CommandBody, Entry, Metadata, Outcome};
use rookery_net::pki::ClusterCa;
use rookery_raft::Groups;
use rookery_shard::worker_api::{Home, SavedSession};
use rookery_shard::{BackupEntry, Command};
use rookery_storage::retained::store::{Store, StoreConfig, Write};
use rookery_storage::retained::{Record, Source, Stamp, Time};

use self::renumber::Renumbering;
use super::backup::{read_retained, sealed_for};
use super::bootstrap::Founded;
use super::founding::Founding;
use super::{NodeError, bootstrap, recover};
use crate::backups::{self, Storage};

/// The file with the entries for the metadata and the shards, until the node first serves.
const WAITING: &str = "restored";
/// What a node keeps in its data folder besides `node.json`. If one of these is there, the folder is not empty.
const KEPT: [&str; 8] =
    ["metadata", "shards", "shards.mark", "retained", "homes", "snapshots", "saved-sessions", WAITING];
/// The request ID of the first proposal of a restore. Those of the founding are lower.
const FIRST_REQUEST: u128 = 1000;
/// Pause between two checks whether the disk refuses writes.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Pause before a shard without a leader is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(100);
const TRIES: u32 = 300;
/// The incarnation under which the queued messages are saved: the one before the first incarnation of the new node.
const ON_DISK: Incarnation = Incarnation { node: NodeId(1), number: IncarnationNumber(0) };

/// What is in a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    /// The cluster that the backup was made of.
    pub cluster: ClusterId,
    /// When the backup was made.
    pub at: UnixMillis,
    /// How many session shards the cluster had.
    pub shards: u32,
    /// How many namespaces.
    pub namespaces: u64,
    /// How many brokers.
    pub brokers: u64,
    /// The regions without whose nodes some brokers are not served.
    pub homes: BTreeSet<String>,
    /// How many retained messages.
    pub retained: u64,
    /// How many sessions.
    pub sessions: u64,
    /// Whether it has the cluster's certificate authority. Backups of release 0.1.0 have none.
    pub has_authority: bool,
    /// The highest ID of a session, a queue or a will.
    highest_id: u64,
}

/// How a restored cluster differs from the old one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Choices {
    /// Whether it gets a new certificate authority. With the old one, clients still trust the cluster. The old nodes
    /// cannot join either way: their certificates name the old cluster's ID.
    pub new_authority: bool,
    /// Whether all nodes serve the brokers that had a home.
    pub without_homes: bool,
}

/// Refuses a folder that has data but no node. An interrupted restore leaves such a folder.
///
/// # Errors
/// The folder is not empty.
pub(super) fn must_be_empty(data: &Path) -> Result<(), NodeError> {
    match KEPT.into_iter().find(|name| is_used(&data.join(name))) {
        Some(name) => Err(NodeError::NotEmpty { data: data.to_owned(), name }),
        None => Ok(()),
    }
}

/// Whether `path` is a file, or a folder that is not empty. Another disk may be mounted at an empty folder.
fn is_used(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| entry.file_name() != "lost+found"),
        Err(_) => path.exists(),
    }
}

/// Checks a whole backup.
///
/// # Errors
/// The backup cannot be used.
fn check(storage: &Storage, backup: &Location) -> Result<Contents, BackupError> {
    let mut reader = storage.open(backup)?;
    let About { cluster, at, shards, .. } = *reader.about();
    let mut contents = Contents {
        cluster,
        at,
        shards,
        namespaces: 0,
        brokers: 0,
        homes: BTreeSet::new(),
        retained: 0,
        sessions: 0,
        has_authority: false,
        highest_id: 0,
    };
    while let Some(item) = reader.next_item()? {
        match item {
            Item::Metadata(Entry::Namespace(_)) => contents.namespaces += 1,
            Item::Metadata(Entry::Broker(broker)) => {
                contents.brokers += 1;
                contents.homes.extend(broker.settings.home.filter(|it| !it.survives_region).map(|it| it.region));
            }
            Item::Retained(_) => contents.retained += 1,
            Item::Session(mut entry) => {
                contents.sessions += u64::from(matches!(entry, BackupEntry::Session { .. }));
                entry.visit_ids(|_, id| contents.highest_id = contents.highest_id.max(*id));
            }
            Item::Authority { .. } => contents.has_authority = true,
            Item::Metadata(_) | Item::Queue(_) | Item::Level(_) => {}
        }
    }
    Ok(contents)
}

fn open(backup: &Path) -> Result<Reader<BufReader<File>>, BackupError> {
    Reader::open(BufReader::new(File::open(backup)?))
}

/// The certificate authority in a backup, for a cluster with a new ID.
fn authority(storage: &Storage, backup: &Location, rng: &SharedRng) -> Result<Option<ClusterCa>, BackupError> {
    let mut reader = storage.open(backup)?;
    let Some(Item::Authority { certificate_pem, sealed_key }) = reader.next_item()? else { return Ok(None) };
    let key = Sealer::new(reader.about().seal, &[]).unseal(CA_KEY_PURPOSE, &sealed_key).map_err(io::Error::other)?;
    let ca = ClusterCa::from_pem(ClusterId(rng.u128()), &certificate_pem, &String::from_utf8_lossy(&key));
    Ok(Some(ca.map_err(io::Error::other)?))
}

/// A backup that stays readable after the process has switched to another user.
pub struct OpenBackup {
    storage: Storage,
    file: Location,
    /// Whether it may lack changes from before its time.
    may_be_stale: bool,
}

impl OpenBackup {
    /// Opens `given`, a file or directory on this machine or in S3.
    ///
    /// # Errors
    /// There is no such backup, or it or its key cannot be read.
    pub fn find(config: &Config, given: &Path) -> Result<Self, NodeError> {
        let mut storage = Storage::of_node(config);
        let found = Location::parse(given).map_err(io::Error::other).and_then(|it| backups::find(&storage, &it));
        let file = found.map_err(|error| NodeError::Backup { file: given.to_owned(), error: error.into() })?;
        storage
            .hold(&file)
            .map_err(|error| NodeError::Backup { file: file.to_string().into(), error: error.into() })?;
        Ok(Self { storage, file, may_be_stale: false })
    }

    /// Marks a backup that was made from the files of a stopped node.
    pub(super) fn of_stopped_node(self) -> Self {
        Self { may_be_stale: true, ..self }
    }
}

/// Makes a cluster from `backup`. Writes the data folder.
///
/// # Errors
/// Nothing was written: the backup cannot be used, or the data folder is not empty.
/// Or the disk failed: the folder must be emptied before another try.
pub fn restore(
    config: &Config,
    clock: &SharedClock,
    rng: &SharedRng,
    opened: &OpenBackup,
    choices: Choices,
) -> Result<(Founded, Contents), NodeError> {
    let data = &config.node.data_dir;
    if data.join(bootstrap::FOUNDING).exists() {
        return Err(NodeError::NotEmpty { data: data.clone(), name: bootstrap::FOUNDING });
    }
    let OpenBackup { storage, file: backup, .. } = opened;
    let named = |error| NodeError::Backup { file: backup.to_string().into(), error };
    let contents = check(storage, backup).map_err(named)?;
    let ca = if choices.new_authority { None } else { authority(storage, backup, rng).map_err(named)? };
    let founded = bootstrap::restored(config, clock, rng.as_ref(), contents.shards, ca, |files| {
        let config = StoreConfig::new(clock.clone(), rng.clone());
        let store = Store::open(&data.join("retained"), Arc::new(SystemDisk), config)?;
        let filled = fill(data, files, &store, rng, opened, Renumbering::after(contents.highest_id), choices);
        store.close();
        filled
    })?;
    Ok((founded, contents))
}

fn fill(
    data: &Path,
    files: &NodeFiles,
    store: &Store,
    rng: &SharedRng,
    OpenBackup { storage, file: backup, may_be_stale }: &OpenBackup,
    mut ids: Renumbering,
    choices: Choices,
) -> Result<(), NodeError> {
    let unread = |error| NodeError::Backup { file: backup.to_string().into(), error };
    let unwritten = |error| NodeError::Backup { file: data.join(WAITING), error };
    let mut reader = storage.open(backup).map_err(unread)?;
    let (from, to) = (Sealer::new(reader.about().seal, &[]), Sealer::new(files.secrets.key_encryption_key, &[]));
    // The backup's key is left out: the entries are encrypted with the key of the data folder from now on.
    let about = About { seal: [0; 32], ..reader.about().clone() };
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(data.join(WAITING));
    let file = file.map_err(|error| unwritten(error.into()))?;
    let mut waiting = Writer::begin(BufWriter::new(file), &about).map_err(unwritten)?;
    let mut messages = Messages { store, writes: Vec::new(), bytes: 0 };
    let mut queues = Queues::begin(data, about.at).map_err(NodeError::Files)?;
    while let Some(item) = reader.next_item().map_err(unread)? {
        match item {
            Item::Metadata(mut entry) => {
                if let Entry::Broker(broker) = &mut entry {
                    ids.add_broker(broker);
                    if !*may_be_stale {
                        broker.origin = Some(BackupPoint { cluster: about.cluster, broker: broker.id, at: about.at });
                    }
                    broker.settings.home.take_if(|_| choices.without_homes);
                }
                let item = sealed_for(&from, &to, rng.as_ref(), entry);
                let item = item.map_err(|why| unread(io::Error::other(why).into()))?;
                waiting.put(&item.encode()).map_err(unwritten)?;
            }
            Item::Session(entry) => {
                if let Some(entry) = ids.apply(entry) {
                    waiting.put(&Item::Session(entry).encode()).map_err(unwritten)?;
                }
            }
            Item::Retained(message) => messages.take(message).map_err(NodeError::Files)?,
            Item::Queue(session) => queues.take(session),
            Item::Authority { .. } | Item::Level(_) => {}
        }
    }
    let mut waiting = waiting.finish().map_err(unwritten)?;
    waiting.flush().and_then(|()| waiting.get_ref().sync_all()).map_err(|error| unwritten(error.into()))?;
    queues.saving.finish().and_then(|_| messages.flush()).map_err(NodeError::Files)
}

/// Saves queued messages of sessions.
struct Queues {
    saving: Saving,
    /// The clients that are saved. A client that moved while the backup was made may occur twice.
    taken: BTreeSet<(BrokerId, ClientId)>,
}

impl Queues {
    fn begin(data: &Path, at: UnixMillis) -> io::Result<Self> {
        let disk: SharedDisk = Arc::new(SystemDisk);
        Ok(Self { saving: Saving::begin(disk, data, SavedBy { incarnation: ON_DISK, at })?, taken: BTreeSet::new() })
    }

    fn take(&mut self, session: SavedSession) {
        if self.taken.insert((session.broker, session.client.clone())) {
            self.saving.put(&[session]);
        }
    }
}

/// Saves retained messages.
struct Messages<'a> {
    store: &'a Store,
    writes: Vec<Write>,
    bytes: usize,
}

fn write_of(Retained { broker, topic, time, node, expires, message }: Retained) -> Write {
    Write { broker, topic, record: Record { stamp: Stamp { time: Time(time), node }, expires, message: Some(message) } }
}

impl Messages<'_> {
    fn take(&mut self, message: Retained) -> io::Result<()> {
        self.bytes += message.topic.len() + message.message.len();
        self.writes.push(write_of(message));
        if self.bytes >= PART_BYTES { self.flush() } else { Ok(()) }
    }

    /// Waits until all are on disk, so that a large backup does not pile up in memory.
    fn flush(&mut self) -> io::Result<()> {
        let (done, durable) = mpsc::sync_channel(1);
        self.store.take(&std::mem::take(&mut self.writes), Source::Copied, None, || {});
        self.store.when_written(move || _ = done.send(()));
        self.bytes = 0;
        loop {
            match durable.recv_timeout(LOOK_EVERY) {
                Ok(()) => return Ok(()),
                Err(RecvTimeoutError::Timeout) if self.store.stats().disk_errors == 0 => {}
                Err(_) => {
                    return Err(io::Error::other("the retained messages could not be written to disk: is it full?"));
                }
            }
        }
    }
}

/// Proposes the entries of the file when the node first serves. Can be repeated after an interruption.
pub(super) async fn complete(
    data: &Path,
    founding: &Founding,
    groups: &Groups,
    metadata: &Metadata,
) -> Result<(), NodeError> {
    let named = |error| NodeError::Backup { file: data.join(WAITING), error };
    let mut reader = open(&data.join(WAITING)).map_err(named)?;
    let mut entries = Packer::default();
    let mut sessions: BTreeMap<GroupId, Packer<BackupEntry>> = BTreeMap::new();
    let mut request = founding.request.0.wrapping_add(FIRST_REQUEST);
    while let Some(item) = reader.next_item().map_err(named)? {
        match item {
            Item::Metadata(entry) => {
                if let Some(entries) = entries.add(entry) {
                    request = request.wrapping_add(1);
                    restore_metadata(metadata, RequestId(request), entries).await?;
                }
            }
            Item::Session(mut kept) => {
                // All metadata comes before the first session, whose shard depends on the home of its broker.
                if sessions.is_empty() {
                    finish_metadata(metadata, groups, RequestId(request.wrapping_add(1)), entries.rest()).await?;
                }
                if let BackupEntry::Shared { key, member: (client, session), .. } = &mut kept {
                    session.shard = metadata.view().group_of_client(key.broker, client);
                }
                let key = kept.key();
                let group = metadata.view().group_of_client(key.broker, &key.client);
                if let Some(some) = sessions.entry(group).or_default().add(kept) {
                    restore_sessions(groups, group, some).await?;
                }
            }
            Item::Retained(_) | Item::Queue(_) | Item::Authority { .. } | Item::Level(_) => {}
        }
    }
    finish_metadata(metadata, groups, RequestId(request.wrapping_add(1)), entries.rest()).await?;
    for (group, mut packer) in sessions {
        if let Some(some) = packer.rest() {
            restore_sessions(groups, group, some).await?;
        }
    }
    Ok(())
}

/// Restores the last entries, and brings the shards of homes to the cluster's level.
async fn finish_metadata(
    metadata: &Metadata,
    groups: &Groups,
    request: RequestId,
    rest: Option<Vec<Entry>>,
) -> Result<(), NodeError> {
    if let Some(entries) = rest {
        restore_metadata(metadata, request, entries).await?;
    }
    let view = metadata.read().await.map_err(|error| NodeError::Founding(error.to_string()))?;
    for shard in Vec::from_iter(view.homes().flat_map(|home| view.shards_of(home.id))) {
        propose_to_shard(groups, shard, &Command::Level { to: view.level() }).await?;
    }
    Ok(())
}

/// Copies the retained messages of `brokers` to the store of their home. Returns whether they are on its disk.
pub async fn copy_retained(from: &Store, to: &Store, brokers: Vec<BrokerId>) -> bool {
    for broker in brokers {
        let mut next = Some((broker, None));
        while let Some((_, after)) = next.filter(|(of, _)| *of == broker) {
            let Ok((found, rest)) = read_retained(from, broker, after).await else { return false };
            to.copy(&Vec::from_iter(found.into_iter().filter(|it| it.broker == broker).map(write_of)));
            if to.flush().await.is_err() {
                return false;
            }
            next = rest;
        }
    }
    true
}

async fn restore_metadata(metadata: &Metadata, request: RequestId, entries: Vec<Entry>) -> Result<(), NodeError> {
    match bootstrap::propose(metadata, request, CommandBody::Restore { entries }).await? {
        Outcome::Refused(refused) => Err(NodeError::Founding(refused.to_string())),
        Outcome::Done | Outcome::Created(_) => Ok(()),
    }
}

async fn restore_sessions(groups: &Groups, group: GroupId, entries: Vec<BackupEntry>) -> Result<(), NodeError> {
    let home = Home { incarnation: ON_DISK, worker: WorkerId(0) };
    propose_to_shard(groups, group, &Command::Restore { home, entries }).await
}

pub(super) async fn propose_to_shard(groups: &Groups, group: GroupId, command: &Command) -> Result<(), NodeError> {
    let command = command.encode();
    let mut tries = 1;
    loop {
        match groups.propose(group, command.clone()).await {
            Ok(_) => return Ok(()),
            Err(ProposeError::Unavailable | ProposeError::Unknown) if tries < TRIES => tries += 1,
            Err(error) => return Err(NodeError::Founding(format!("session shard {group}: {error}"))),
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// Deletes the file once the cluster has its entries.
pub(super) fn forget(data: &Path) -> io::Result<()> {
    for name in [WAITING, recover::BACKUP] {
        match fs::remove_file(data.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_may_be_mounted_in_an_empty_data_folder() {
        let data = std::env::temp_dir().join(format!("rookery-empty-{}", std::process::id()));
        fs::create_dir_all(data.join("retained/lost+found")).unwrap();
        assert!(must_be_empty(&data).is_ok());
        fs::write(data.join("retained/000001.log"), "").unwrap();
        let refused = must_be_empty(&data).unwrap_err().to_string();
        assert!(refused.contains("retained is there"), "{refused}");
        fs::remove_dir_all(&data).unwrap();
    }
}
