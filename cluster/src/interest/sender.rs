//! Sends this node's interest to one peer's incarnation.

use std::collections::VecDeque;

use rookery_shard::worker_api::Need;

use super::{Changes, Content, IN_FLIGHT, Interest, Interests, Link, Message};

/// Most bytes of changes that are kept for a peer that acknowledges nothing, while there is no link. After more, the next
/// link begins with a snapshot.
const MISSED_BYTES: usize = 32 << 20;
/// What a change takes besides its filter, bytes.
const CHANGE_BYTES: usize = 96;

#[derive(Default)]
pub(super) struct Sender {
    link: Option<Link>,
    /// The last message before this link. Earlier messages do not count as unacknowledged.
    base: u64,
    sent: u64,
    acknowledged: u64,
    /// The message with the last snapshot, as long as all later changes are acknowledged or kept.
    snapshot: Option<u64>,
    /// The changes that were sent and not acknowledged, by their messages.
    in_flight: VecDeque<(u64, Changes)>,
    /// Changes since `sent`.
    changed: Changes,
    /// Size of the changes since the last acknowledgement.
    missed_bytes: usize,
}

impl Sender {
    /// The message whose acknowledgement means that the peer knows everything up to now.
    pub(super) fn due(&self) -> u64 {
        self.sent + u64::from(self.link.is_none() || !self.changed.is_empty())
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    pub(super) fn change(&mut self, interest: &Interest, need: Option<Need>) {
        if self.snapshot.is_some() && self.changed.insert(interest.clone(), need).is_none() {
            self.missed_bytes += CHANGE_BYTES + interest.filter.len();
        }
        if self.link.is_none() && self.missed_bytes > MISSED_BYTES {
            (self.snapshot, self.in_flight, self.changed, self.missed_bytes) = Default::default();
        }
    }

    /// Begins a new link with what the peer may have missed, or else with a snapshot.
    pub(super) fn on_connected(&mut self, link: Link, resumes: bool, all: &Interests) -> Message {
        self.link = Some(link);
        self.base = self.sent;
        if resumes && self.snapshot.is_some_and(|seq| seq <= self.acknowledged) {
            // A union keeps the values of its first map, and takes as long as the smaller one.
            while let Some((_, earlier)) = self.in_flight.pop_back() {
                self.changed = std::mem::take(&mut self.changed).union(earlier);
            }
            return self.next_changes();
        }
        (self.in_flight, self.changed, self.missed_bytes) = Default::default();
        self.snapshot = Some(self.sent + 1);
        self.next(Content::Snapshot(all.clone()))
    }

    pub(super) fn on_disconnected(&mut self, link: Link) {
        if self.link == Some(link) {
            self.link = None;
        }
    }

    pub(super) fn on_acknowledged(&mut self, link: Link, through: u64) {
        // An acknowledgement on an older link may concern a snapshot that the new link repeats. It is still true, but
        // the new link brings its own.
        if self.link == Some(link) && through <= self.sent {
            self.acknowledged = self.acknowledged.max(through);
            self.in_flight.retain(|(seq, _)| *seq > through);
            self.missed_bytes = 0;
        }
    }

    /// The next message with changes, unless too many messages are unacknowledged.
    pub(super) fn pump(&mut self) -> Option<(Link, Message)> {
        let link = self.link?;
        if self.changed.is_empty() || self.sent - self.acknowledged.max(self.base) >= IN_FLIGHT {
            return None;
        }
        Some((link, self.next_changes()))
    }

    fn next_changes(&mut self) -> Message {
        let changes = std::mem::take(&mut self.changed);
        self.in_flight.push_back((self.sent + 1, changes.clone()));
        self.next(Content::Changes(changes))
    }

    fn next(&mut self, content: Content) -> Message {
        self.sent += 1;
        Message { seq: self.sent, content }
    }
}
