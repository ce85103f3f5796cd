//! Applies the commands about notes, and lets notes follow their sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rookery_base::ids::{BrokerId, Epoch, Incarnation, QueueId, SessionId};

use super::{Edit, Keeper, Note, NoteAction, NoteCommand, NoteId, NoteOutcome, SessionChange, Stage, Subscribing};
use crate::{ClaimKey, Outcome, Refusal, ShardState, footprint};

fn answer(outcome: NoteOutcome) -> Outcome {
    Outcome::Note(Box::new(outcome))
}

impl Note {
    fn pass_to(&mut self, keeper: Keeper) {
        let is_lost = self.keeper.replace(keeper).is_some_and(|earlier| earlier != keeper) && !self.is_taken;
        self.lost_keepers = self.lost_keepers.saturating_add(is_lost.into());
    }
}

impl ShardState {
    pub(crate) fn apply_to_notes(
        &mut self,
        NoteCommand { broker, room, action }: NoteCommand,
    ) -> Result<Outcome, Refusal> {
        match action {
            NoteAction::Open { id, by, client, label, is_lossless, edits, first } => {
                let new = Note { key: ClaimKey { broker, client }, label, is_lossless, ..Note::default() };
                let note = self.open_note((id, by), new, &edits, room)?;
                if let (NoteId::Session(_), Some(first)) = (id, first) {
                    let _ = self.change_session((id, note.clone()), &SessionChange::Subscribe(first), room);
                }
                let session = self.sessions.get(&note.key).filter(|session| id == NoteId::Session(session.id));
                return Ok(answer(NoteOutcome::Opened(note, session.map(|session| session.page(None)))));
            }
            NoteAction::Filters { id, after } => {
                let note = self.note_if(broker, NoteId::Session(id), |note| note.stage == Stage::Open)?;
                return Ok(self.sessions.get(&note.key).ok_or(Refusal::Superseded)?.page(after.as_ref()));
            }
            NoteAction::Edit { id, by, edits } => self.edit_note(id, self.kept_by(broker, id, by)?, &edits, room)?,
            NoteAction::End { id, by } => {
                let note = self.kept_by(broker, id, by)?;
                if note.stage == Stage::Open && self.holder(&note.key).is_none_or(|held| held.epoch == by.epoch) {
                    self.end_session(&note.key);
                }
            }
            NoteAction::Leave { id, by, edits } => {
                let note = Note { keeper: None, ..self.kept_by(broker, id, by)? };
                self.edit_note(id, note.clone(), &edits, room).unwrap_or_else(|_| self.put_note(id, note));
            }
            NoteAction::Change(ids, change) => return Ok(self.change_sessions((broker, room), ids, &change)),
            NoteAction::Take { id, from, by, edits } => return self.take_note((broker, id), (from, by), &edits),
            NoteAction::Told(id) => {
                self.put_note(id, Note { is_unaware: false, ..self.note_if(broker, id, |_| true)? })
            }
            NoteAction::Remove(ids) => {
                for id in ids {
                    if self.note(id).is_some_and(|note| note.key.broker == broker && note.stage != Stage::Open) {
                        self.remove_note(id);
                    }
                }
            }
        }
        Ok(Outcome::Done)
    }

    fn note_if(&self, broker: BrokerId, id: NoteId, is_meant: impl Fn(&Note) -> bool) -> Result<Note, Refusal> {
        self.note(id).filter(|note| note.key.broker == broker && is_meant(note)).cloned().ok_or(Refusal::Superseded)
    }

    fn kept_by(&self, broker: BrokerId, id: NoteId, by: Keeper) -> Result<Note, Refusal> {
        self.note_if(broker, id, |note| note.keeper == Some(by) && !note.is_taken)
    }

    fn edit_note(&mut self, id: NoteId, mut note: Note, edits: &[Edit], room: u64) -> Result<(), Refusal> {
        note.edit(edits);
        self.notes.has_room(id, &note, room).then(|| self.put_note(id, note)).ok_or(Refusal::QuotaExceeded)
    }

    pub(crate) fn remove_note(&mut self, id: NoteId) {
        if let Some(note) = self.notes.remove(id) {
            self.count_memory(note.key.broker, 0, footprint::of_note(note.bytes()));
        }
    }

    pub(crate) fn put_note(&mut self, id: NoteId, note: Note) {
        let replaced = self.note(id).map(Note::bytes);
        let is_new = replaced.is_none();
        self.count_memory(note.key.broker, footprint::of_note(note.bytes()), replaced.map_or(0, footprint::of_note));
        let session = self.sessions.get(&note.key).filter(|session| is_new && id == NoteId::Session(session.id));
        self.queues.news.has_leftovers |= note.stage != Stage::Open;
        self.notes.put(id, note);
        if let Some(session) = session {
            session.subscriptions.keys().for_each(|filter| self.notes.set_filter(session.id, filter, true));
        }
    }

    fn open_note(&mut self, (id, by): (NoteId, Keeper), new: Note, edits: &[Edit], room: u64) -> Result<Note, Refusal> {
        let (broker, key) = (new.key.broker, &new.key);
        let (may_open, stage) = match id {
            NoteId::Session(session) => {
                let holds = self.holder(key).is_some_and(|held| held.epoch == by.epoch);
                (holds && self.sessions.get(key).is_some_and(|it| it.id == session), Stage::Open)
            }
            NoteId::Connection(_) => (self.note(id).is_none(), Stage::Ended),
        };
        // A repetition must not undo later edits.
        if may_open && self.note(id).is_none_or(|note| note.keeper != Some(by)) {
            let mut note = self.note(id).cloned().unwrap_or(Note { stage, ..new });
            note.pass_to(by);
            self.edit_note(id, note, edits, room)?;
        }
        self.kept_by(broker, id, by)
            .and_then(|note| if note.stage == stage { Ok(note) } else { Err(Refusal::Superseded) })
    }

    fn take_note(
        &mut self,
        (broker, id): (BrokerId, NoteId),
        (from, by): (Option<Incarnation>, Incarnation),
        edits: &[Edit],
    ) -> Result<Outcome, Refusal> {
        let mut note = self.note_if(broker, id, |note| {
            let keeper = note.keeper.map(|keeper| keeper.incarnation);
            note.stage != Stage::Open && (keeper == from || note.is_taken && keeper == Some(by))
        })?;
        note.pass_to(Keeper { incarnation: by, epoch: Epoch(0) });
        (note.is_taken, note.is_unaware) = (true, false);
        note.edit(edits);
        self.put_note(id, note.clone());
        Ok(answer(NoteOutcome::Taken(note)))
    }

    fn change_sessions(
        &mut self,
        (broker, room): (BrokerId, u64),
        ids: Vec<SessionId>,
        change: &SessionChange,
    ) -> Outcome {
        let (mut sessions, mut is_over_limit) = (Vec::new(), false);
        for id in ids {
            let Ok(note) = self.note_if(broker, NoteId::Session(id), |note| note.stage == Stage::Open) else {
                continue;
            };
            let session = (id, note.key.client.clone(), note.keeper);
            match self.change_session((NoteId::Session(id), note), change, room) {
                Ok(()) => sessions.push(session),
                Err(_) => is_over_limit = true,
            }
        }
        answer(NoteOutcome::Changed { sessions, is_over_limit, version: self.queues.filters_version })
    }

    fn change_session(
        &mut self,
        (id, mut note): (NoteId, Note),
        change: &SessionChange,
        room: u64,
    ) -> Result<(), Refusal> {
        let key = note.key.clone();
        let session = self.sessions.get(&key).filter(|it| id == NoteId::Session(it.id)).ok_or(Refusal::Superseded)?;
        let has = |filter: &&Arc<str>| session.subscriptions.contains_key(*filter);
        let ended = |filter: &Arc<str>| (filter.clone(), None);
        let changes: Vec<_> = match change {
            SessionChange::Edit(edits) => return self.edit_note(id, note, edits, room),
            SessionChange::Close(edits) => {
                let _ = self.edit_note(id, note, edits, room);
                self.end_note(id, Stage::Ended, true);
                self.end_session(&key);
                return Ok(());
            }
            SessionChange::Unsubscribe(None) => session.subscriptions.keys().map(ended).collect(),
            SessionChange::Unsubscribe(Some(filters)) => filters.iter().filter(has).map(ended).collect(),
            SessionChange::Subscribe(Subscribing { filters, options, most, limits }) => {
                let new = BTreeSet::from_iter(filters.iter().filter(|filter| !has(filter)));
                let changes = Vec::from_iter(new.into_iter().map(|filter| (filter.clone(), Some(*options))));
                let are_too_many = changes.len() > most.saturating_sub(session.subscriptions.len());
                if are_too_many || !self.has_room_to_subscribe(&key, session, &changes, Some(*limits)) {
                    return Err(Refusal::QuotaExceeded);
                }
                changes
            }
        };
        if self.holder(&key).is_some_and(|held| note.keeper.is_none_or(|keeper| keeper.epoch != held.epoch)) {
            note.unseen.extend(changes.iter().map(|(filter, _)| filter.clone()));
            self.edit_note(id, note, &[], room)?;
        }
        self.change_subscriptions(&key, &changes);
        Ok(())
    }

    /// A connection has claimed the session. Its worker reads all subscriptions.
    pub(crate) fn clear_unseen(&mut self, session: SessionId) {
        if let Some(note) = self.note(NoteId::Session(session)).filter(|note| !note.unseen.is_empty()) {
            self.put_note(NoteId::Session(session), Note { unseen: BTreeSet::new(), ..note.clone() });
        }
    }

    /// The session of this note, if there is such a note, ends now.
    pub(crate) fn end_note(&mut self, id: NoteId, stage: Stage, is_unaware: bool) {
        if let Some(note) = self.note(id).filter(|note| note.stage == Stage::Open) {
            self.put_note(id, Note { stage, is_unaware, ..note.clone() });
        }
    }

    /// This queue has dropped a message because of a limit. Returns whether its session has ended for that.
    pub(crate) fn end_if_lossless(&mut self, queue: QueueId) -> bool {
        let id = NoteId::Session(SessionId(queue.0));
        let Some(key) = self.note(id).filter(|note| note.is_lossless).map(|note| note.key.clone()) else {
            return false;
        };
        self.end_note(id, Stage::Overflowed, true);
        // A session with a note has no home that could be told.
        self.end_session(&key);
        true
    }

    /// Takes the notes of a snapshot, after its sessions.
    pub(crate) fn restore_notes(&mut self, notes: BTreeMap<NoteId, Note>) {
        notes.into_iter().for_each(|(id, note)| self.put_note(id, note));
    }

    /// Takes a note of a backup, after its session. A lossless session ends, because the backup lacks later messages.
    pub(crate) fn take_saved_note(&mut self, note: Note) {
        let session = self.sessions.get(&note.key).map(|session| session.id);
        let Some(id) = session.map(NoteId::Session).filter(|id| self.note(*id).is_none()) else { return };
        let (key, is_lossless, lost_keepers) =
            (note.key.clone(), note.is_lossless, note.lost_keepers.saturating_add(1));
        self.put_note(id, Note { keeper: None, lost_keepers, stage: Stage::Open, ..note });
        if is_lossless {
            self.end_session(&key);
        }
    }
}
