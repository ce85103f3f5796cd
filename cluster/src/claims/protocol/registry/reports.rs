//! Passes reports about watched connections on to their shards.

use super::{Action, Connection, Purpose, Registry, Request};
use crate::claims::protocol::stream::Urgency;
use crate::handle::Report;
use crate::ids::Nonce;
use crate::sessions::Proposal;

impl Registry {
    /// A worker reports about a watched connection, before it releases the claim. A broker's proposals keep their
    /// order, so the shard has the report before the release.
    pub fn report(&mut self, nonce: Nonce, report: Report) -> Vec<Action> {
        let Some(Connection { key, by, .. }) = self.connections.get(&nonce) else { return Vec::new() };
        let (key, incarnation) = (key.clone(), by.incarnation);
        let proposal = Proposal::Report { key: key.clone(), nonce, report };
        self.reporting += 1;
        vec![Action::Propose(Request {
            incarnation,
            key,
            proposal,
            urgency: Urgency::CanWait,
            purpose: Purpose::Report,
        })]
    }

    /// Whether the shards have answered all reports.
    pub fn has_reported(&self) -> bool {
        self.reporting == 0
    }
}
