//! Outcomes of recent requests (R17). They are part of the snapshot and evicted by log order, so that all replicas
//! forget them at the same command.

use imbl::OrdMap;
use rookery_base::ids::RequestId;
use rookery_base::limits::REQUEST_MEMORY;
use serde::{Deserialize, Serialize};

use super::authors::{Author, Authors};
use super::outcome::Outcome;

/// Most outcomes of one namespace.
const OF_NAMESPACE: usize = REQUEST_MEMORY / 4;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Requests {
    outcomes: OrdMap<RequestId, Outcome>,
    order: OrdMap<u64, RequestId>,
    next: u64,
    pub(super) authors: Authors,
}

impl Requests {
    pub(super) fn outcome(&self, id: RequestId) -> Option<&Outcome> {
        self.outcomes.get(&id)
    }

    pub(super) fn remember(&mut self, id: RequestId, outcome: Outcome, author: Option<Author>) {
        self.outcomes.insert(id, outcome);
        self.order.insert(self.next, id);
        author.into_iter().for_each(|author| self.authors.insert(self.next, author));
        self.next += 1;
        let oldest = || self.order.get_min().map(|(number, _)| *number).filter(|_| self.order.len() > REQUEST_MEMORY);
        if let Some(number) = author.and_then(|author| self.authors.surplus(author, OF_NAMESPACE)).or_else(oldest)
            && let Some(id) = self.order.remove(&number)
        {
            self.outcomes.remove(&id);
            self.authors.remove(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forgets_the_oldest_only() {
        let mut requests = Requests::default();
        for n in 0..REQUEST_MEMORY as u128 + 2 {
            requests.remember(RequestId(n), Outcome::Done, None);
        }
        assert_eq!(requests.outcomes.len(), REQUEST_MEMORY);
        assert_eq!(requests.order.len(), REQUEST_MEMORY);
        assert_eq!(requests.outcome(RequestId(1)), None);
        assert_eq!(requests.outcome(RequestId(2)), Some(&Outcome::Done));
    }
}
