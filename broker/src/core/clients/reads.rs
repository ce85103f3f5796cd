//! Retained messages that a client has yet to get for its subscriptions (MQTT 5 §3.3.1.3).

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use rookery_storage::retained::Cursor;

use super::answers::{Answer, Subscribing};
use super::client::Client;
use crate::mqtt::session::Message;

/// While a client waits for messages from the store, it also gets new publishes with RETAIN. The store may have the
/// same messages. The worker remembers up to this many publishes, and does not send these again from the store.
const MAX_SEEN: usize = 256;

/// The retained messages that are to be read for one subscription.
#[derive(Debug)]
struct Read {
    filter: Arc<str>,
    /// Where the next page begins.
    after: Option<Cursor>,
    /// Whether a page was requested.
    asked: bool,
    /// Whether the client has subscribed again since. The page on its way is of no use then.
    restarted: bool,
    /// Whether its next page waits for room on a disk. Such reads come after all others.
    lacks_disk: bool,
    /// How many entries [`Reads::seen`] had when the client subscribed. The client gets these messages again.
    seen_before: usize,
}

/// All retained messages that are to be read for a client.
#[derive(Debug, Default)]
pub struct Reads {
    /// In order; at most one for each filter.
    next: VecDeque<Read>,
    /// Hashes of publishes with RETAIN that were delivered since reads began; at most [`MAX_SEEN`].
    seen: Vec<u64>,
}

impl Reads {
    pub(super) const NONE: Self = Self { next: VecDeque::new(), seen: Vec::new() };

    pub(super) fn is_empty(&self) -> bool {
        self.next.is_empty() && self.seen.is_empty()
    }

    fn begin(&mut self, filter: &Arc<str>, seen_before: usize) {
        let next = &mut self.next;
        let read = Read {
            filter: filter.clone(),
            after: None,
            asked: false,
            restarted: false,
            lacks_disk: false,
            seen_before,
        };
        if let Some(first) = next.front_mut().filter(|first| first.asked && first.filter == *filter) {
            *first = Read { asked: true, restarted: true, ..read };
        } else {
            next.retain(|read| read.filter != *filter);
            next.insert(next.partition_point(|read| !read.lacks_disk), read);
        }
    }
}

impl Client {
    /// The reads that are left, to change or remove one.
    fn next_reads(&mut self) -> Option<&mut VecDeque<Read>> {
        self.subscribing.existing().map(|subscribing| &mut subscribing.reads.next)
    }

    /// The subscription has ended. Other reads end by themselves, but one that waits for a disk could stay for long.
    pub(super) fn forget_waiting_read(&mut self, filter: &str) {
        if let Some(next) = self.next_reads().filter(|next| next.back().is_some_and(|read| read.lacks_disk)) {
            next.retain(|read| !read.lacks_disk || *read.filter != *filter);
        }
    }

    /// Remembers a delivered publish with RETAIN, if the store may send the same message.
    pub(super) fn saw_retained(&mut self, message: &Message<'_>) {
        let waits = self.reads_retained();
        if waits && self.subscribing.reads.seen.len() < MAX_SEEN {
            self.subscribing.made().reads.seen.push(hash_of(message));
        }
        self.session.feed_mut().into_iter().for_each(|feed| feed.copies.note_publish(message.topic, None, waits));
    }

    /// Whether retained messages are yet to be read for any subscription.
    pub fn reads_retained(&self) -> bool {
        !self.subscribing.reads.next.is_empty()
            || self.subscribing.answers.iter().any(|answer| !answer.reads.is_empty())
    }

    /// How many publishes are remembered. A subscription that begins now gets them again.
    pub fn retained_seen(&self) -> usize {
        self.subscribing.reads.seen.len()
    }

    /// Reads all retained messages that match `filter`.
    pub fn read_retained(&mut self, filter: &Arc<str>) {
        self.subscribing.made().reads.begin(filter, 0);
    }

    /// SUBACK was sent. Reads the retained messages for the granted filters.
    pub fn read_retained_after(&mut self, answer: &Answer) {
        for (slot, filter) in &answer.reads {
            if answer.grants(*slot) {
                self.subscribing.made().reads.begin(filter, answer.seen);
            }
        }
    }

    /// Whether a page must be requested.
    pub fn lacks_page(&self) -> bool {
        self.subscribing.reads.next.front().is_some_and(|read| !read.asked && !read.lacks_disk)
    }

    /// Returns the filter and the start of the next page, which the caller requests.
    pub fn ask_page(&mut self) -> Option<(Arc<str>, Option<Cursor>)> {
        let read = self.next_reads()?.front_mut().filter(|read| !read.asked && !read.lacks_disk)?;
        read.asked = true;
        Some((read.filter.clone(), read.after.clone()))
    }

    /// A page for `filter` has arrived. Returns whether it is the one that the client needs.
    pub fn takes_page(&mut self, filter: &str) -> bool {
        let first = self.next_reads().and_then(|next| next.front_mut());
        let Some(read) = first.filter(|read| read.asked && *read.filter == *filter) else { return false };
        read.asked = !std::mem::take(&mut read.restarted);
        read.asked
    }

    /// The last page was not delivered, and must be requested again.
    pub fn repeat_page(&mut self) {
        if let Some(read) = self.next_reads().and_then(VecDeque::front_mut) {
            read.asked = false;
            read.restarted = false;
        }
    }

    /// The last page was not delivered, and waits for room on a disk. The reads of other subscriptions go on.
    pub fn put_off_read(&mut self) {
        if let Some(next) = self.next_reads()
            && let Some(read) = next.pop_front()
        {
            next.push_back(Read { asked: false, lacks_disk: true, ..read });
        }
    }

    /// The disks have room again.
    pub fn resume_reads(&mut self) {
        self.next_reads().into_iter().flatten().for_each(|read| read.lacks_disk = false);
    }

    /// Whether the client already got this message of the current page, as a new publish.
    pub fn has_seen(&self, message: &Message<'_>) -> bool {
        let before = self.subscribing.reads.next.front().map_or(0, |read| read.seen_before);
        let seen = self.subscribing.reads.seen.get(before..).unwrap_or_default();
        !seen.is_empty() && seen.contains(&hash_of(message))
    }

    /// The current page is delivered. The next one begins at `next`; `None` after the last.
    pub fn page_done(&mut self, next: Option<Cursor>) {
        let Some(Subscribing { reads, answers, .. }) = self.subscribing.existing() else { return };
        match (next, reads.next.front_mut()) {
            (Some(next), Some(read)) => (read.after, read.asked) = (Some(next), false),
            _ => drop(reads.next.pop_front()),
        }
        if reads.next.is_empty() && answers.iter().all(|answer| answer.reads.is_empty()) {
            *reads = Reads::NONE;
        }
        self.subscribing.free_if(Subscribing::is_done);
    }

    /// The filters whose reads begin after a SUBACK that still waits.
    pub fn reads_after_suback(&self) -> impl Iterator<Item = &Arc<str>> {
        self.subscribing.answers.iter().flat_map(|answer| &answer.reads).map(|(_, filter)| filter)
    }

    /// Whether the client has yet to get retained messages for `filter`.
    pub fn is_reading(&self, filter: &str) -> bool {
        self.subscribing.reads.next.iter().any(|read| *read.filter == *filter)
    }
}

/// Publishes with the same topic and payload have the same hash.
fn hash_of(message: &Message<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (message.topic, message.payload).hash(&mut hasher);
    hasher.finish()
}
