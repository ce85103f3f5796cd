//! Nodes with real logs, on disks that can fail, which deliver to one real folder.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_base::clock::{SystemClock, UnixMillis};
use rookery_base::disk::MemDisk;
use rookery_base::ids::{AccountId, BrokerId, Incarnation, IncarnationNumber, IngestId, NamespaceId, NodeId};
use rookery_base::quota::Holder;
use rookery_base::rng::SystemRng;
use rookery_ingest::log::{Log, Logs, Memory, Node, Parts, Refused};
use rookery_ingest::record::Segment;
use rookery_ingest::render::Object;
use rookery_ingest::store::{Folder, Listing, Store};
use rookery_metadata::{Destination, Ingest, IngestSettings, Name};
use rookery_proto::ingest::{CopyRequest, Progress, SegmentName};
use serde_json::Value;
use tokio::runtime::Runtime;

pub const ID: IngestId = IngestId(1);
/// The only ingest of another namespace in the same account.
pub const NEIGHBOUR: IngestId = IngestId(999);
pub const FOLDER: &str = "/data/ingest";

#[derive(Default)]
pub struct Facts {
    pub requires_copies: bool,
    pub ingest: Option<Arc<Ingest>>,
    /// These IDs are further ingests like it, in the same namespace.
    pub more: BTreeSet<IngestId>,
    /// Free bytes of each disk. `None`: plenty.
    pub spare_bytes: Option<u64>,
    /// Uploads that have begun and not ended, and the most that they have been.
    pub uploads: (usize, usize),
    /// How many more objects the destination takes. `None`: all.
    pub puts_left: Option<u64>,
    /// Opening the destination panics; an upload or a trial does.
    pub panics: (bool, bool),
    pub removed: BTreeSet<NodeId>,
    /// These nodes store copies, but their answers are lost.
    pub mute: BTreeSet<NodeId>,
    logs: BTreeMap<NodeId, Weak<Logs>>,
    incarnations: u64,
}

#[derive(Clone)]
pub struct World {
    pub facts: Arc<Mutex<Facts>>,
    /// While a test holds it, no segment can begin, as with a disk that hangs.
    pub disk_works: Arc<Mutex<()>>,
    /// While a test holds it, no upload ends.
    pub store_works: Arc<tokio::sync::Mutex<()>>,
    destination: Arc<tempfile::TempDir>,
}

/// One run of a node.
pub struct Run {
    pub logs: Arc<Logs>,
    pub runtime: Runtime,
}

impl World {
    pub fn new(change: impl FnOnce(&mut IngestSettings)) -> Self {
        let mut settings = IngestSettings::new(Destination::Folder(String::new()));
        settings.outputs.parquet = false;
        change(&mut settings);
        let (name, at) = (Name::parse("in").expect("a name"), UnixMillis(1));
        let (views, removed_views) = (Vec::new(), Vec::new());
        let ingest = Ingest {
            id: ID,
            broker: BrokerId(1),
            name,
            settings,
            views,
            removed_views,
            created_on: at,
            modified_on: at,
        };
        let facts = Facts { ingest: Some(Arc::new(ingest)), ..Facts::default() };
        Self {
            facts: Arc::new(Mutex::new(facts)),
            disk_works: Arc::default(),
            store_works: Arc::default(),
            destination: Arc::new(tempfile::tempdir().expect("a folder")),
        }
    }

    /// Changes the metadata, and tells the nodes.
    pub fn change(&self, change: impl FnOnce(&mut Facts)) {
        change(&mut self.facts.lock());
        let all: Vec<_> = self.facts.lock().logs.values().filter_map(Weak::upgrade).collect();
        all.iter().for_each(|logs| logs.refresh());
    }

    pub fn edit(&self, edit: impl FnOnce(&mut Ingest)) {
        self.change(|facts| {
            let ingest = Arc::make_mut(facts.ingest.as_mut().expect("exists"));
            ingest.modified_on.0 += 1;
            edit(ingest);
        });
    }

    pub fn start(&self, node: u64, disk: &MemDisk) -> Run {
        self.start_within(node, disk, u64::MAX)
    }

    /// A node with so many bytes for each kind of transfer.
    pub fn start_within(&self, node: u64, disk: &MemDisk, bytes: u64) -> Run {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("starts");
        self.facts.lock().incarnations += 1;
        let incarnation = Incarnation { node: NodeId(node), number: IncarnationNumber(self.facts.lock().incarnations) };
        let logs = Arc::new(Logs::start(Parts {
            node: Arc::new(Seen { world: self.clone(), by: incarnation.node }),
            incarnation,
            region: "r".into(),
            folder: FOLDER.into(),
            backlog_bytes: 4096,
            memory: Memory { bodies: bytes, conversions: bytes, objects: bytes },
            headroom: <_>::default(),
            disk: Arc::new(disk.clone()),
            clock: Arc::new(SystemClock),
            rng: Arc::new(SystemRng),
            runtime: runtime.handle().clone().into(),
        }));
        self.facts.lock().logs.insert(incarnation.node, Arc::downgrade(&logs));
        Run { logs, runtime }
    }

    pub fn path(&self, key: &str) -> PathBuf {
        self.destination.path().join(key)
    }

    /// The keys of all objects.
    pub fn keys(&self) -> BTreeSet<String> {
        fn walk(path: &Path) -> Vec<PathBuf> {
            let inside =
                |entries: std::fs::ReadDir| entries.flat_map(|it| walk(&it.expect("is read").path())).collect();
            path.read_dir().map_or_else(|_| vec![path.to_owned()], inside)
        }
        let root = self.destination.path();
        walk(root).iter().map(|path| path.strip_prefix(root).expect("inside").display().to_string()).collect()
    }

    /// The payloads of all segments, in the order of their keys. Checks that there is exactly what markers list.
    pub fn delivered(&self) -> Vec<String> {
        let read = |key: &str| std::fs::read(self.destination.path().join(key)).expect("is there");
        let (mut listed, mut payloads) = (BTreeSet::new(), Vec::new());
        for key in self.keys().into_iter().filter(|key| key.contains("/commits/")) {
            let marker: Value = serde_json::from_slice(&read(&key)).expect("JSON");
            let keys = marker["artifacts"].as_array().expect("a list").iter().filter_map(|it| it["key"].as_str());
            let keys: Vec<String> = keys.map(str::to_owned).collect();
            let frames = keys.first().map(|key| zstd::decode_all(&read(key)[..]).expect("zstd"));
            let segment = Segment::read(frames.unwrap_or_default().into());
            assert_eq!(marker["frames"], segment.frames().count());
            payloads.extend(segment.records().map(|record| String::from_utf8_lossy(record.payload).trim().to_owned()));
            listed.extend(keys.into_iter().chain([key]));
        }
        assert_eq!(listed, self.keys());
        payloads
    }
}

impl Run {
    pub fn log(&self) -> Arc<Log> {
        self.log_of(ID)
    }

    pub fn log_of(&self, id: IngestId) -> Arc<Log> {
        self.logs.of(id).expect("is open")
    }

    /// Sends a request with 100 bytes.
    pub fn post(&self, text: &str) -> Result<(), Refused> {
        self.post_to(ID, text)
    }

    pub fn post_to(&self, id: IngestId, text: &str) -> Result<(), Refused> {
        let mut request = self.log_of(id).request()?;
        request.extend(format!("{text:100}").as_bytes())?;
        self.runtime.block_on(request.commit())
    }

    /// The progress, as the status of the ingest gets it.
    pub fn status(&self) -> Progress {
        self.runtime.block_on(self.log().tried_progress())
    }

    pub fn until(&self, is: impl Fn(&Progress) -> bool) {
        until(|| is(&self.progress()));
    }

    pub fn progress(&self) -> Progress {
        self.logs.progress().pop().unwrap_or_default().1
    }

    /// Stops as a node does that is asked to.
    pub fn stop(self) {
        self.runtime.block_on(self.logs.stop());
    }
}

pub fn until(condition: impl Fn() -> bool) {
    let is_met = |_| {
        condition() || {
            std::thread::sleep(Duration::from_millis(2));
            false
        }
    };
    assert!((0..30_000).any(is_met), "it never happens");
}

struct Seen {
    world: World,
    by: NodeId,
}

impl Seen {
    fn logs(&self, node: NodeId) -> Option<Arc<Logs>> {
        self.world.facts.lock().logs.get(&node)?.upgrade()
    }
}

impl Node for Seen {
    fn ingest(&self, id: IngestId) -> Option<Arc<Ingest>> {
        let facts = self.world.facts.lock();
        let first = facts.ingest.as_deref().filter(|_| id == ID || id == NEIGHBOUR || facts.more.contains(&id))?;
        Some(Arc::new(Ingest { id, ..first.clone() }))
    }

    fn namespace(&self, ingest: &Ingest) -> Holder {
        Holder::namespace(AccountId(1), NamespaceId(if ingest.id == NEIGHBOUR { 2 } else { 1 }))
    }

    fn store(&self, _: &Ingest) -> Result<Arc<dyn Store>, String> {
        assert!(!self.world.facts.lock().panics.0, "on purpose");
        Ok(Arc::new(self.world.clone()))
    }

    fn spare_bytes(&self) -> u64 {
        drop(self.world.disk_works.lock());
        self.world.facts.lock().spare_bytes.unwrap_or(u64::MAX)
    }

    fn requires_copies(&self, _: &Ingest) -> bool {
        self.world.facts.lock().requires_copies
    }

    fn others(&self) -> Vec<NodeId> {
        self.world.facts.lock().logs.keys().copied().filter(|node| *node != self.by).collect()
    }

    fn was_removed(&self, node: NodeId) -> bool {
        self.world.facts.lock().removed.contains(&node)
    }

    fn copy(&self, to: NodeId, request: CopyRequest) -> BoxFuture<'static, Result<(), String>> {
        let (logs, from, is_mute) = (self.logs(to), self.by, self.world.facts.lock().mute.contains(&to));
        Box::pin(async move {
            logs.ok_or("it is down")?.copy(from, request).await.map_err(|error| error.to_string())?;
            if is_mute { Err("it does not answer".into()) } else { Ok(()) }
        })
    }

    fn release(&self, to: NodeId, through: SegmentName) -> BoxFuture<'static, ()> {
        self.logs(to).inspect(|logs| logs.release(self.by, through));
        Box::pin(async {})
    }
}

impl Store for World {
    fn put(&self, object: Object) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async {
            assert!(!self.facts.lock().panics.1, "on purpose");
            let count = |change: fn(usize) -> usize| {
                let (now, most) = &mut self.facts.lock().uploads;
                *now = change(*now);
                *most = (*most).max(*now);
            };
            count(|now| now + 1);
            drop(self.store_works.lock().await);
            count(|now| now - 1);
            if let Some(left) = &mut self.facts.lock().puts_left {
                *left = left.checked_sub(1).ok_or("the destination is down")?;
            }
            Folder(self.destination.path().into()).put(object).await
        })
    }

    fn try_put(&self, _: String) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async {
            drop(self.store_works.lock().await);
            let facts = self.facts.lock();
            assert!(!facts.panics.1, "on purpose");
            if facts.puts_left == Some(0) { Err("the destination is down".into()) } else { Ok(()) }
        })
    }

    fn has(&self, key: String) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(async { Folder(self.destination.path().into()).has(key).await })
    }

    fn get(&self, key: String, most: u64) -> BoxFuture<'_, Result<Option<Bytes>, String>> {
        Box::pin(async move { Folder(self.destination.path().into()).get(key, most).await })
    }

    fn list(&self, folder: String, after: String) -> BoxFuture<'_, Result<Listing, String>> {
        Box::pin(async { Folder(self.destination.path().into()).list(folder, after).await })
    }
}
