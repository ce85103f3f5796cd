//! Sends this node's interest to one peer's incarnation.

use std::collections::BTreeMap;

use super::{Content, IN_FLIGHT, Interest, Interests, Link, Message};
use crate::handle::Need;

#[derive(Default)]
pub(super) struct Sender {
    link: Option<Link>,
    /// The last message before this link's snapshot. Earlier messages do not count as unacknowledged.
    base: u64,
    sent: u64,
    acknowledged: u64,
    /// Changes since `sent`, while there is a link. Without a link, the next snapshot contains them.
    changed: BTreeMap<Interest, Option<Need>>,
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
        if self.link.is_some() {
            self.changed.insert(interest.clone(), need);
        }
    }

    /// Begins a new link with a snapshot.
    pub(super) fn on_connected(&mut self, link: Link, all: &Interests) -> Message {
        self.link = Some(link);
        self.base = self.sent;
        self.changed.clear();
        self.next(Content::Snapshot(all.clone()))
    }

    pub(super) fn on_disconnected(&mut self, link: Link) {
        if self.link == Some(link) {
            self.link = None;
            self.changed.clear();
        }
    }

    pub(super) fn on_acknowledged(&mut self, link: Link, through: u64) {
        // An acknowledgement on an older link may concern a snapshot that the new link repeats. It is still true, but
        // the new link brings its own.
        if self.link == Some(link) && through <= self.sent {
            self.acknowledged = self.acknowledged.max(through);
        }
    }

    /// The next message with changes, unless too many messages are unacknowledged.
    pub(super) fn pump(&mut self) -> Option<(Link, Message)> {
        let link = self.link?;
        if self.changed.is_empty() || self.sent - self.acknowledged.max(self.base) >= IN_FLIGHT {
            return None;
        }
        let changes = std::mem::take(&mut self.changed);
        Some((link, self.next(Content::Changes(changes))))
    }

    fn next(&mut self, content: Content) -> Message {
        self.sent += 1;
        Message { seq: self.sent, content }
    }
}
