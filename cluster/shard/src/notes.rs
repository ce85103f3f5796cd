//! Notes: what a feature stores with a session or a connection ([why](../../../docs/internals/hubs.md#notes)). The shard
//! does not read their fields. A note outlives its session until a node has dealt with the end.
//!
//! `command` has the commands, `apply` carries them out, and `table` keeps the notes with their indexes.

mod apply;
mod command;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::ids::{BrokerId, ClientId, Epoch, Incarnation, SessionId};
use serde::{Deserialize, Serialize};

pub use self::command::{Edit, NoteAction, NoteCommand, NoteOutcome, SessionChange, Subscribing};
pub(super) use self::table::Notes;
use super::{ClaimKey, ShardState};
use crate::sessions::durable::Session;

/// Identifies a note in its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NoteId {
    /// It belongs to this session.
    Session(SessionId),
    /// It belongs to a connection without a session. The number is random.
    Connection(u64),
}

/// The task that looks after a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keeper {
    /// Its node's incarnation. The proposer of [`NoteAction::Take`] checks whether that has ended.
    pub incarnation: Incarnation,
    /// The epoch of its claim on the session, or 0.
    pub epoch: Epoch,
}

/// Whether the session of a note goes on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// It does.
    #[default]
    Open,
    /// It has ended, or there never was one.
    Ended,
    /// It has ended because its queue had to drop a message.
    Overflowed,
}

/// What is stored with a session or a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    /// The client.
    pub key: ClaimKey,
    /// A name by which the session can be found. Sessions may share it.
    pub label: Option<Arc<str>>,
    /// The content.
    pub fields: BTreeMap<String, Bytes>,
    /// Whether the session ends instead of losing a message to a full queue.
    pub is_lossless: bool,
    /// See [`Stage`].
    pub stage: Stage,
    /// `None` after [`NoteAction::Leave`].
    pub keeper: Option<Keeper>,
    /// Whether the keeper has yet to be told that an overflow or a [`SessionChange::Close`] has ended the session.
    pub is_unaware: bool,
    /// Whether [`NoteAction::Take`] has chosen the keeper.
    pub is_taken: bool,
    /// How many connections were replaced as keepers without having left. The fields may lack their last changes.
    pub lost_keepers: u32,
    /// The filters that have changed between the last claim and its [`NoteAction::Open`]. The claim's worker may not know.
    pub unseen: BTreeSet<Arc<str>>,
}

/// Which sessions with a note are wanted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Among {
    /// All of a broker.
    All,
    /// That of this client.
    Client(ClientId),
    /// Those with this label.
    Label(Arc<str>),
    /// Those that have exactly this filter.
    Filter(Arc<str>),
}

/// What some notes without a session have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Leftover {
    /// Their broker.
    pub broker: BrokerId,
    /// The incarnation of their keepers.
    pub keeper: Option<Incarnation>,
    /// See [`Note::is_unaware`].
    pub is_unaware: bool,
}

/// A session and its note.
#[derive(Clone, Copy, Debug)]
pub struct Noted<'a> {
    /// The session's ID.
    pub id: SessionId,
    /// The note.
    pub note: &'a Note,
    session: &'a Session,
}

impl Noted<'_> {
    /// The session's filters.
    pub fn filters(&self) -> impl Iterator<Item = &Arc<str>> {
        self.session.subscriptions.keys()
    }

    /// The options of its subscription to `filter`.
    pub fn options(&self, filter: &str) -> Option<u64> {
        self.session.subscriptions.get(filter).copied()
    }
}

impl ShardState {
    /// The note with this ID.
    pub fn note(&self, id: NoteId) -> Option<&Note> {
        self.notes.get(id)
    }

    /// The wanted sessions with client IDs `after` this one, sorted by client ID.
    pub fn noted(&self, broker: BrokerId, among: &Among, after: &str) -> impl Iterator<Item = Noted<'_>> {
        self.notes.find(broker, among, after).filter_map(|id| {
            let note = self.note(NoteId::Session(id))?;
            Some(Noted { id, note, session: self.sessions.get(&note.key)? })
        })
    }

    /// All notes without a session.
    pub fn leftovers(&self) -> &BTreeMap<Leftover, BTreeSet<NoteId>> {
        self.notes.leftovers()
    }

    /// The number of sessions with a note and without a connection. It looks only at the connected ones.
    pub fn noted_away(&self) -> usize {
        let open = self.notes.all().len() - self.notes.leftovers().values().map(BTreeSet::len).sum::<usize>();
        if open == 0 {
            return 0;
        }
        let served = self.attached.values().filter_map(|it| self.notes.get(NoteId::Session(it.session?.0)));
        open.saturating_sub(served.filter(|note| note.stage == Stage::Open).count())
    }
}
