//! Answers questions of administrators about this worker's clients.

use rookery_shard::worker_api::{ClientKey, ClientsAsked, ClientsFound, Kicked, SeenTraffic, TrafficAsked};

use super::super::core::{Core, Input};
use super::super::mailbox::ClientsAnswer;
use super::Shared;

impl Shared {
    pub(super) fn clients(&self, asked: &ClientsAsked, answer: ClientsAnswer) {
        let found = match asked {
            ClientsAsked::List(wanted) => self.core.borrow().list_clients(wanted),
            ClientsAsked::LookUp(keys) => self.core.borrow().look_up_clients(keys),
            ClientsAsked::Describe(client) => self.core.borrow().describe_client(client),
            ClientsAsked::Trace(wanted) => self.core.borrow_mut().trace(self.now(), wanted),
            ClientsAsked::Receivers { broker, topic } => self.core.borrow_mut().receivers(*broker, topic),
            ClientsAsked::Traffic(asked) => return self.traffic(asked, answer),
            // The node answers these itself.
            ClientsAsked::Partitions(_) => ClientsFound::default(),
            ClientsAsked::Kick { client, session } => {
                let ticket = self.ticket();
                self.kicks.borrow_mut().insert(ticket, answer);
                return self.step(Input::Kick { ticket, client, session: *session });
            }
        };
        answer(found);
    }

    fn traffic(&self, asked: &TrafficAsked, answer: ClientsAnswer) {
        let answer = |traffic| answer(ClientsFound { traffic, ..ClientsFound::default() });
        let mut seen = SeenTraffic::default();
        match asked {
            TrafficAsked::Counters(brokers) => seen.counters = self.core.borrow_mut().counters(brokers.as_deref()),
            TrafficAsked::Sample(wanted) => seen.sample = self.core.borrow_mut().sample(self.now(), wanted),
            TrafficAsked::Retained(wanted) => {
                let most = self.core.borrow().listed_page_bounds(wanted.most);
                if let Some((store, most)) = self.config.services.store().zip(most) {
                    return store.page(wanted.broker, &wanted.filter, wanted.after.clone(), most, |page| {
                        // Without a page, the caller asks another node.
                        let retained = (!page.delayed).then(|| (Core::listed_retained(&page), page.next));
                        answer(SeenTraffic { retained, ..SeenTraffic::default() });
                    });
                }
            }
        }
        answer(seen);
    }

    /// Ends a session that is in its shard, and has no connection.
    pub(super) fn evict(&self, client: &ClientKey, answer: ClientsAnswer) {
        let ticket = self.ticket();
        self.kicks.borrow_mut().insert(ticket, answer);
        self.step(Input::Evict { ticket, client });
    }

    /// The core has disconnected a client, or has not.
    pub(super) fn kicked(&self, ticket: u64, kicked: Kicked) {
        let waiting = self.kicks.borrow_mut().remove(&ticket);
        if let Some(answer) = waiting {
            answer(ClientsFound { kicked, ..ClientsFound::default() });
        }
    }
}
