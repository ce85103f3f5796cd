//! Reads a store. Records are chosen under the table's lock, and their messages are fetched without it.
//!
//! Only the functions that return an [`io::Result`] wait for the disk.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use rookery_base::disk::DiskFile;
use rookery_base::ids::BrokerId;

use super::file::fetch;
use super::{Shared, Store};
use crate::retained::table::Stored;
use crate::retained::{Cursor, Difference, Digests, Page, Pages, Part, Range, Record, Table};

/// Records with their topics.
type Records = Vec<(String, Record)>;

/// The most topics that [`Store::may_match`] examines.
const QUICK_STEPS: usize = 16;

impl Store {
    /// Passes a page to `then`: at once if its messages are in memory, and otherwise on another thread. The `post` of
    /// each of its messages has returned by then.
    pub fn page(
        &self,
        broker: BrokerId,
        filter: &str,
        after: Option<Cursor>,
        most: Pages,
        then: impl FnOnce(Page) + Send + 'static,
    ) {
        let page = self.shared.table.read().page(broker, filter, after.clone(), self.cluster_time(), most);
        if !page.delayed {
            return then(page);
        }
        let filter = filter.to_owned();
        let read = move |shared: Option<&Shared>| {
            let page = shared.and_then(|shared| shared.page(broker, &filter, after.clone(), most).ok());
            then(page.unwrap_or_else(|| Page::retry(&filter, after)));
        };
        self.shared.read_later(broker, Box::new(read));
    }

    /// False if no message matches `filter`. It reads no file, and gives up after a few topics.
    pub fn may_match(&self, broker: BrokerId, filter: &str) -> bool {
        let most = Pages { messages: 1, bytes: 1, steps: QUICK_STEPS };
        let (found, next) =
            self.shared.table.read().matching(broker, filter, None, self.cluster_time(), most, |_| true);
        !found.is_empty() || next.is_some()
    }

    /// The current record of a topic, which may not be on disk yet.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn record(&self, broker: BrokerId, topic: &str) -> io::Result<Option<Record>> {
        Ok(self.shared.record(broker, topic)?.first().and_then(Stored::record))
    }

    /// The same without waiting. A message that is only on disk is fetched into the cache, for a later call.
    pub fn poll_record(&self, broker: BrokerId, topic: &str) -> Poll<Option<Record>> {
        let Some(stored) = self.shared.table.read().get(broker, topic) else { return Poll::Ready(None) };
        if let Some(record) = stored.record() {
            return Poll::Ready(Some(record));
        }
        let read = move |shared: Option<&Shared>| {
            if let Some(shared) = shared {
                shared.cache(&shared.record(broker, &stored.topic).unwrap_or_default());
            }
        };
        self.shared.read_later(broker, Box::new(read));
        Poll::Pending
    }

    /// See [`Table::renew`].
    pub fn renew(&self, broker: BrokerId, page: &mut Page) {
        self.shared.table.read().renew(broker, page);
    }

    /// See [`Table::digests`].
    pub fn digests(&self, after: Option<BrokerId>, most: usize) -> Vec<(BrokerId, Digests)> {
        self.shared.table.read().digests(after, most)
    }

    /// See [`Table::digests_of`].
    pub fn digests_of(&self, broker: BrokerId) -> Digests {
        self.shared.table.read().digests_of(broker)
    }

    /// See [`Table::sum`].
    pub fn sum(&self, broker: BrokerId, range: &Range) -> u64 {
        self.shared.table.read().sum(broker, range)
    }

    /// See [`Table::split`].
    pub fn split(&self, broker: BrokerId, range: &Range, most: usize) -> Vec<(Range, u64)> {
        self.shared.table.read().split(broker, range, most)
    }

    /// Records of a broker, including tombstones, in the buckets of `mask` and after the topic `after`. Also gives the
    /// topic at which to continue, if there are more. Damaged messages are left out, see [`Store::awaits_repair`].
    ///
    /// # Errors
    /// Those of the disk.
    pub fn records(
        &self,
        broker: BrokerId,
        mask: u64,
        after: Option<&str>,
        most: Pages,
    ) -> io::Result<(Records, Option<String>)> {
        let (records, last) = self.shared.read(|table| table.records(broker, mask, &Range::after(after), most))?;
        Ok((named(records), last))
    }

    /// Answers as many of a peer's ranges and sums as fit into `most`, where a part counts as a step. Gives records
    /// that the peer may lack, and for each answered range the parts that the peer has yet to compare.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn answer(
        &self,
        broker: BrokerId,
        ranges: &[(Range, u64)],
        most: Pages,
    ) -> io::Result<(Records, Vec<Vec<Part>>)> {
        let answers = self.differences(broker, ranges, most)?.into_iter().map(Option::unwrap_or_default);
        let (records, parts): (Vec<_>, _) = answers.map(|it| (it.records, it.parts)).unzip();
        Ok((records.into_iter().flatten().collect(), parts))
    }

    /// As [`Store::answer`], range by range. A range with equal sums gets `None`.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn differences(
        &self,
        broker: BrokerId,
        ranges: &[(Range, u64)],
        mut most: Pages,
    ) -> io::Result<Vec<Option<Difference>>> {
        let mut answers = Vec::new();
        for (range, theirs) in ranges {
            let (records, parts) = self.shared.read(|table| {
                if table.sum(broker, range) == *theirs {
                    return (Vec::new(), None);
                }
                let (records, parts) = table.answer(broker, range, *theirs, most);
                (records, Some(parts))
            })?;
            let Some(parts) = parts else {
                answers.push(None);
                continue;
            };
            let records = named(records);
            let sizes = records.iter().map(|(topic, record)| topic.len() + record.bytes());
            most.bytes = most.bytes.saturating_sub(sizes.chain(parts.iter().map(|part| part.from.len())).sum());
            most.messages -= records.len();
            most.steps = most.steps.saturating_sub(parts.len());
            answers.push(Some(Difference { records, parts }));
            if most.bytes == 0 || most.messages == 0 || most.steps == 0 {
                break;
            }
        }
        Ok(answers)
    }
}

fn named(records: Vec<Stored>) -> Records {
    records.into_iter().filter_map(|stored| stored.record().map(|record| (stored.topic, record))).collect()
}

impl Shared {
    fn page(&self, broker: BrokerId, filter: &str, after: Option<Cursor>, most: Pages) -> io::Result<Page> {
        let (now, is_first) = (self.time.now(), after.is_none());
        let is_lost = |record: &Stored| record.slot.body().is_none();
        let (records, next) = self.read(|table| table.matching(broker, filter, after.clone(), now, most, is_lost))?;
        // A long read would push everything else of its broker out of the cache.
        if is_first {
            self.cache(&records);
        }
        self.queue.lock().stats.pages_read += 1;
        Ok(Page::of(records, next, now))
    }

    fn record(&self, broker: BrokerId, topic: &str) -> io::Result<Vec<Stored>> {
        Ok(self.read(|table| (Vec::from_iter(table.get(broker, topic)), ()))?.0)
    }

    fn cache(&self, records: &[Stored]) {
        let mut table = self.table.write();
        records.iter().for_each(|record| table.cache(record));
    }

    /// The records that `choose` gives, with all messages but the damaged ones.
    pub(super) fn read<T>(&self, choose: impl Fn(&Table) -> (Vec<Stored>, T)) -> io::Result<(Vec<Stored>, T)> {
        loop {
            let table = self.table.read();
            let ((mut records, rest), generation, file) =
                (choose(&table), table.generation(), self.file.lock().clone());
            drop(table);
            if let Some(Err(error)) = file.map(|file| fetch(&*file, generation, &mut records)) {
                tracing::error!(%error, "cannot read retained messages from disk; subscribers wait for them");
                self.queue.lock().stats.disk_errors += 1;
                return Err(error);
            }
            let mut damaged = records.iter().filter(|record| record.missing(generation).is_some());
            // If a damaged message was replaced or moved meanwhile, the caller needs the new one.
            if damaged.all(|record| self.lose(generation, record)) {
                return Ok((records, rest));
            }
        }
    }

    /// Gives up a message that is damaged in the file of this generation. False if the table has changed.
    fn lose(&self, generation: u64, record: &Stored) -> bool {
        let (mut table, now) = (self.table.write(), self.clock.now());
        if table.generation() != generation || !table.lose(now, self.time.now(), record) {
            return false;
        }
        self.tell(|queue| {
            self.sound.store(false, Ordering::Release);
            (queue.damaged, queue.lost_at, queue.caught_up) = (true, Some(now), None);
            queue.stats.damaged += 1;
        });
        drop(table);
        tracing::error!("a retained message is damaged on disk; this node will ask the other nodes for a copy");
        true
    }

    /// Readers use a new file from now on. Gives the old one, to be closed without a lock.
    pub(super) fn replace_file(&self, new: Arc<dyn DiskFile>) -> Option<Arc<dyn DiskFile>> {
        let mut table = self.table.write();
        table.next_generation();
        self.is_rewrite_awaited.store(false, Ordering::Relaxed);
        self.queue.lock().stats.rewritten += 1;
        self.file.lock().replace(new)
    }
}
