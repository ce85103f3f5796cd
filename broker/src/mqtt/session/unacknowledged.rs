//! The one record of the deliveries that a client has yet to acknowledge, wherever their messages come from.
//!
//! Only an acknowledgement or a counted drop finishes a message. If the connection ends first, the message is still owed,
//! and its [`Source`] says who keeps it.

use std::collections::VecDeque;
use std::sync::Arc;

use rookery_base::shrink::Shrink;

use super::jobs::SentJob;
use super::message::{KEPT_OVERHEAD, Kept, Stored};
use crate::mqtt::codec::{PacketId, QoS};
use crate::rare::{Empty, Rare};

/// The stage of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// PUBLISH was sent. The client must answer with PUBACK or PUBREC.
    Sent(QoS),
    /// PUBREC came. PUBREL waits until the shard has stored the report of the [`Feed`](super::Feed) with this number.
    Reporting(u32),
    /// PUBREL was sent. The client must answer with PUBCOMP.
    Releasing,
}

/// Where a message comes from, and who must hear of its acknowledgement.
#[derive(Debug)]
pub(super) enum Source {
    /// From its publisher, or it is finished except for PUBCOMP. The message is kept if another member of its shared
    /// subscription may have to get it.
    Direct(Option<Box<Kept>>),
    /// From the session's queue. The next connection gets it again.
    Queue {
        position: u64,
        /// What it counts in the queue.
        bytes: u32,
        /// The message, if it is traced.
        traced: Option<Arc<Stored>>,
    },
    /// From a shared or named queue. Any consumer may get it again.
    Job(Box<SentJob>),
}

#[derive(Debug)]
pub(super) struct Entry {
    pub id: PacketId,
    pub stage: Stage,
    pub source: Source,
}

#[derive(Debug, Default)]
pub(super) struct Unacknowledged(Rare<Deliveries>);

#[derive(Debug, Default)]
struct Deliveries {
    /// In the order in which they were sent (MQTT-4.6.0-1).
    entries: VecDeque<Entry>,
    /// The sum of their [`Source::kept_bytes`].
    kept_bytes: usize,
}

impl Empty for Deliveries {
    const EMPTY: &'static Self = &Self { entries: VecDeque::new(), kept_bytes: 0 };
}

impl Source {
    fn kept_bytes(&self) -> usize {
        if let Self::Direct(Some(kept)) = self { kept.message.size() + KEPT_OVERHEAD } else { 0 }
    }
}

impl Entry {
    /// The message, if it goes to another member of its shared subscription without a queue.
    pub fn kept(&self) -> Option<&Kept> {
        if let Source::Direct(kept) = &self.source { kept.as_deref() } else { None }
    }

    /// Its position in the session's queue.
    pub fn position(&self) -> Option<u64> {
        if let Source::Queue { position, .. } = self.source { Some(position) } else { None }
    }

    pub fn job(&self) -> Option<&SentJob> {
        if let Source::Job(job) = &self.source { Some(job) } else { None }
    }

    pub fn job_mut(&mut self) -> Option<&mut SentJob> {
        if let Source::Job(job) = &mut self.source { Some(job) } else { None }
    }
}

impl Unacknowledged {
    pub fn len(&self) -> usize {
        self.0.entries.len()
    }

    /// The memory of the messages that are kept for other members of their shared subscriptions.
    pub fn kept_bytes(&self) -> usize {
        self.0.kept_bytes
    }

    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.0.entries.iter()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.0.existing().into_iter().flat_map(|all| &mut all.entries)
    }

    #[inline(always)]
    pub fn push(&mut self, id: PacketId, stage: Stage, source: Source) {
        let all = self.0.made();
        all.kept_bytes += source.kept_bytes();
        all.entries.push_back(Entry { id, stage, source });
    }

    /// Identifiers usually follow each other, and clients answer in order (MQTT-4.6.0-2, MQTT-4.6.0-3).
    fn find(&self, id: PacketId) -> Option<usize> {
        let entries = &self.0.entries;
        let usual = usize::from(id.get().wrapping_sub(entries.front()?.id.get()));
        if entries.get(usual).is_some_and(|entry| entry.id == id) {
            return Some(usual);
        }
        entries.iter().position(|entry| entry.id == id)
    }

    pub fn get(&self, id: PacketId) -> Option<&Entry> {
        self.0.entries.get(self.find(id)?)
    }

    pub fn get_mut(&mut self, id: PacketId) -> Option<&mut Entry> {
        let at = self.find(id)?;
        self.0.existing()?.entries.get_mut(at)
    }

    /// Changes an entry's source, and with it [`Unacknowledged::kept_bytes`]. Returns the former one.
    pub fn replace_source(&mut self, id: PacketId, source: Source) -> Option<Source> {
        let added = source.kept_bytes();
        let former = std::mem::replace(&mut self.get_mut(id)?.source, source);
        let all = self.0.made();
        all.kept_bytes = all.kept_bytes + added - former.kept_bytes();
        Some(former)
    }

    pub fn remove(&mut self, id: PacketId) -> Option<Entry> {
        let (at, all) = (self.find(id)?, self.0.existing()?);
        let entry = if at == 0 { all.entries.pop_front() } else { all.entries.remove(at) }?;
        all.kept_bytes -= entry.source.kept_bytes();
        Some(entry)
    }

    /// Removes and returns the entries for which `is_taken` holds.
    pub fn take_if(&mut self, is_taken: impl Fn(&Entry) -> bool) -> VecDeque<Entry> {
        let (taken, left) = self.0.take().entries.into_iter().partition::<VecDeque<_>, _>(is_taken);
        left.into_iter().for_each(|Entry { id, stage, source }| self.push(id, stage, source));
        taken
    }

    /// The first position of the session's queue that is among them.
    pub fn first_position(&self) -> Option<u64> {
        self.iter().filter_map(Entry::position).min()
    }

    pub fn shrink(&mut self) {
        self.0.free_if(|all| all.entries.is_empty());
        self.0.existing().into_iter().for_each(|all| all.entries.shrink());
    }
}
