//! Each session reserves memory for the delayed will of its client.
//!
//! Nothing can refuse a will when its connection ends, so it must count before that. The reservation stays while the client is
//! offline. Otherwise new sessions could take the memory, and the client could not connect again.

use rookery_base::level::Level;
use serde::{Deserialize, Serialize};

use super::durable::Attached;
use crate::{ClaimKey, ShardState, Will, footprint};

/// A will fits the room of a shorter one within the same multiple of so many bytes. Many wills contain a time or an address.
const SIZE_STEP: usize = 32;

/// The reservations in a snapshot, in the order of its sessions. Empty if no session has one.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct WillRooms(Vec<u32>);

impl WillRooms {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Attached {
    /// The size of the largest will that can outlast this connection, or 0.
    pub(crate) fn delayed_will_bytes(&self) -> usize {
        let own = self.will.as_ref().filter(|will| will.is_delayed(self.expiry));
        let messages = own.map(|will| &will.message).into_iter().chain(self.forestalled.iter().map(|it| &it.message));
        messages.map(|message| message.len()).max().unwrap_or(0)
    }
}

impl ShardState {
    /// Whether `will` needs no more memory than the client already has. A will that is not delayed may also take the place of
    /// the current connection's.
    pub(crate) fn has_room_for_will(&self, key: &ClaimKey, will: &Will, session_expiry: u32) -> bool {
        let reserved = self.sessions.get(key).map_or(0, |session| session.will_room as usize);
        let holder = self.records.get(key).and_then(|record| self.attached.get(&record.held.claim.by));
        let current = holder.and_then(|holder| holder.will.as_ref()).filter(|_| !will.is_delayed(session_expiry));
        let room = reserved.max(current.map_or(0, |current| current.message.len()));
        will.message.len() <= room.next_multiple_of(SIZE_STEP)
    }

    /// Lets the client's session reserve room for a will of at least this size.
    pub(crate) fn reserve_will_room(&mut self, key: &ClaimKey, bytes: usize) {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        if self.level >= Level::BOUNDED_WILLS && self.sessions.get(key).is_some_and(|it| it.will_room < bytes) {
            self.set_will_room(key, bytes);
        }
    }

    /// The client's session needs no room for a will any more.
    pub(crate) fn free_will_room(&mut self, key: &ClaimKey) {
        self.set_will_room(key, 0);
    }

    fn set_will_room(&mut self, key: &ClaimKey, bytes: u32) {
        let Some(session) = self.sessions.get_mut(key).filter(|session| session.will_room != bytes) else { return };
        let (old, owner) = (session.will_memory(), session.owner);
        session.will_room = bytes;
        let new = footprint::of_delayed_will(bytes as usize);
        self.count_memory(key.broker, new, old);
        if let Some(owner) = owner {
            self.resize_wills(key.broker, owner, old, new);
        }
    }

    /// Reserves room for the wills that the shard has from earlier levels.
    pub(crate) fn reserve_for_stored_wills(&mut self) {
        let serving = self.attached.values().filter(|it| it.session.is_some());
        let connected = serving.map(|it| (it.key.clone(), it.delayed_will_bytes()));
        let waiting = self.due_wills.iter().map(|(key, will)| (key.clone(), will.message.len()));
        for (key, bytes) in Vec::from_iter(connected.chain(waiting)) {
            self.reserve_will_room(&key, bytes);
        }
    }

    pub(crate) fn will_rooms(&self) -> WillRooms {
        let all = self.sessions.values().map(|session| session.will_room);
        if all.clone().any(|bytes| bytes > 0) { WillRooms(all.collect()) } else { WillRooms::default() }
    }

    /// Does not count them.
    pub(crate) fn restore_will_rooms(&mut self, WillRooms(rooms): WillRooms) {
        self.sessions.values_mut().zip(rooms).for_each(|(session, bytes)| session.will_room = bytes);
    }
}
