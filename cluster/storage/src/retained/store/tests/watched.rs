//! A store on a disk whose reads a test can count, hold up and fail.

use rookery_base::disk::{Disk, DiskLock};

use super::*;
use crate::retained::{Ask, Comparison, Copied, Cursor, Next, Page};

type Hook = Box<dyn FnOnce() -> io::Result<()> + Send>;

#[derive(Default)]
pub struct Watch {
    read: AtomicU64,
    written: AtomicU64,
    /// Runs in the next read.
    pub on_read: Mutex<Option<Hook>>,
}

impl Watch {
    /// Bytes read and written since the last call.
    pub fn bytes(&self) -> (u64, u64) {
        (self.read.swap(0, Ordering::AcqRel), self.written.swap(0, Ordering::AcqRel))
    }
}

pub struct Watched<T: ?Sized>(pub Arc<T>, pub Arc<Watch>);

impl<T: Disk> Disk for Watched<T> {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.0.create_dir_all(dir)
    }
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(Watched(self.0.open(path)?, self.1.clone())))
    }
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(Watched(self.0.create(path)?, self.1.clone())))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.sync_dir(dir)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.list(dir)
    }
    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.exists(path)
    }
    fn space(&self, dir: &Path) -> io::Result<(u64, u64)> {
        self.0.space(dir)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.0.lock(path)
    }
}

impl DiskFile for Watched<dyn DiskFile> {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let hook = self.1.on_read.lock().take();
        hook.map_or(Ok(()), |hook| hook())?;
        self.1.read.fetch_add(out.len() as u64, Ordering::AcqRel);
        self.0.read_at(offset, out)
    }
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.1.written.fetch_add(bytes.len() as u64, Ordering::AcqRel);
        self.0.write_at(offset, bytes)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}

pub fn open_watched(disk: &MemDisk, config: StoreConfig) -> (Store, Arc<Watch>) {
    let watch = Arc::<Watch>::default();
    (Store::open(&dir(), Arc::new(Watched(Arc::new(disk.clone()), watch.clone())), config).unwrap(), watch)
}

pub fn page(store: &Store, filter: &str, after: Option<Cursor>, messages: usize) -> Page {
    let (tell, told) = std::sync::mpsc::sync_channel(1);
    store.page(B, filter, after, Pages { messages, ..ALL }, move |page| tell.send(page).unwrap());
    store.turn();
    told.recv().unwrap()
}

/// What a comparison has sent.
#[derive(Debug, Default)]
pub struct Cost {
    pub requests: usize,
    pub sums: usize,
    pub records: usize,
}

/// Copies what `into` lacks, as the driver of forwarding does.
pub fn pull(into: &Store, from: &Store, most: Pages) -> (Copied, Cost) {
    let ((mut comparison, mut ask), mut cost) = (Comparison::begin(), Cost::default());
    loop {
        cost.requests += 1;
        let mut copy = |broker, records: Vec<(String, Record)>| {
            cost.records += records.len();
            let write = |(topic, record): (String, _)| Write { broker, topic: topic.into(), record };
            let effect = into.copy(&Vec::from_iter(records.into_iter().map(write)));
            while into.is_backlogged() && into.turn() {}
            effect
        };
        let next = match ask {
            Ask::Digests(after) => {
                comparison.on_digests(&from.digests(after, 9), false, true, |it| into.digests_of(it))
            }
            Ask::Ranges(broker, ranges) => {
                let (records, answers) = from.answer(broker, &ranges, most).unwrap();
                cost.sums += ranges.len() + answers.iter().map(Vec::len).sum::<usize>();
                comparison.on_ranges(copy(broker, records), from.sound(), &answers, |it| into.sum(broker, it)).unwrap()
            }
        };
        match next {
            Next::Ask(next) => ask = next,
            Next::Done(copied) => return (copied, cost),
        }
    }
}
