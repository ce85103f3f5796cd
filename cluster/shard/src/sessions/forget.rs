//! `Forget`: removes what a deleted broker left.

use rookery_base::ids::{BrokerId, Epoch};

use crate::{ClaimKey, Effect, FORGET_STEP, Outcome, ShardState};

impl ShardState {
    /// Ends at most [`FORGET_STEP`] sessions of a deleted broker, and drops as many of its wills and shared queues. Its claims are
    /// released by the nodes that hold them.
    pub(crate) fn forget(&mut self, broker: BrokerId, out: &mut Vec<Effect>) -> Outcome {
        let first = ClaimKey { broker, client: "".into() };
        let of = |key: &&ClaimKey| key.broker == broker;
        let due = self.due_wills.range(&first..).map(|(key, _)| key);
        let due: Vec<ClaimKey> = due.take_while(of).take(FORGET_STEP).cloned().collect();
        due.iter().for_each(|key| drop(self.take_due(key)));
        let sessions = self.sessions.range(&first..).map(|(key, _)| key);
        let sessions: Vec<ClaimKey> = sessions.take_while(of).take(FORGET_STEP).cloned().collect();
        sessions.iter().for_each(|key| self.end_session(key));
        self.forget_shared(broker, FORGET_STEP);
        let firing = self.firing.range((first, Epoch(0))..).map(|(name, _)| name);
        let firing: Vec<_> = firing.take_while(|(key, _)| of(&key)).take(FORGET_STEP).cloned().collect();
        firing.into_iter().for_each(|(key, epoch)| self.will_published(key, epoch, out));
        Outcome::Done
    }
}
