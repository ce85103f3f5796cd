//! Receives the interest of one peer's incarnation.

use std::collections::VecDeque;

use rookery_base::ids::NodeId;
use rookery_shard::worker_api::Holder;

use super::workers::Workers;
use super::{Content, Link, Message};

#[derive(Default)]
pub(super) struct Inbound {
    link: Option<Link>,
    /// Whether this link has delivered a message.
    begun: bool,
    last: u64,
    /// (token, message): the message is acknowledged after all workers have seen the token.
    waiting: VecDeque<(u64, u64)>,
    /// The token of the first snapshot.
    first: Option<u64>,
}

/// A message was missing or out of order.
#[derive(Debug)]
pub(super) struct Broken;

impl Inbound {
    pub(super) fn on_opened(&mut self, link: Link) {
        if self.link.is_none_or(|old| old < link) {
            self.link = Some(link);
            self.begun = false;
            // The new link's first message will acknowledge what the old link delivered.
            self.waiting.clear();
        }
    }

    /// Handles a message of the peer. Ignores messages of a link that was replaced.
    pub(super) fn on_received(
        &mut self,
        peer: NodeId,
        link: Link,
        message: Message,
        workers: &mut Workers,
    ) -> Result<(), Broken> {
        if self.link != Some(link) {
            return Ok(());
        }
        let holder = Holder::Peer(peer);
        match message.content {
            Content::Snapshot(all) if !self.begun => {
                if self.first.is_none() {
                    // All workers must learn about a new peer, even if it has no subscribers yet.
                    workers.clear(holder);
                }
                workers.replace(holder, all);
            }
            _ if self.begun && message.seq <= self.last => {}
            Content::Changes(changes) if self.is_next(message.seq) => workers.change(holder, changes),
            Content::Snapshot(_) | Content::Changes(_) => {
                self.link = None;
                return Err(Broken);
            }
        }
        self.last = if self.begun { self.last.max(message.seq) } else { message.seq };
        self.begun = true;
        let token = workers.due();
        self.first.get_or_insert(token);
        self.waiting.push_back((token, self.last));
        Ok(())
    }

    /// Whether a new link may begin with changes.
    pub(super) fn has_snapshot(&self) -> bool {
        self.first.is_some()
    }

    /// The first changes of a link repeat all that was not acknowledged, so messages may be missing before them.
    fn is_next(&self, seq: u64) -> bool {
        if self.begun { seq - 1 == self.last } else { self.has_snapshot() && seq > self.last }
    }

    /// The link, and the last message that may be acknowledged on it now.
    pub(super) fn acknowledge(&mut self, seen_through: u64) -> Option<(Link, u64)> {
        let mut through = None;
        while let Some((token, seq)) = self.waiting.front()
            && *token <= seen_through
        {
            through = Some(*seq);
            self.waiting.pop_front();
        }
        self.link.zip(through)
    }

    /// Whether all workers have applied a snapshot of this peer.
    pub(super) fn complete(&self, seen_through: u64) -> bool {
        self.first.is_some_and(|token| token <= seen_through)
    }
}
