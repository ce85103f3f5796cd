//! Homes of sessions. While a session has no connection, one worker, its home, queues its messages. When the
//! incarnation of that worker's node ends, the session is homeless. The shard still knows the subscriptions, but no
//! messages are queued until another worker becomes the home.

use std::sync::Arc;

use imbl::OrdMap;
use rookery_base::ids::SessionId;

use crate::worker_api::{Home, ends_with_its_state};
use crate::{ClaimKey, Outcome, Refusal, ShardState};

/// Sessions without a home, each with its last home, whose disk may still have the queue. Sessions that end if the
/// queue is lost are left out, because queueing for them would be useless.
pub type Homeless = OrdMap<ClaimKey, (SessionId, Option<Home>)>;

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
        self.note_home(key);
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

    /// Updates whether the client's session is homeless. Call it whenever its home or its connection has changed.
    pub(crate) fn note_home(&mut self, key: &ClaimKey) {
        let incarnations = |home: Home| !self.has_ended(home.incarnation);
        match self.sessions.get(key) {
            Some(session)
                if !self.has_queues()
                    && !self.is_served(key)
                    && !session.home().is_some_and(incarnations)
                    && !ends_with_its_state(session.subscriptions.iter().map(|(_, options)| *options)) =>
            {
                self.homeless.insert(key.clone(), (session.id, session.home()));
            }
            _ => _ = self.homeless.remove(key),
        }
    }

    /// Updates which sessions are homeless after incarnations have ended.
    pub(crate) fn note_all_homes(&mut self) {
        if self.has_queues() {
            return;
        }
        let lost = |home: Home| self.has_ended(home.incarnation);
        let lost: Vec<ClaimKey> =
            self.sessions.iter().filter(|(_, it)| it.home().is_none_or(lost)).map(|(key, _)| key.clone()).collect();
        lost.iter().for_each(|key| self.note_home(key));
    }
}
