//! Messages that programs publish without a connection.

use super::Shared;
use crate::core::{Input, ProgramPublish};
use crate::mailbox::Published;
use crate::mqtt::codec::ReasonCode;

impl Shared {
    pub(super) fn publish(&self, publish: ProgramPublish, answer: Published) {
        let ticket = self.ticket();
        self.programs.borrow_mut().insert(ticket, answer);
        self.step(Input::Publish { ticket, publish });
    }

    /// The message was accepted or refused.
    pub(super) fn published(&self, ticket: u64, reason: ReasonCode) {
        let waiting = self.programs.borrow_mut().remove(&ticket);
        if let Some(answer) = waiting {
            answer(reason);
        }
    }
}
