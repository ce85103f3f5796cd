//! `Claim`: grants a claim, or lets it wait.

use rookery_base::ids::{Epoch, Incarnation, IncarnationNumber};

use crate::sessions::durable::Attached;
use crate::state::{Bucket, Claim, Held, Record, Revocation};
use crate::worker_api::SessionGrant;
use crate::{
    ClaimKey, Claimant, Effect, Gate, Outcome, Refusal, ShardLimits, ShardState, TAKEOVER_BURST,
    TAKEOVER_REFILL_MILLIS, Will,
};

impl ShardState {
    /// Handles a claim.
    ///
    /// `heard` is the last epoch that the proposer had heard of. The claim replaces no claim with a later epoch. So a
    /// claim that was delayed, and whose connection may be gone, cannot disconnect a newer one. It is `None` for claims
    /// without a number, which are not checked. `limits` is what the broker may have in this shard.
    pub(crate) fn claim(
        &mut self,
        key: ClaimKey,
        claim: Claim,
        will: Option<Will>,
        heard: Option<Epoch>,
        limits: Option<ShardLimits>,
        out: &mut Vec<Effect>,
    ) -> Outcome {
        let by = claim.by;
        if self.has_ended(by.incarnation) {
            return Outcome::Refused(Refusal::Expired);
        }
        self.end_earlier_incarnations(by.incarnation, out);
        if let Some(standing) = self.standing(&key, by) {
            return standing;
        }
        if self.gate(key.broker) != Gate::Open {
            return Outcome::Refused(Refusal::Moving);
        }
        if !self.has_room_for(&key, &claim, limits) {
            return Outcome::Refused(Refusal::QuotaExceeded);
        }
        let Some(record) = self.records.get(&key) else {
            self.bring_will(&key, &claim, will);
            return self.grant_free(key, claim);
        };
        let holder = record.held.claim.by.incarnation;
        if self.has_ended(holder) {
            // Claims stop waiting when the holder's incarnation ends. A snapshot may say otherwise.
            self.forget_waiting(&key);
            self.discount(holder);
            self.bring_will(&key, &claim, will);
            return self.grant_free(key, claim);
        }
        let newest = record.held.epoch.max(record.asked);
        if heard.is_some_and(|heard| heard < newest) {
            return Outcome::Outdated { epoch: self.last_epoch };
        }
        if !self.may_take_over(&key) {
            return Outcome::Refused(Refusal::TooFast);
        }
        let asked = heard.map(|_| self.next_epoch());
        self.bring_will(&key, &claim, will);
        self.wait(key, claim, asked, out)
    }

    /// The state of an earlier claim of `by`, as far as the shard remembers it.
    pub(crate) fn standing(&self, key: &ClaimKey, by: Claimant) -> Option<Outcome> {
        let record = self.records.get(key)?;
        if record.held.claim.by == by {
            Some(self.answer(key, record.held, self.granted_session(key, by)))
        } else if record.waiting.as_ref().is_some_and(|w| w.by == by) {
            Some(Outcome::Waiting { holder: record.held.claim.by })
        } else {
            record.gone.contains(&by).then_some(Outcome::Refused(Refusal::Superseded))
        }
    }

    /// Ends the earlier incarnations of a node that claims. They ended in group 0 when the node registered its current
    /// incarnation (R3), so the shard need not wait for that news.
    pub(crate) fn end_earlier_incarnations(&mut self, incarnation: Incarnation, out: &mut Vec<Effect>) {
        if let Some(earlier) = incarnation.number.0.checked_sub(1) {
            self.expire(Incarnation { number: IncarnationNumber(earlier), ..incarnation }, out);
        }
    }

    fn grant_free(&mut self, key: ClaimKey, claim: Claim) -> Outcome {
        let epoch = self.next_epoch();
        self.count(claim.by.incarnation);
        let session = self.attach(&key, &claim, epoch);
        let answer = self.answer(&key, Held { claim, epoch }, session);
        if self.waits_for_wills(&key, epoch) {
            self.awaited_wills.insert(key.clone());
        }
        self.records.insert(key, Box::new(Record::new(claim, epoch)));
        answer
    }

    /// The answer to a claimant that has the claim. It must wait while a will of an earlier connection is being
    /// published.
    fn answer(&self, key: &ClaimKey, held: Held, session: Option<SessionGrant>) -> Outcome {
        if self.waits_for_wills(key, held.epoch) {
            return Outcome::Waiting { holder: held.claim.by };
        }
        granted(held.epoch, session)
    }

    /// Stores the will of a claimant that serves, or waits, from now on.
    fn bring_will(&mut self, key: &ClaimKey, claim: &Claim, will: Option<Will>) {
        if will.is_some() {
            let entry =
                Attached { key: key.clone(), expiry: claim.session_expiry, session: None, will, forestalled: None };
            let more = entry.memory();
            let replaced = self.attached.insert(claim.by, entry);
            self.count_memory(key.broker, more, replaced.map_or(0, |it| it.memory()));
        }
    }

    /// Lets `claim` wait, in place of an earlier one: the last claim in the log wins.
    fn wait(&mut self, key: ClaimKey, claim: Claim, asked: Option<Epoch>, out: &mut Vec<Effect>) -> Outcome {
        let Some(record) = self.records.get_mut(&key) else { return self.grant_free(key, claim) };
        record.asked = asked.unwrap_or(record.asked);
        let Held { claim: Claim { by: holder, .. }, epoch } = record.held;
        let replaced = record.waiting.replace(Box::new(claim));
        match replaced {
            Some(old) => {
                record.lost(old.by);
                self.take_attached(old.by);
                self.events.unwatch(old.by);
                out.push(Effect::Refuse { key: key.clone(), to: old.by, why: Refusal::Superseded });
                self.discount(old.by.incarnation);
            }
            None => {
                self.recount(key.broker, |tally| tally.waiting += 1);
                out.push(Effect::Revoke { key: key.clone(), holder, epoch });
            }
        }
        self.count(claim.by.incarnation);
        let has_stopped = self.has_stopped(&key);
        self.pending.insert(key, Revocation { holder, epoch, next: claim.by, has_stopped });
        Outcome::Waiting { holder }
    }

    /// Uses one takeover of the client's allowance. False if none is left.
    fn may_take_over(&mut self, key: &ClaimKey) -> bool {
        let now = self.time;
        let bucket = self.buckets.entry(key.clone()).or_insert(Bucket { tokens: TAKEOVER_BURST, filled: now });
        bucket.refill(now);
        let allowed = bucket.tokens > 0;
        bucket.tokens = bucket.tokens.saturating_sub(1);
        allowed
    }

    /// A takeover that was allowed did not happen.
    pub(crate) fn give_back_takeover(&mut self, key: &ClaimKey) {
        if let Some(bucket) = self.buckets.get_mut(key) {
            bucket.tokens = (bucket.tokens + 1).min(TAKEOVER_BURST);
        }
    }
}

/// The outcome for a claimant that serves.
fn granted(epoch: Epoch, session: Option<SessionGrant>) -> Outcome {
    match session {
        Some(session) => Outcome::GrantedSession { epoch, session },
        None => Outcome::Granted { epoch, session_present: false },
    }
}

impl Bucket {
    /// Adds the takeovers that have become available by `now`.
    pub(crate) fn refill(&mut self, now: u64) {
        let steps = now.saturating_sub(self.filled) / TAKEOVER_REFILL_MILLIS;
        self.filled += steps * TAKEOVER_REFILL_MILLIS;
        self.tokens = u32::try_from(steps).unwrap_or(u32::MAX).saturating_add(self.tokens).min(TAKEOVER_BURST);
    }
}
