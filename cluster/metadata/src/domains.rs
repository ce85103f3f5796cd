//! Custom domains: further host names of a broker. Each belongs to at most one broker.

use std::sync::Arc;

use rookery_base::ids::BrokerId;
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::brokers::{self, Broker};
use super::outcome::{Outcome, Refused};
use super::state::State;

/// Maximum number of custom domains of one broker.
pub const MAX_DOMAINS: usize = 16;

/// A change of a broker's custom domains. A domain is in lower case, without a final dot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DomainChange {
    /// Changes nothing if the broker already has the domain.
    Add(String),
    Remove(String),
}

impl State {
    /// The broker with this custom domain, which must be in lower case and without a final dot.
    pub fn broker_of_domain(&self, domain: &str) -> Option<&Arc<Broker>> {
        self.brokers.get(self.index.domains.get(domain)?)
    }
}

pub(super) fn run(state: &mut State, cx: Cx, id: BrokerId, change: &DomainChange) -> Answer {
    let mut broker = brokers::existing(state, id)?.as_ref().clone();
    match change {
        DomainChange::Add(domain) if broker.domains.contains(domain) => return Ok(Outcome::Done),
        DomainChange::Add(domain) => {
            // The tenant can read this refusal in the audit log, so it does not name the other broker.
            if state.index.domains.contains_key(domain) {
                return Err(Refused::exists(format!("the domain {domain} belongs to another broker")));
            }
            if broker.domains.len() >= MAX_DOMAINS {
                return Err(Refused::limit(format!("a broker has at most {MAX_DOMAINS} custom domains")));
            }
            broker.domains.push(domain.clone());
            state.index.domains.insert(domain.clone(), id);
        }
        DomainChange::Remove(domain) => {
            if !broker.domains.contains(domain) {
                return Err(Refused::not_found(format!("broker {} has no domain {domain}", broker.name)));
            }
            broker.domains.retain(|it| it != domain);
            state.index.domains.remove(domain);
        }
    }
    brokers::store(state, cx, broker, false);
    Ok(Outcome::Done)
}

/// Indexes the domains of a restored broker. If a domain moved during the backup, two brokers have it; the first keeps it.
pub(super) fn restore(state: &mut State, broker: &mut Broker) {
    broker.domains.retain(|domain| *state.index.domains.entry(domain.clone()).or_insert(broker.id) == broker.id);
}
