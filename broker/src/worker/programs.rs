//! Messages that programs publish without a connection.

use super::Shared;
use crate::core::{Input, ProgramPublish};
use crate::mailbox::Published;
use crate::mqtt::codec::ReasonCode;

impl Shared {
    pub(super) fn publish(&self, publish: ProgramPublish, answer: Published) {
        self.step(Input::Publish { ticket: self.await_published(answer), publish });
    }

    /// Keeps the callback for a message, and returns its ticket.
    pub(super) fn await_published(&self, answer: Published) -> u64 {
        let ticket = self.ticket();
        self.programs.borrow_mut().insert(ticket, answer);
        ticket
    }

    /// The message was accepted or refused.
    pub(super) fn published(&self, ticket: u64, reason: ReasonCode) {
        let waiting = self.programs.borrow_mut().remove(&ticket);
        if let Some(answer) = waiting {
            answer(reason);
        }
    }
}
