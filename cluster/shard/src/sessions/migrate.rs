//! Replays the proposals with which 0.1.0 moved a session's queue from one worker, its home, to another. No node makes
//! them any more, but the import accepts a saved queue only from the last home.

use std::sync::Arc;

use rookery_base::ids::SessionId;

use crate::worker_api::Home;
use crate::{ClaimKey, Outcome, Refusal, ShardState};

impl ShardState {
    /// Makes `to` the home of a session that no connection serves, if its home is still `from`. Then the copy that
    /// `from` has, in memory or on disk, is up to date, and any other worker that wants to be the home comes too late.
    pub(crate) fn rehome(&mut self, key: &ClaimKey, id: SessionId, from: Option<Home>, to: Home) -> Outcome {
        let is_free = !self.is_served(key);
        let Some(session) = self.sessions.get_mut(key).filter(|session| is_free && session.id == id) else {
            return Outcome::Refused(Refusal::Superseded);
        };
        // Only the node's incarnation is compared, not the worker: the node may have other workers now.
        let incarnation = |home: Option<Home>| home.map(|home| home.incarnation);
        let may_move = incarnation(session.home()) == incarnation(from) || session.home() == Some(to);
        if !may_move || self.expired.get(&to.incarnation.node).is_some_and(|last| to.incarnation.number <= *last) {
            return Outcome::Kept { home: session.home() };
        }
        session.home = Some(Box::new(to));
        Outcome::Moved { epoch: self.next_epoch() }
    }

    /// Subscriptions of a session that no connection serves: those after `after`, as many as fit into an answer.
    pub(crate) fn describe(&self, key: &ClaimKey, id: SessionId, after: Option<&Arc<str>>) -> Outcome {
        match self.sessions.get(key).filter(|session| session.id == id && !self.is_served(key)) {
            Some(session) => session.page(after),
            None => Outcome::Refused(Refusal::Superseded),
        }
    }

    fn is_served(&self, key: &ClaimKey) -> bool {
        self.records.get(key).is_some_and(|record| !self.has_ended(record.held.claim.by.incarnation))
    }
}
