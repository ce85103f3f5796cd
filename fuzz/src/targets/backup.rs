//! Backups: the file, and what its items do to a new cluster.

use std::sync::LazyLock;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, Epoch, Incarnation, IncarnationNumber, LogIndex, NodeId, RequestId, WorkerId};
use rookery_base::level::Level;
use rookery_cluster::backup::{About, BackupError, Item, Reader, Writer};
use rookery_metadata::{Command, CommandBody, Cursor, Entry, Outcome, State, apply};
use rookery_shard::worker_api::Home;
use rookery_shard::{BackupEntry, ClaimKey, ShardState};

use super::{Accepted, ensure, head};
use crate::corpus::from_hex;

/// A backup that release 0.1.0 wrote.
static RELEASED: LazyLock<(About, Vec<Item>)> = LazyLock::new(|| {
    read(&from_hex(include_str!("../../corpus/backup/0.1.0.hex")).expect("hexadecimal digits")).expect("a backup")
});

/// The metadata and a shard before each item of [`RELEASED`], and after the last.
static STAGES: LazyLock<Vec<Cluster>> = LazyLock::new(|| {
    let mut cluster = Cluster::default();
    cluster.propose(CommandBody::RaiseLevel { to: Level::LATEST });
    let mut stages = vec![cluster.clone()];
    for item in &RELEASED.1 {
        cluster.restore(item);
        stages.push(cluster.clone());
    }
    let (entries, sessions) = cluster.contents();
    let records = RELEASED.1.iter().filter(|item| matches!(item, Item::Metadata(_) | Item::Session(_)));
    assert_eq!(entries.len() + sessions.len(), records.count(), "the restore skips no record");
    stages
});

/// A file. If it is read, then it has only items that were written, and is refused with a byte less or more.
pub fn file(input: &[u8]) -> Result<(), String> {
    let Ok((about, items)) = read(input) else { return Ok(()) };
    ensure(about == RELEASED.0 && items.iter().all(|item| RELEASED.1.contains(item)), || format!("it has {items:?}"))?;
    let (cut, longer) = (read(&input[..input.len() - 1]), read(&[input, &[0]].concat()));
    let is_refused = matches!((cut, longer), (Err(BackupError::Cut(_)), Err(BackupError::Damaged(_))));
    ensure(is_refused, || "the end does not matter".to_owned())
}

/// A backup without items; one with items is in the corpus.
pub fn file_seeds() -> Vec<Vec<u8>> {
    vec![write(&[])]
}

/// A byte that says how many items of [`RELEASED`] come first, then an item, which gets a valid checksum. The item
/// survives writing and reading. The restored cluster has valid snapshots, and a repeated restore changes nothing.
pub fn item(input: &[u8]) -> Accepted {
    let (before, body) = head(input);
    let Ok((_, items)) = read(&write(&[body])) else { return Ok(false) };
    let [item] = &items[..] else { return Err(format!("one item became {items:?}")) };
    let again = read(&write(&[&item.encode()])).map(|(_, again)| again);
    ensure(again.as_ref().is_ok_and(|again| *again == items), || format!("{item:?} became {again:?}"))?;

    let mut cluster = STAGES[usize::from(before) % STAGES.len()].clone();
    cluster.restore(item);
    let contents = cluster.contents();
    let reopened = cluster.reopened().map_err(|why| format!("the snapshot after {item:?}: {why}"))?;
    ensure(reopened.contents() == contents, || format!("the snapshot after {item:?} differs"))?;
    cluster.restore(item);
    ensure(cluster.contents() == contents, || format!("{item:?} has another effect the second time")).map(|()| true)
}

/// Each item of [`RELEASED`] in its place, and items of the kinds that it lacks.
pub fn item_seeds() -> Vec<Vec<u8>> {
    let (key, message) = (ClaimKey { broker: BrokerId(1), client: "c".into() }, Bytes::from_static(b"gone"));
    let will = Item::Session(BackupEntry::Will { key, epoch: Epoch(7), delay: 1000, message });
    let authority = Item::Authority { certificate_pem: "pem".to_owned(), sealed_key: Bytes::from_static(b"key") };
    let items = RELEASED.1.iter().chain([&will, &authority]);
    let mut all: Vec<Vec<u8>> = (0..).zip(items).map(|(at, item)| [&[at], &item.encode()[..]].concat()).collect();
    // An account in the tagged layout of 0.2.0, with its first two fields.
    all.push(vec![0, 127, 2, 0, 2, 0, 0, 0b11, 7, 1, b'a']);
    all
}

/// A snapshot of the metadata in today's format, with a record of each kind.
pub fn snapshot() -> Bytes {
    STAGES[STAGES.len() - 1].metadata.snapshot()
}

fn read(file: &[u8]) -> Result<(About, Vec<Item>), BackupError> {
    let (mut reader, mut items) = (Reader::open(file)?, Vec::new());
    while let Some(item) = reader.next_item()? {
        items.push(item);
    }
    Ok((reader.about().clone(), items))
}

fn write(items: &[&[u8]]) -> Vec<u8> {
    let mut writer = Writer::begin(Vec::new(), &RELEASED.0).expect("a vector takes it");
    items.iter().for_each(|item| writer.put(item).expect("no input is too large"));
    writer.finish().expect("a vector takes it")
}

#[derive(Clone, Default)]
struct Cluster {
    metadata: State,
    shard: ShardState,
    applied: u64,
}

impl Cluster {
    fn restore(&mut self, item: &Item) {
        match item.clone() {
            Item::Metadata(entry) => self.propose(CommandBody::Restore { entries: vec![entry] }),
            Item::Session(entry) => {
                let incarnation = Incarnation { node: NodeId(1), number: IncarnationNumber(0) };
                let home = Home { incarnation, worker: WorkerId(0) };
                self.shard.apply(rookery_shard::Command::Restore { home, entries: vec![entry] }, &mut Vec::new());
            }
            Item::Retained(_) | Item::Queue(_) | Item::Authority { .. } | Item::Level(_) => {}
        }
    }

    fn propose(&mut self, body: CommandBody) {
        self.applied += 1;
        let command = Command { request_id: RequestId(self.applied.into()), at: UnixMillis(1), body };
        let outcome = apply(&mut self.metadata, LogIndex(self.applied), &command);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    fn reopened(&self) -> Result<Self, String> {
        let metadata = State::from_snapshot(&self.metadata.snapshot()).map_err(|why| why.to_string())?;
        let shard = ShardState::restore(&self.shard.snapshot()).map_err(|why| why.to_string())?;
        Ok(Self { metadata, shard, applied: self.applied })
    }

    /// What the next backup would have.
    fn contents(&self) -> (Vec<Entry>, Vec<BackupEntry>) {
        let (mut entries, mut next) = (Vec::new(), Some(Cursor::START));
        while let Some(from) = next {
            let part;
            (part, next) = self.metadata.entries(from);
            entries.extend(part);
        }
        let parts = std::iter::successors(Some(self.shard.copy(rookery_shard::Cursor::START)), |part| {
            Some(self.shard.copy(part.next.clone()?))
        });
        (entries, parts.flat_map(|part| part.entries).collect())
    }
}
