//! The notes of a shard, and what is derived from them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use rookery_base::ids::{BrokerId, ClientId, SessionId};
use rookery_base::limits::NOTE_BYTES;

use super::{Among, Edit, Leftover, Note, NoteId, Stage};

/// What a note and each of its fields count besides their texts, bytes.
const NOTE_OVERHEAD: usize = 256;
const FIELD_OVERHEAD: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Notes {
    all: BTreeMap<NoteId, Note>,
    /// The sessions of the open notes. It has no entries for [`Among::Client`].
    index: BTreeMap<(BrokerId, Among, ClientId), SessionId>,
    leftovers: BTreeMap<Leftover, BTreeSet<NoteId>>,
    bytes: BTreeMap<BrokerId, u64>,
}

impl Note {
    /// What it counts against the limits.
    pub(crate) fn bytes(&self) -> u64 {
        let fields: usize = self.fields.iter().map(|(name, value)| name.len() + value.len() + FIELD_OVERHEAD).sum();
        let unseen: usize = self.unseen.iter().map(|filter| filter.len() + FIELD_OVERHEAD).sum();
        (NOTE_OVERHEAD + self.key.client.len() + self.label.as_deref().map_or(0, str::len) + fields + unseen) as u64
    }

    /// Changes its fields.
    pub fn edit(&mut self, edits: &[Edit]) {
        for edit in edits {
            match edit {
                Edit::Set(name, value) => _ = self.fields.insert(name.clone(), value.clone()),
                Edit::Clear(prefix) => self.fields.retain(|name, _| !name.starts_with(prefix)),
            }
        }
    }

    fn leftover(&self) -> Option<Leftover> {
        let (broker, keeper) = (self.key.broker, self.keeper.map(|keeper| keeper.incarnation));
        (self.stage != Stage::Open).then_some(Leftover { broker, keeper, is_unaware: self.is_unaware })
    }

    fn index_keys(&self) -> impl Iterator<Item = (BrokerId, Among, ClientId)> {
        let among = self.label.clone().map(Among::Label).into_iter().chain([Among::All]);
        among.map(|among| (self.key.broker, among, self.key.client.clone()))
    }
}

impl Notes {
    pub fn all(&self) -> &BTreeMap<NoteId, Note> {
        &self.all
    }

    pub fn get(&self, id: NoteId) -> Option<&Note> {
        self.all.get(&id)
    }

    pub fn leftovers(&self) -> &BTreeMap<Leftover, BTreeSet<NoteId>> {
        &self.leftovers
    }

    pub fn find(&self, broker: BrokerId, among: &Among, after: &str) -> impl Iterator<Item = SessionId> {
        let (among, range) = match among {
            Among::Client(client) => {
                let only = Bound::Included((broker, Among::All, client.clone()));
                (&Among::All, (only.clone(), only))
            }
            _ => (among, (Bound::Excluded((broker, among.clone(), after.into())), Bound::Unbounded)),
        };
        self.index.range(range).take_while(move |(key, _)| (key.0, &key.1) == (broker, among)).map(|(_, id)| *id)
    }

    /// Whether `note` may take the place of `id`. One that does not grow always may.
    pub fn has_room(&self, id: NoteId, note: &Note, room: u64) -> bool {
        let (before, now) = (self.get(id).map_or(0, Note::bytes), note.bytes());
        now <= before || now <= NOTE_BYTES && self.bytes.get(&note.key.broker).unwrap_or(&0) + now - before <= room
    }

    /// Adds or replaces a note. See [`Notes::set_filter`] for the filters of its session.
    pub fn put(&mut self, id: NoteId, note: Note) {
        self.remove(id);
        *self.bytes.entry(note.key.broker).or_default() += note.bytes();
        if let Some(leftover) = note.leftover() {
            self.leftovers.entry(leftover).or_default().insert(id);
        } else if let NoteId::Session(session) = id {
            self.index.extend(note.index_keys().map(|key| (key, session)));
        }
        self.all.insert(id, note);
    }

    pub fn remove(&mut self, id: NoteId) -> Option<Note> {
        let note = self.all.remove(&id)?;
        let left = self.bytes.remove(&note.key.broker).unwrap_or(0) - note.bytes();
        self.bytes.extend((left > 0).then_some((note.key.broker, left)));
        match note.leftover() {
            None => note.index_keys().for_each(|key| _ = self.index.remove(&key)),
            Some(leftover) => {
                if self.leftovers.get_mut(&leftover).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
                    self.leftovers.remove(&leftover);
                }
            }
        }
        Some(note)
    }

    /// A session, which may have no note, has got a filter or has lost it.
    pub fn set_filter(&mut self, session: SessionId, filter: &Arc<str>, has_it: bool) {
        let Some(Note { key, .. }) = self.get(NoteId::Session(session)) else { return };
        let key = (key.broker, Among::Filter(filter.clone()), key.client.clone());
        _ = if has_it { self.index.insert(key, session) } else { self.index.remove(&key) };
    }
}
