//! `rookery cluster recover`: makes a new cluster from the data of one node when the majority is lost for good. It
//! writes a backup of the node's data folder, moves the old data aside, and restores the backup into the same folder.

use std::borrow::Cow;
use std::fs::{self, OpenOptions};
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rookery_base::clock::{SharedClock, UnixMillis};
use rookery_base::disk::{SharedDisk, SystemDisk};
use rookery_base::ids::{BrokerId, CellId, ClusterId, GroupId, LogIndex};
use rookery_base::rng::SharedRng;
use rookery_cluster::backup::{About, BackupError, Item, Writer};
use rookery_cluster::feeds::{MessagesCursor, copy_messages, with_dates};
use rookery_cluster::join::NodeFiles;
use rookery_cluster::migrate::Saved;
use rookery_config::Config;
use rookery_edge::auth::Sealer;
use rookery_metadata::{MovePhase, State};
use rookery_raft::replay;
use rookery_shard::{BackupEntry, Effect, Machine, Observer, Part, ShardState, ShardView};
use rookery_storage::messages::{Budget, MessageStore};
use rookery_telemetry::tell;

use super::backup::{authority_for, cell_with_retained, is_owned_by, retained, sealed_for};
use super::bootstrap::Founded;
use super::restore::{Choices, Contents, OpenBackup, restore};
use super::{NodeError, sealing_key};
use crate::replicas::stores::Stores;

/// The backup of the old data while the recovery runs.
pub(super) const BACKUP: &str = "recovery.backup";
/// The folder for the old data; the time follows in its name.
const ASIDE: &str = "before-recovery-";
/// All files and folders of a node. They are moved in this order. The first one makes the folder a node's, so a
/// half-moved folder cannot be started.
pub(super) const DATA: [&str; 15] = [
    "node.json",
    "founding.json",
    "restored",
    "lives.json",
    "api.url",
    "metadata",
    "shards",
    "shards.mark",
    "snapshots",
    "queues",
    "retained",
    "homes",
    "saved-sessions",
    "pki",
    "secrets",
];

/// Whether a node uses the file or folder of this name in its data folder.
pub(super) fn is_data(name: &str) -> bool {
    DATA.contains(&name) || name == "ingest"
}

/// What can be recovered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// The old cluster.
    pub cluster: ClusterId,
    /// This node.
    pub name: String,
    /// The other nodes of the old cluster.
    pub others: Vec<String>,
    /// How many session shards the old cluster had.
    pub shards: u32,
    /// How many of them have no replica on this node.
    pub missing: u32,
}

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// What the new cluster contains.
    pub contents: Contents,
    /// The folder with the old data.
    pub aside: PathBuf,
}

/// Makes a new cluster from the data folder of this node, which must not run. First asks `confirm`; if that refuses,
/// nothing changes and the result is `None`.
///
/// # Errors
/// Nothing was changed: the folder has no node, or the node runs, or its files are damaged.
/// Or the disk failed: the next call continues. The old data is in the folder, or in its subfolder `before-recovery-…`.
pub fn recover(
    config: &Config,
    clock: &SharedClock,
    rng: &SharedRng,
    choices: Choices,
    confirm: impl FnOnce(&Survey) -> bool,
) -> Result<Option<(Founded, Recovered)>, NodeError> {
    let data = &config.node.data_dir;
    let Some(files) = NodeFiles::load(data).map_err(NodeError::Files)? else {
        return match no_member(data) {
            NodeError::Recovering(_) => begin_anew(config, clock, rng, choices).map(Some),
            error => Err(error),
        };
    };
    let sealer = sealing_key::sealer(config, &files)?;
    let stores = Stores::open(data, config.limits.retained, clock.clone(), rng.clone())?;
    let old = Old { data, files: &files, stores: &stores, sealer };
    let written = old.write(clock.wall(), rng, confirm);
    stores.close();
    if !written? {
        return Ok(None);
    }
    begin_anew(config, clock, rng, choices).map(Some)
}

/// The second half. It can be repeated after an interruption.
fn begin_anew(
    config: &Config,
    clock: &SharedClock,
    rng: &SharedRng,
    choices: Choices,
) -> Result<(Founded, Recovered), NodeError> {
    let data = &config.node.data_dir;
    let aside = set_aside(data, clock.wall()).map_err(NodeError::Files)?;
    let backup = data.join(BACKUP);
    let (founded, contents) =
        restore(config, clock, rng, &OpenBackup::find(config, &backup)?.of_stopped_node(), choices)?;
    fs::remove_file(&backup).map_err(NodeError::Files)?;
    Ok((founded, Recovered { contents, aside }))
}

/// Why no node can start from this folder.
pub(crate) fn no_member(data: &Path) -> NodeError {
    must_be_over(data).err().unwrap_or_else(|| NodeError::NoMember(data.to_owned()))
}

/// Refuses a data folder in which a recovery was interrupted. If `node.json` is still there, a backup beside it is
/// incomplete or no longer needed.
///
/// # Errors
/// The recovery was interrupted; the next [`recover`] continues it.
pub(super) fn must_be_over(data: &Path) -> Result<(), NodeError> {
    match data.join(BACKUP).exists() && !data.join(DATA[0]).exists() {
        true => Err(NodeError::Recovering(data.to_owned())),
        false => Ok(()),
    }
}

/// The data folder of the old cluster's node.
struct Old<'a> {
    data: &'a Path,
    files: &'a NodeFiles,
    stores: &'a Stores,
    /// Decrypts the private keys in the metadata.
    sealer: Sealer,
}

/// Gives the store of a shard that is only read the messages of its log.
struct Replayed(Arc<MessageStore>);

impl Observer for Replayed {
    fn applied(&mut self, _: LogIndex, _: ShardView, _: Vec<Effect>) {}

    fn queued(&mut self, queued: &rookery_shard::Queued, _: &ShardState) {
        self.0.add_all(queued.by_body());
    }

    fn finished(&mut self, _: u64) {}
}

impl Old<'_> {
    /// Writes a backup of the old data if `confirm` agrees.
    fn write(
        &self,
        now: UnixMillis,
        rng: &SharedRng,
        confirm: impl FnOnce(&Survey) -> bool,
    ) -> Result<bool, NodeError> {
        let (mut machine, views) = rookery_metadata::machine();
        replay(&self.stores.snapshots, GroupId::METADATA, &*self.stores.metadata, &mut machine)
            .map_err(NodeError::Files)?;
        let state = views.borrow().without_unfinished_moves();
        if state.cluster().is_none() {
            return Err(NodeError::NoMetadata(self.data.to_owned()));
        }
        let here: Vec<GroupId> =
            state.shard_groups().filter(|group| state.replicas(*group).contains(&self.files.node)).collect();
        let others = state.nodes().filter(|node| node.id != self.files.node);
        let survey = Survey {
            cluster: self.files.cluster,
            name: self.files.name.clone(),
            others: others.map(|node| node.name.clone()).collect(),
            shards: state.shard_groups().count() as u32,
            missing: (state.shard_groups().count() - here.len()) as u32,
        };
        if !confirm(&survey) {
            return Ok(false);
        }
        let file = self.data.join(BACKUP);
        self.write_to(&file, now, rng, &state, &here).map(|()| true).map_err(|error| {
            // The incomplete file is useless.
            let _ = fs::remove_file(&file);
            NodeError::Backup { file, error }
        })
    }

    fn write_to(
        &self,
        file: &Path,
        now: UnixMillis,
        rng: &SharedRng,
        state: &State,
        here: &[GroupId],
    ) -> Result<(), BackupError> {
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(file)?;
        let mut seal = [0; 32];
        rng.fill(&mut seal);
        let to = Sealer::new(seal, &[]);
        let (cluster, shards, program) = (self.files.cluster, state.shards(), env!("CARGO_PKG_VERSION").to_owned());
        let mut writer = Writer::begin(BufWriter::new(file), &About { cluster, at: now, shards, program, seal })?;
        writer.put(&authority_for(&self.sealer, &to, rng.as_ref(), state).map_err(io::Error::other)?.encode())?;
        let mut next = Some(rookery_metadata::Cursor::START);
        while let Some(cursor) = next {
            let (entries, after) = state.entries(cursor);
            for entry in entries {
                let item = sealed_for(&self.sealer, &to, rng.as_ref(), entry).map_err(io::Error::other)?;
                writer.put(&item.encode())?;
            }
            next = after;
        }
        let home = state.home_of_node(self.files.node).map(|home| home.id);
        let of_home = home.map(|home| self.stores.open_home(home)).transpose().map_err(io::Error::other)?;
        for (cell, store) in home.zip(of_home.as_ref()).into_iter().chain([(CellId::CLUSTER, &self.stores.retained)]) {
            let mut next = Some((BrokerId(0), None));
            while let Some((broker, after)) = next {
                let (mut messages, after) = retained(store, broker, after)?;
                messages.retain(|it| cell_with_retained(state, it.broker) == cell);
                messages.into_iter().try_for_each(|message| writer.put(&Item::Retained(message).encode()))?;
                next = after;
            }
        }
        for group in here {
            let (disk, folder) = (self.stores.disk.clone(), self.data.join("queues"));
            let store = Arc::new(MessageStore::open(disk, &folder, *group, Budget::new(usize::MAX / 4))?);
            let mut machine = Machine::new(Replayed(store.clone()), 0);
            replay(&self.stores.snapshots, *group, &*self.stores.shards.group(*group), &mut machine)?;
            let shard = with_switches_finished(state, machine.state());
            let mut put = |entries: Vec<BackupEntry>| {
                let mut owned = entries.into_iter().filter(|entry| is_owned_by(state, *group, entry));
                owned.try_for_each(|entry| writer.put(&Item::Session(entry).encode()))
            };
            let mut next = Some(rookery_shard::Cursor::START);
            while let Some(cursor) = next {
                let Part { entries, next: after } = shard.copy(cursor);
                put(entries)?;
                next = after;
            }
            let lag = match &of_home {
                Some(home) if group.cell() != CellId::CLUSTER => home.lag(),
                _ => self.stores.retained.lag(),
            };
            let mut next = Some(MessagesCursor::default());
            while let Some(cursor) = next {
                let part = copy_messages(&store, |from| shard.next_span(from), cursor);
                let (entries, after) = with_dates(part.map_err(io::Error::other)?, lag);
                let entries = shard.with_attempts(entries);
                put(entries)?;
                next = after;
            }
        }
        self.write_queues(&mut writer)?;
        let mut file = writer.finish()?;
        file.flush()?;
        Ok(file.get_ref().sync_all()?)
    }

    /// Writes the messages that this node had queued for sessions. It has them on disk only if it was stopped properly.
    fn write_queues(&self, writer: &mut Writer<BufWriter<fs::File>>) -> Result<(), BackupError> {
        let disk: SharedDisk = Arc::new(SystemDisk);
        let Some(mut saved) = Saved::open(&disk, self.data)? else { return Ok(()) };
        loop {
            match saved.next_session() {
                Ok(Some(session)) => writer.put(&Item::Queue(session).encode())?,
                Ok(None) => return Ok(()),
                Err(damaged) => {
                    tell(&format!("rookery: {damaged}: messages queued for the remaining sessions are lost"));
                    return Ok(());
                }
            }
        }
    }
}

/// Within a cell, a broker's old shards may have deleted their data already, so the new ones must install their copies.
fn with_switches_finished<'a>(state: &State, shard: &'a ShardState) -> Cow<'a, ShardState> {
    let mut shard = Cow::Borrowed(shard);
    for moving in state.moves().filter(|it| matches!(it.phase, MovePhase::Switching | MovePhase::Cleaning)) {
        shard.to_mut().install_all(moving.broker);
    }
    shard
}

/// Moves the files of the node into a subfolder.
fn set_aside(data: &Path, now: UnixMillis) -> io::Result<PathBuf> {
    let aside = data.join(format!("{ASIDE}{}", now.0));
    fs::DirBuilder::new().mode(0o700).create(&aside)?;
    for name in DATA {
        match fs::rename(data.join(name), aside.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    fs::File::open(data)?.sync_all()?;
    Ok(aside)
}
