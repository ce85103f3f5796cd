//! Tells the retained messages that a server's clients have deleted from those that the server has lost. PURE.
//!
//! Without a session, the link misses a deletion, and later finds only that the message is gone. A server usually loses its
//! messages all together. So if the server still has most of its messages, the link assumes that clients have deleted
//! the missing ones, and does not restore those.
//!
//! The own broker keeps its values all the same: a server also leaves out messages for which its queue has no room.

use std::collections::BTreeMap;

use rookery_base::topics::name_hash;
use rookery_metadata::Side;

use super::conflicts::value_of;

/// Most topics that are compared. The server gets a further one back.
const MAX_VALUES: usize = 1 << 18;

#[derive(Clone, Copy, Debug)]
struct Missing {
    /// The side whose client has written it.
    from: Side,
    value: u64,
    /// How often the own broker has sent it since.
    seen: u8,
}

/// The comparison of one pair of connections. Topics have their names at the server.
#[derive(Clone, Debug, Default)]
pub struct Deletions {
    /// The values that the server has had, and has not sent yet. After [`Deletions::decide`], the deleted ones.
    missing: BTreeMap<u64, Missing>,
    /// How many values of each side's clients the server still has.
    kept: [usize; 2],
    /// Whether the server has another value than the own broker gave it. It may have started from an older snapshot.
    may_be_outdated: bool,
}

impl Deletions {
    /// The server has had this retained message of the own broker.
    pub fn expect(&mut self, from: Side, topic: &str, payload: &[u8]) {
        if self.missing.len() < MAX_VALUES {
            self.missing.insert(name_hash(topic), Missing { from, value: value_of(payload), seen: 0 });
        }
    }

    pub fn is_empty(&self) -> bool {
        self.missing.is_empty()
    }

    /// The topic has a new message.
    pub fn forget(&mut self, topic: &str) {
        if !self.is_empty() {
            self.missing.remove(&name_hash(topic));
        }
    }

    /// The server has this retained message.
    pub fn on_stored(&mut self, topic: &str, payload: &[u8]) {
        let Some(Missing { from, value, .. }) = self.missing.remove(&name_hash(topic)) else { return };
        if value == value_of(payload) {
            self.kept[from as usize] += 1;
        } else {
            self.may_be_outdated |= from == Side::Local;
        }
    }

    /// The server has sent all its retained messages. `is_durable`: it loses none. Returns whether it has lost some.
    pub fn decide(&mut self, is_durable: bool) -> bool {
        let [has_ours, has_theirs] = Side::BOTH
            .map(|side| self.kept[side as usize] >= self.missing.values().filter(|it| it.from == side).count().max(1));
        // The server's clients may publish their values again after a restart, so these say nothing about ours.
        let are_deleted = [has_ours && !self.may_be_outdated, has_ours || has_theirs || is_durable];
        let before = self.missing.len();
        self.missing.retain(|_, it| are_deleted[it.from as usize]);
        self.missing.len() < before
    }

    /// Whether this retained message of the own broker is left out. The stored one comes once for each of so many
    /// filters. A further one is a new publish.
    pub fn is_deleted(&mut self, topic: &str, payload: &[u8], filters: usize) -> bool {
        self.missing.get_mut(&name_hash(topic)).is_some_and(|it| {
            it.seen = it.seen.saturating_add(1);
            it.value == value_of(payload) && usize::from(it.seen) <= filters
        })
    }
}
