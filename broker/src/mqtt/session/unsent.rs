//! Messages that a session has dropped from its queue. The core takes them, to count and report them.

use rookery_base::clock::Moment;

use super::message::Kept;
use super::{Dropped, Message, Session};

/// A message that waited for a client, and is not sent to it any more.
#[derive(Debug)]
pub struct Unsent {
    /// The reason.
    pub why: Dropped,
    kept: Kept,
}

impl Unsent {
    /// The message as it was published, without its expiry.
    pub fn message(&self) -> Message<'_> {
        Message::again(&self.kept, None)
    }
}

impl Session {
    pub(super) fn drop_kept(&mut self, why: Dropped, kept: Kept) {
        self.unsent.made().push(Unsent { why, kept });
    }

    /// The messages that were dropped since the last call.
    pub fn take_unsent(&mut self) -> Vec<Unsent> {
        self.unsent.take()
    }

    /// The session has ended: takes the messages in its queue. Those of shared subscriptions stay, because other
    /// members get them.
    pub fn take_queue(&mut self, now: Moment) -> Vec<Unsent> {
        let mut taken = Vec::new();
        for kept in self.window.queue.take() {
            if kept.share.is_some() {
                self.window.queue.made().push_back(kept);
                continue;
            }
            self.window.queued_bytes -= kept.message.size();
            let why = if kept.expiry_left(now).is_err() { Dropped::Expired } else { Dropped::SessionEnded };
            taken.push(Unsent { why, kept });
        }
        taken
    }
}
