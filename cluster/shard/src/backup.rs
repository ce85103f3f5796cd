//! The part of a shard that a backup holds, and how the shard of a new cluster takes it: sessions with their
//! subscriptions, shared queues, and wills. Claims are left out, because a new cluster has no connections yet.

mod pin;

use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::consensus::UnknownCommand;
use rookery_base::ids::{BrokerId, ClientId, Epoch, QueueId, SessionId, SessionName};
use rookery_storage::messages::Key;
use serde::{Deserialize, Serialize};

pub use self::pin::PinnedMessages;
use super::command::{decode, encode};
use super::snapshot::EPOCHS;
use super::{
    Attempts, ClaimKey, Note, NoteId, Outcome, PartitionOptions, Queued, QueuedMessage, SavedPartition, ShardState,
};
use crate::sessions::durable::Session;
use crate::worker_api::{Home, Keep, Owner, Subscription};

/// Version of [`Part`].
const VERSION: u8 = 1;
/// Size of one part, about.
const PART_BYTES: usize = 256 << 10;
/// Bytes of filters in one entry, which must fit into a command. The last filter may exceed it.
const FILTERS_BYTES: usize = 4 << 10;
/// Clients that are checked for one part of the wills. Most clients have none.
const LOOK_AT: usize = 10_000;
/// Partitions of named queues in one part.
const PARTITIONS: usize = 200;
/// What an entry counts besides its texts and messages.
const ENTRY_BYTES: usize = 64;

/// One entry of a backup. Variants and fields are only ever appended: backups and logs contain them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupEntry {
    /// A session that outlives its connections.
    Session {
        /// The client.
        key: ClaimKey,
        /// Its ID, unique in the shard.
        id: SessionId,
        /// Session expiry, seconds; `u32::MAX`: never.
        expiry: u32,
    },
    /// Some of a session's subscriptions. Follows the session.
    Filters {
        /// The client.
        key: ClaimKey,
        /// The filters with their options.
        filters: Vec<Subscription>,
    },
    /// A will of a connection that served when the backup was made, or one that waited for its delay.
    Will {
        /// The client.
        key: ClaimKey,
        /// The epoch of the connection that left it.
        epoch: Epoch,
        /// The remaining delay, if the client's session goes on, milliseconds.
        delay: u64,
        /// The publish, encoded by the broker.
        message: Bytes,
    },
    /// A shared queue, with one of its members that have sessions. Since level 11.
    Shared {
        /// The subscription.
        key: ClaimKey,
        /// The ID of its queue, unique in the shard.
        id: QueueId,
        /// The member.
        member: (ClientId, SessionName),
    },
    /// Some messages of a session's queue or of a shared queue. Follows that. Since level 11.
    Messages {
        /// The client, or the subscription.
        key: ClaimKey,
        /// The queue.
        queue: QueueId,
        /// The messages.
        messages: Vec<StoredMessage>,
    },
    /// A partition of a named queue. Since level 13.
    Partition {
        /// Its broker and its key.
        key: ClaimKey,
        /// The partition.
        saved: SavedPartition,
    },
    /// The owner of a session. It comes after the session.
    Owner {
        /// The client.
        key: ClaimKey,
        /// The owner.
        owner: Owner,
    },
    /// The note of a session. It comes after the session.
    Note(Note),
    /// The options of a partition. They come after the partition. Since level 14.
    Options {
        /// Its broker and its key.
        key: ClaimKey,
        /// The options.
        options: PartitionOptions,
    },
    /// The histories of some jobs. They come after these jobs. Since level 14.
    Attempts {
        /// The subscription or the partition.
        key: ClaimKey,
        /// The queue.
        queue: QueueId,
        /// The histories, by position.
        attempts: Vec<(u64, Attempts)>,
    },
}

/// A message as a queue has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMessage {
    /// Its position.
    pub position: u64,
    /// See [`Delivery::tag`](super::Delivery::tag).
    pub tag: u64,
    /// See [`QueuedMessage::encode`].
    pub body: Bytes,
}

impl BackupEntry {
    /// The client or the shared subscription, which decides about the shard.
    pub fn key(&self) -> &ClaimKey {
        let (Self::Session { key, .. }
        | Self::Filters { key, .. }
        | Self::Will { key, .. }
        | Self::Owner { key, .. }
        | Self::Note(Note { key, .. })
        | Self::Shared { key, .. }
        | Self::Messages { key, .. }
        | Self::Options { key, .. }
        | Self::Attempts { key, .. }
        | Self::Partition { key, .. }) = self;
        key
    }

    pub(crate) fn key_mut(&mut self) -> &mut ClaimKey {
        let (Self::Session { key, .. }
        | Self::Filters { key, .. }
        | Self::Will { key, .. }
        | Self::Owner { key, .. }
        | Self::Note(Note { key, .. })
        | Self::Shared { key, .. }
        | Self::Messages { key, .. }
        | Self::Options { key, .. }
        | Self::Attempts { key, .. }
        | Self::Partition { key, .. }) = self;
        key
    }

    /// Calls `visit` with each ID or epoch in it, and with the client or subscription that owns that number.
    pub fn visit_ids(&mut self, mut visit: impl FnMut(&ClientId, &mut u64)) {
        match self {
            Self::Session { key, id: SessionId(id), .. }
            | Self::Will { key, epoch: Epoch(id), .. }
            | Self::Messages { key, queue: QueueId(id), .. }
            | Self::Attempts { key, queue: QueueId(id), .. }
            | Self::Options { key, options: PartitionOptions { dead_letters: Some(QueueId(id)), .. } } => {
                visit(&key.client, id);
            }
            Self::Shared { key, id, member: (client, session) } => {
                visit(&key.client, &mut id.0);
                visit(client, &mut session.id.0);
            }
            Self::Partition { key, saved } => saved.ids_mut().for_each(|id| visit(&key.client, &mut id.0)),
            Self::Filters { .. } | Self::Owner { .. } | Self::Note(_) | Self::Options { .. } => {}
        }
    }
}

/// Where the next part begins: after the named entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cursor {
    /// After a client's session, or after one of its filters.
    Sessions(Option<(ClaimKey, Option<Arc<str>>)>),
    /// After the will of a connected client.
    Wills(Option<ClaimKey>),
    /// After a will that waits for its delay.
    Due(Option<ClaimKey>),
    /// After a member of a shared queue. Since level 11.
    Shared(Option<(ClaimKey, ClientId)>),
    /// After a partition of a named queue. Since level 13.
    Partitions(Option<ClaimKey>),
}

impl Cursor {
    /// Before the first session.
    pub const START: Self = Self::Sessions(None);

    /// The next place at which this broker can have entries. No client ID is empty.
    pub fn skip_to(self, broker: BrokerId) -> Option<Self> {
        let first = ClaimKey { broker, client: "".into() };
        let (after, start, following) = match &self {
            Self::Sessions(after) => {
                (after.as_ref().map(|it| &it.0), Self::Sessions(Some((first, None))), Some(Self::Wills(None)))
            }
            Self::Wills(after) => (after.as_ref(), Self::Wills(Some(first)), Some(Self::Due(None))),
            Self::Due(after) => (after.as_ref(), Self::Due(Some(first)), Some(Self::Shared(None))),
            Self::Shared(after) => {
                (after.as_ref().map(|it| &it.0), Self::Shared(Some((first, "".into()))), Some(Self::Partitions(None)))
            }
            Self::Partitions(after) => (after.as_ref(), Self::Partitions(Some(first)), None),
        };
        match after.map(|key| key.broker).cmp(&Some(broker)) {
            Ordering::Less => Some(start),
            Ordering::Equal => Some(self),
            Ordering::Greater => following?.skip_to(broker),
        }
    }
}

/// A part of a shard's backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// In the order in which they must be restored.
    pub entries: Vec<BackupEntry>,
    /// Where the next part begins; `None` after the last one.
    pub next: Option<Cursor>,
}

impl Part {
    /// Encodes it for the caller.
    pub fn encode(&self) -> Bytes {
        encode(VERSION, self)
    }

    /// Decodes the answer of a shard.
    ///
    /// # Errors
    /// The bytes are not a part, or one of a version that this binary does not know.
    pub fn decode(bytes: &[u8]) -> Result<Self, UnknownCommand> {
        decode(VERSION, bytes, "part of a shard")
    }
}

impl ShardState {
    /// Reads the part that begins at `from`. Changes nothing.
    pub fn copy(&self, from: Cursor) -> Part {
        match from {
            Cursor::Sessions(after) => self.copy_sessions(after),
            Cursor::Wills(after) => self.copy_wills(after),
            Cursor::Due(after) => self.copy_due(after),
            Cursor::Shared(after) => self.copy_shared(after),
            Cursor::Partitions(after) => self.copy_partitions(after),
        }
    }

    /// Adds the histories of the jobs in `entries`. Their delays are left out, because a new cluster has another time.
    pub fn with_attempts(&self, entries: Vec<BackupEntry>) -> Vec<BackupEntry> {
        let mut all = Vec::with_capacity(entries.len());
        for entry in entries {
            let histories = self.attempts_of(&entry);
            all.push(entry);
            all.extend(histories);
        }
        all
    }

    fn attempts_of(&self, entry: &BackupEntry) -> Option<BackupEntry> {
        let BackupEntry::Messages { key, queue: id, messages } = entry else { return None };
        let queue = self.queue(*id).filter(|queue| queue.attempted() > 0)?;
        let history = |position| (position, Attempts { retry_at: UnixMillis(0), ..queue.attempts(position) });
        let all = messages.iter().map(|message| history(message.position));
        let attempts = Vec::from_iter(all.filter(|(_, attempts)| attempts.deliveries > 0));
        (!attempts.is_empty()).then(|| BackupEntry::Attempts { key: key.clone(), queue: *id, attempts })
    }

    fn copy_sessions(&self, after: Option<(ClaimKey, Option<Arc<str>>)>) -> Part {
        let from = match &after {
            None => Bound::Unbounded,
            Some((key, None)) => Bound::Excluded(key),
            Some((key, Some(_))) => Bound::Included(key),
        };
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for (key, session) in self.sessions.range::<ClaimKey, _>((from, Bound::Unbounded)) {
            let Some(expiry) = self.lasts(key, session) else { continue };
            let begun = after.as_ref().filter(|(last, _)| last == key);
            let mut last = begun.and_then(|(_, filter)| filter.clone());
            if last.is_none() {
                entries.push(BackupEntry::Session { key: key.clone(), id: session.id, expiry });
                entries.extend(session.owner.map(|owner| BackupEntry::Owner { key: key.clone(), owner }));
                let note = self.note(NoteId::Session(session.id));
                entries.extend(note.cloned().map(BackupEntry::Note));
                bytes += ENTRY_BYTES + key.client.len() + note.map_or(0, |note| note.bytes() as usize);
            }
            while let Some(filters) = some_filters(session, last.as_ref()) {
                last = filters.last().map(|(filter, _)| filter.clone());
                bytes += ENTRY_BYTES + key.client.len() + filters.iter().map(|(it, _)| it.len()).sum::<usize>();
                entries.push(BackupEntry::Filters { key: key.clone(), filters });
                if bytes >= PART_BYTES {
                    return Part { entries, next: Some(Cursor::Sessions(Some((key.clone(), last)))) };
                }
            }
            if bytes >= PART_BYTES {
                return Part { entries, next: Some(Cursor::Sessions(Some((key.clone(), None)))) };
            }
        }
        Part { entries, next: Some(Cursor::Wills(None)) }
    }

    /// Session expiry after the connection ends, seconds. `None` if the session ends with it.
    pub(super) fn lasts(&self, key: &ClaimKey, session: &Session) -> Option<u32> {
        let asked = self.holder(key).map(|held| held.claim.session_expiry);
        asked.or(session.kept_for).filter(|expiry| *expiry > 0)
    }

    fn copy_wills(&self, after: Option<ClaimKey>) -> Part {
        let from = after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for (looked_at, (key, record)) in self.records.range::<ClaimKey, _>((from, Bound::Unbounded)).enumerate() {
            let held = record.held;
            let will = self.attached.get(&held.claim.by).and_then(|attached| attached.will.as_ref());
            if let Some(will) = will.filter(|_| !self.has_ended(held.claim.by.incarnation)) {
                let (message, delay) = (will.message.clone(), u64::from(will.delay) * 1000);
                bytes += ENTRY_BYTES + key.client.len() + message.len();
                entries.push(BackupEntry::Will { key: key.clone(), epoch: held.epoch, delay, message });
            }
            if bytes >= PART_BYTES || looked_at >= LOOK_AT {
                return Part { entries, next: Some(Cursor::Wills(Some(key.clone()))) };
            }
        }
        Part { entries, next: Some(Cursor::Due(None)) }
    }

    fn copy_due(&self, after: Option<ClaimKey>) -> Part {
        let from = after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for (key, will) in self.due_wills.range::<ClaimKey, _>((from, Bound::Unbounded)) {
            let (epoch, message, delay) = (will.epoch, will.message.clone(), will.at.saturating_sub(self.time));
            bytes += ENTRY_BYTES + key.client.len() + message.len();
            entries.push(BackupEntry::Will { key: key.clone(), epoch, delay, message });
            if bytes >= PART_BYTES {
                return Part { entries, next: Some(Cursor::Due(Some(key.clone()))) };
            }
        }
        Part { entries, next: (!self.queues.shared.is_empty()).then_some(Cursor::Shared(None)) }
    }

    fn copy_shared(&self, after: Option<(ClaimKey, ClientId)>) -> Part {
        let from = after.as_ref().map_or(Bound::Unbounded, |(key, _)| Bound::Included(key));
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for (key, shared) in self.queues.shared.range::<ClaimKey, _>((from, Bound::Unbounded)) {
            let begun =
                after.as_ref().filter(|(last, _)| last == key).map_or(Bound::Unbounded, |(_, it)| Bound::Excluded(it));
            for (client, session) in shared.members.range::<ClientId, _>((begun, Bound::Unbounded)) {
                entries.push(BackupEntry::Shared {
                    key: key.clone(),
                    id: shared.id,
                    member: (client.clone(), *session),
                });
                bytes += ENTRY_BYTES + key.client.len() + client.len();
                if bytes >= PART_BYTES {
                    return Part { entries, next: Some(Cursor::Shared(Some((key.clone(), client.clone())))) };
                }
            }
        }
        Part { entries, next: (!self.queues.partitions.is_empty()).then_some(Cursor::Partitions(None)) }
    }

    fn copy_partitions(&self, after: Option<ClaimKey>) -> Part {
        let from = after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let some = self.queues.partitions.range::<ClaimKey, _>((from, Bound::Unbounded)).take(PARTITIONS);
        let mut entries = Vec::new();
        for (key, partition) in some {
            let Some(saved) = self.save_partition(key, partition) else { continue };
            entries.push(BackupEntry::Partition { key: key.clone(), saved });
            if partition.options != PartitionOptions::default() {
                entries.push(BackupEntry::Options { key: key.clone(), options: partition.options });
            }
        }
        Part { next: entries.last().map(|last| Cursor::Partitions(Some(last.key().clone()))), entries }
    }

    /// Adds entries of a backup. `home` is the node that has the sessions' queues on its disk. Existing sessions and
    /// wills stay as they are, so the command may be repeated.
    pub(super) fn restore_entries(&mut self, home: Home, entries: Vec<BackupEntry>, queued: &mut Queued) -> Outcome {
        self.queues.is_restoring = self.has_queues();
        // That incarnation counts as ended. Sessions whose queue is not on its disk get another home, as after the
        // death of a node.
        self.expired.entry(home.incarnation.node).or_insert(home.incarnation.number);
        entries.into_iter().for_each(|entry| self.restore_entry(Some(home), entry, queued));
        Outcome::Done
    }

    pub(crate) fn restore_entry(&mut self, home: Option<Home>, entry: BackupEntry, queued: &mut Queued) {
        match entry {
            BackupEntry::Session { key, id, expiry } if id.0 < EPOCHS => self.take_session(key, id, expiry, home),
            BackupEntry::Owner { key, owner } => self.set_owner(&key, Some(owner)),
            BackupEntry::Note(note) => self.take_saved_note(note),
            BackupEntry::Filters { key, filters } => self.take_filters(&key, filters),
            BackupEntry::Will { key, epoch, delay, message } if epoch.0 < EPOCHS => {
                self.take_will(&key, epoch, delay, message);
            }
            BackupEntry::Shared { key, id, member: (client, session) } if id.0 < EPOCHS => {
                self.last_epoch = self.last_epoch.max(Epoch(id.0));
                self.add_shared(&key, Some(id));
                self.change_members(&key, |members| _ = members.insert(client, session));
            }
            BackupEntry::Messages { key, queue, messages } => {
                self.take_messages(&key, queue, messages, queued);
            }
            BackupEntry::Partition { key, saved } if saved.highest() < EPOCHS / 4 => self.take_partition(&key, saved),
            BackupEntry::Options { key, options } if options.dead_letters.is_none_or(|id| id.0 < EPOCHS) => {
                self.last_epoch.0 = options.dead_letters.map_or(0, |id| id.0).max(self.last_epoch.0);
                self.set_options(&key, options);
            }
            BackupEntry::Attempts { key, queue, attempts } => {
                if self.queue(queue).is_some_and(|queue| queue.owner == key) {
                    self.store_attempts(queue, attempts);
                }
            }
            // No cluster reaches this epoch, so the entry is invalid.
            BackupEntry::Session { .. }
            | BackupEntry::Will { .. }
            | BackupEntry::Shared { .. }
            | BackupEntry::Options { .. }
            | BackupEntry::Partition { .. } => {}
        }
    }

    fn take_session(&mut self, key: ClaimKey, id: SessionId, expiry: u32, home: Option<Home>) {
        self.last_epoch = self.last_epoch.max(Epoch(id.0));
        if self.sessions.contains_key(&key) || self.names.contains(&id) {
            return;
        }
        self.names.insert(id);
        self.add_queue(&key, id);
        let session = Session {
            id,
            subscriptions: Default::default(),
            home: None,
            kept_for: None,
            ends: None,
            owner: None,
            will_room: 0,
        };
        self.sessions.insert(key.clone(), Box::new(session));
        self.recount(key.broker, |tally| tally.sessions += 1);
        self.count_memory(key.broker, crate::footprint::of_session(&key.client), 0);
        self.keep(&key, Some(Keep { expiry: Some(expiry), home }));
    }

    fn take_messages(&mut self, key: &ClaimKey, id: QueueId, messages: Vec<StoredMessage>, queued: &mut Queued) {
        for StoredMessage { position, tag, body } in messages {
            if let Some(message) = QueuedMessage::decode(&body)
                && self
                    .queue(id)
                    .is_some_and(|queue| queue.owner == *key && (queue.next()..EPOCHS / 4).contains(&position))
            {
                self.queues.change(id, |queue| queue.put(position, &message));
                queued.add_stored(Key { queue: id, position }, tag, &body);
            }
        }
    }

    fn take_filters(&mut self, key: &ClaimKey, filters: Vec<Subscription>) {
        let changes = Vec::from_iter(filters.into_iter().map(|(filter, options)| (filter, Some(options))));
        self.change_subscriptions(key, &changes);
    }

    /// The old cluster's connections are lost, so the will is due after its delay.
    fn take_will(&mut self, key: &ClaimKey, epoch: Epoch, delay: u64, message: Bytes) {
        self.last_epoch = self.last_epoch.max(epoch);
        if self.due_wills.get(key).is_none_or(|will| will.epoch != epoch) {
            let delay = if self.sessions.contains_key(key) { delay } else { 0 };
            self.schedule_will(key, epoch, message, delay);
        }
    }
}

/// The session's next filters after `after`. `None` after the last one.
fn some_filters(session: &Session, after: Option<&Arc<str>>) -> Option<Vec<Subscription>> {
    let (mut filters, mut bytes) = (Vec::new(), 0);
    for (filter, options) in session.subscriptions.after(after) {
        bytes += filter.len() + ENTRY_BYTES;
        filters.push((filter.clone(), *options));
        if bytes >= FILTERS_BYTES {
            break;
        }
    }
    (!filters.is_empty()).then_some(filters)
}

#[cfg(test)]
mod tests;
