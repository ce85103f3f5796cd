//! Passes requests and answers about moving sessions between this worker's core and the rest of the node.

use rookery_base::ids::BrokerId;
use rookery_shard::worker_api::{Holder, Home, SessionAsked, SessionOffer};

use super::super::core::{ConnKey, Entrusted, Input};
use super::super::mailbox::{Answer, Drained, Mail};
use super::Shared;

/// Most moving sessions that may wait for this worker at one time. Each belongs to a CONNECT at another worker. If
/// there are more, the client is told to try again (0x88).
const MAX_DRAINS: usize = 16_384;

impl Shared {
    /// Sends a request to a session's home. Even if the home is a worker of this node, the request goes through the
    /// cluster's driver, because all routes must be drained first (R14).
    pub(super) fn fetch(&self, conn: ConnKey, home: Home, asked: SessionAsked) {
        let mailbox = self.mailbox();
        let answer: Answer = Box::new(move |reply| mailbox.post(Mail::Fetched { conn, reply }));
        self.config.services.clone().fetch(self.config.id, home, asked, answer);
    }

    /// Answers the callback that waits for `ticket`.
    pub(super) fn answer(&self, ticket: u64, outcome: bool) {
        let waiting = self.drains.borrow_mut().remove(&ticket);
        if let Some(answer) = waiting {
            answer(outcome);
        }
    }

    pub(super) fn ticket(&self) -> u64 {
        let ticket = self.next_ticket.get();
        self.next_ticket.set(ticket + 1);
        ticket
    }

    pub(super) fn drain(&self, broker: BrokerId, to: Holder, answer: Drained) {
        if self.drains.borrow().len() >= MAX_DRAINS {
            return answer(false);
        }
        let ticket = self.ticket();
        self.drains.borrow_mut().insert(ticket, answer);
        self.step(Input::Drain { ticket, broker, to });
    }

    pub(super) fn hold(&self, answer: Drained) {
        let ticket = self.ticket();
        self.drains.borrow_mut().insert(ticket, answer);
        self.step(Input::Hold { ticket });
    }

    pub(super) fn entrust(&self, entrusted: Entrusted, answer: Drained) {
        let ticket = self.ticket();
        self.drains.borrow_mut().insert(ticket, answer);
        self.step(Input::Entrust { ticket, entrusted });
    }

    pub(super) fn offered(&self, offer: &SessionOffer, answer: Drained) {
        let ticket = self.ticket();
        self.drains.borrow_mut().insert(ticket, answer);
        self.step(Input::Offered { ticket, offer });
    }

    pub(super) fn asked(&self, asked: &SessionAsked, answer: Answer) {
        let ticket = self.ticket();
        self.tickets.borrow_mut().insert(ticket, answer);
        self.step(Input::Asked { ticket, asked });
    }
}
