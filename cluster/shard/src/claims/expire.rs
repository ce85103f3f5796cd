//! `Expire`: ends incarnations of a node.

use rookery_base::ids::{Incarnation, IncarnationNumber};

use crate::state::Sweep;
use crate::{ClaimKey, Effect, Outcome, ShardState};

impl ShardState {
    /// Ends `incarnation` and all earlier incarnations of its node, and their numbered streams. This handles only
    /// claims with a waiting claimant, a will, a session or events. All others count as free from now on, and the sweep
    /// removes them.
    pub(crate) fn expire(&mut self, incarnation: Incarnation, out: &mut Vec<Effect>) -> Outcome {
        if self.has_ended(incarnation) {
            return Outcome::Done;
        }
        self.expired.insert(incarnation.node, incarnation.number);
        self.end_streams(incarnation);
        self.end_append_streams(incarnation);
        self.end_watched();
        let contested: Vec<ClaimKey> = self
            .pending
            .iter()
            .filter(|(_, p)| self.has_ended(p.holder.incarnation) || self.has_ended(p.next.incarnation))
            .map(|(key, _)| key.clone())
            .collect();
        for key in contested {
            if self.pending.get(&key).is_some_and(|p| self.has_ended(p.next.incarnation)) {
                self.forget_waiting(&key);
            } else {
                self.vacate(&key, None, out);
            }
        }
        self.detach_ended();
        if self.names_ended_incarnation(incarnation) {
            self.sweep = Some(Sweep { after: None });
        }
        Outcome::Done
    }

    fn end_streams(&mut self, incarnation: Incarnation) {
        let first = Incarnation { number: IncarnationNumber(0), ..incarnation };
        let ended: Vec<Incarnation> =
            self.streams.range(first..=incarnation).map(|(incarnation, _)| *incarnation).collect();
        for incarnation in ended {
            self.streams.remove(&incarnation);
            self.discount(incarnation);
        }
    }

    fn names_ended_incarnation(&self, incarnation: Incarnation) -> bool {
        self.incarnations.keys().any(|l| l.node == incarnation.node && l.number <= incarnation.number)
    }
}
