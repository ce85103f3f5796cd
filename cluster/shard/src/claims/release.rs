//! `Release` and `Abandon` end a claim. `Renew` makes the claimant that waits for it claim again.

use rookery_base::ids::Epoch;

use crate::state::{Claim, Held};
use crate::worker_api::Leave;
use crate::{ClaimKey, Claimant, Effect, Outcome, Refusal, ShardState};

impl ShardState {
    /// Ends the claim that `by` holds (under `epoch`, if one is given) or waits for. If there is no such claim, the
    /// command is outdated and changes nothing.
    pub(crate) fn release(
        &mut self,
        key: &ClaimKey,
        by: Claimant,
        epoch: Option<Epoch>,
        leave: Option<Leave>,
        out: &mut Vec<Effect>,
    ) -> Outcome {
        let Some(record) = self.records.get(key) else { return Outcome::Done };
        let held = record.held;
        if held.claim.by == by && epoch.is_none_or(|e| e == held.epoch) {
            // The client was never served under an abandoned claim, so its session stays unchanged.
            let leave = leave.unwrap_or_else(|| Leave::untouched(self.granted_session(key, by)));
            self.vacate(key, Some(leave), out);
        } else if record.waiting.as_ref().is_some_and(|w| w.by == by) {
            self.forget_waiting(key);
        }
        Outcome::Done
    }

    /// Removes the holder, with its session and will as `leave` says (`None`: as for a lost connection). If a claimant
    /// waits, it serves now; otherwise the record is removed.
    pub(crate) fn vacate(&mut self, key: &ClaimKey, leave: Option<Leave>, out: &mut Vec<Effect>) {
        self.pending.remove(key);
        let Some(mut record) = self.records.remove(key) else { return };
        let Claim { by: old, .. } = record.held.claim;
        self.discount(old.incarnation);
        self.events.released(old, record.held.epoch);
        self.detach(key, old, record.held.epoch, leave);
        let Some(claim) = record.waiting.take().map(|claim| *claim) else { return self.note_awaited_wills(key) };
        self.recount(key.broker, |tally| tally.waiting -= 1);
        let epoch = self.next_epoch();
        record.lost(old);
        record.held = Held { claim, epoch };
        self.records.insert(key.clone(), record);
        let session = self.attach(key, &claim, epoch);
        self.note_awaited_wills(key);
        if !self.waits_for_wills(key, epoch) {
            out.push(Effect::Grant { key: key.clone(), to: claim.by, epoch, session });
        }
    }

    /// Removes the waiting claimant. The holder may have been told to stop already; then it releases, and the client is
    /// free.
    pub(crate) fn forget_waiting(&mut self, key: &ClaimKey) {
        let Some(by) = self.take_waiting(key) else { return };
        if let Some(record) = self.records.get_mut(key) {
            record.lost(by);
        }
    }

    fn take_waiting(&mut self, key: &ClaimKey) -> Option<Claimant> {
        self.pending.remove(key);
        let Claim { by, .. } = *self.records.get_mut(key)?.waiting.take()?;
        self.recount(key.broker, |tally| tally.waiting -= 1);
        self.take_attached(by);
        self.events.unwatch(by);
        self.discount(by.incarnation);
        Some(by)
    }

    /// `by`, which was granted `epoch`, now serves a later connection. The waiting claim may be older than that
    /// connection, and may have lost its own, so it is refused. Its node may claim again once it has heard of the new
    /// epoch.
    pub(crate) fn renew(&mut self, key: &ClaimKey, by: Claimant, epoch: Epoch, out: &mut Vec<Effect>) -> Outcome {
        let holds = self.records.get(key).is_some_and(|r| r.held.claim.by == by && r.held.epoch == epoch);
        // Wills and sessions are identified by the epoch of their connection.
        if !holds || self.attached.contains_key(&by) {
            return self.standing(key, by).unwrap_or(Outcome::Done);
        }
        if let Some(to) = self.take_waiting(key) {
            self.give_back_takeover(key);
            out.push(Effect::Refuse { key: key.clone(), to, why: Refusal::Outdated });
        }
        let epoch = self.next_epoch();
        if let Some(record) = self.records.get_mut(key) {
            record.held.epoch = epoch;
        }
        Outcome::Granted { epoch, session_present: false }
    }
}
