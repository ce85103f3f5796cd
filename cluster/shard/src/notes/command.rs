//! The commands about notes, and their outcomes. All but `Change` may be retried.
//! Variants and fields are only ever appended.

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::ids::{BrokerId, ClientId, Incarnation, SessionId};
use serde::{Deserialize, Serialize};

use super::{Keeper, Note, NoteId};
use crate::{Outcome, ShardLimits};

/// A command about the notes of one broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoteCommand {
    /// The broker.
    pub broker: BrokerId,
    /// The bytes that its notes may have in this shard.
    pub room: u64,
    /// What to do.
    pub action: NoteAction,
}

/// A change of a note's fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    /// Sets the field with this name.
    Set(String, Bytes),
    /// Removes the fields whose names begin with this.
    Clear(String),
}

/// What a [`NoteCommand`] does. Where `by` is not the note's keeper, or cannot become it, the command is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoteAction {
    /// Adds the note if it is missing, and makes `by` its keeper. For a session, `by` must hold the claim on `client`, and
    /// gets the `first` subscriptions if they fit. Answered by [`NoteOutcome::Opened`].
    Open {
        id: NoteId,
        by: Keeper,
        client: ClientId,
        label: Option<Arc<str>>,
        is_lossless: bool,
        edits: Vec<Edit>,
        first: Option<Subscribing>,
    },
    /// Reads the subscriptions `after` this filter. Answered by `Outcome::Subscriptions`.
    Filters { id: SessionId, after: Option<Arc<str>> },
    /// The keeper changes fields.
    Edit { id: NoteId, by: Keeper, edits: Vec<Edit> },
    /// The keeper ends the session, unless another connection has claimed it.
    End { id: NoteId, by: Keeper },
    /// The keeper is done. Its last `edits` count if they fit.
    Leave { id: NoteId, by: Keeper, edits: Vec<Edit> },
    /// Changes those of these sessions that still exist. Answered by [`NoteOutcome::Changed`].
    Change(Vec<SessionId>, SessionChange),
    /// `by` deals with a note without a session, if its keeper is still at `from`. Answered by [`NoteOutcome::Taken`].
    Take { id: NoteId, from: Option<Incarnation>, by: Incarnation, edits: Vec<Edit> },
    /// The keeper was told that the session has ended.
    Told(NoteId),
    /// Removes notes without a session.
    Remove(Vec<NoteId>),
}

impl NoteAction {
    /// The bytes of the fields that it sets, in all notes together.
    pub fn written_bytes(&self) -> u64 {
        let (edits, notes) = match self {
            Self::Open { edits, .. }
            | Self::Edit { edits, .. }
            | Self::Leave { edits, .. }
            | Self::Take { edits, .. } => (edits, 1),
            Self::Change(ids, SessionChange::Edit(edits) | SessionChange::Close(edits)) => (edits, ids.len()),
            Self::Change(..) | Self::Filters { .. } | Self::End { .. } | Self::Told(_) | Self::Remove(_) => return 0,
        };
        let bytes = edits.iter().map(|edit| match edit {
            Edit::Set(name, value) => name.len() + value.len(),
            Edit::Clear(_) => 0,
        });
        (notes * bytes.sum::<usize>()) as u64
    }
}

/// What anybody can do to a session with a note, whether a connection serves it or not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionChange {
    /// Changes fields.
    Edit(Vec<Edit>),
    /// Adds the subscriptions that it lacks.
    Subscribe(Subscribing),
    /// Ends these subscriptions; `None`: all.
    Unsubscribe(Option<Vec<Arc<str>>>),
    /// Ends the session. The edits count if they fit.
    Close(Vec<Edit>),
}

/// New subscriptions, and their limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscribing {
    /// Their filters.
    pub filters: Vec<Arc<str>>,
    /// The options of each.
    pub options: u64,
    /// Most subscriptions of one session.
    pub most: usize,
    /// What the broker may have in the shard.
    pub limits: ShardLimits,
}

/// What a [`NoteCommand`] has done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoteOutcome {
    /// The note as it is now, and the first answer to [`NoteAction::Filters`] if it has a session.
    Opened(Note, Option<Outcome>),
    /// The note as it is now.
    Taken(Note),
    /// Sessions were changed.
    Changed {
        /// Those that existed, with their clients and keepers.
        sessions: Vec<(SessionId, ClientId, Option<Keeper>)>,
        /// Whether others are unchanged because of a limit.
        is_over_limit: bool,
        /// The version of the shard's filters.
        version: u64,
    },
}
