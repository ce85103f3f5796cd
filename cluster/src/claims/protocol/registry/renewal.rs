//! Takes revocations. A reused claim gets a new epoch first.

use rookery_base::ids::Epoch;
use rookery_shard::worker_api::{ClaimEvent, ClaimRefusal, Leave};
use rookery_shard::{ClaimKey, Claimant, Outcome, Proposal};

use super::{Action, Grant, Purpose, Registry, Request};
use crate::claims::protocol::stream::{Answer, Urgency};

/// Whether a claim needs a new epoch before it can be revoked. A reused claim does: the shard knows only the claim's
/// first connection. A connection that waits there may be older than the one that uses the claim now, and may be gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewal {
    Needed,
    Proposed,
    NotNeeded,
}

impl Registry {
    pub(super) fn revoked(&mut self, key: ClaimKey, by: Claimant, epoch: Epoch) -> Vec<Action> {
        let revoked = Grant { by, epoch };
        if self.resting.take_grant(&key, revoked) {
            return Vec::from_iter(self.release_rested(key, revoked, Urgency::Now));
        }
        if let Some((nonce, worker, claim)) = self.granted_to(by)
            && (claim.grant.epoch == epoch || claim.renewal == Renewal::Proposed)
        {
            claim.contested = true;
            match claim.renewal {
                Renewal::Needed => {
                    claim.renewal = Renewal::Proposed;
                    let grant = claim.grant;
                    return vec![self.renew(key, grant)];
                }
                // The revocation was sent before the claim was renewed.
                Renewal::Proposed if epoch <= claim.grant.epoch => return Vec::new(),
                // The claim was renewed, and the answer that says so is late or lost.
                Renewal::Proposed => (claim.grant.epoch, claim.renewal) = (epoch, Renewal::NotNeeded),
                Renewal::NotNeeded => {}
            }
            let ClaimKey { broker, client } = key;
            return vec![Action::Post(worker, ClaimEvent::Revoked { broker, client, nonce, epoch })];
        }
        // This node never heard of the grant, so the connection never served.
        let mut actions = self.refuse(by, ClaimRefusal::Superseded);
        actions.extend(self.start_release(key, revoked, Leave::NEVER_SERVED, Urgency::Now, Renewal::NotNeeded));
        actions
    }

    fn renew(&mut self, key: ClaimKey, Grant { by, epoch }: Grant) -> Action {
        self.stats.renewed += 1;
        let proposal = Proposal::Renew { key: key.clone(), nonce: by.nonce, epoch };
        Action::Propose(Request {
            incarnation: by.incarnation,
            key,
            proposal,
            urgency: Urgency::Now,
            purpose: Purpose::Renewal(by),
        })
    }

    /// Takes the answer to a renewal. If there is none, the next revocation repeats the renewal.
    pub(super) fn renewed(&mut self, by: Claimant, answer: Answer) {
        let Some((_, _, claim)) = self.granted_to(by).filter(|(_, _, claim)| claim.renewal == Renewal::Proposed) else {
            return;
        };
        match answer {
            Ok(Outcome::Granted { epoch, .. } | Outcome::GrantedSession { epoch, .. }) => {
                (claim.grant.epoch, claim.renewal) = (epoch, Renewal::NotNeeded);
            }
            _ => claim.renewal = Renewal::Needed,
        }
    }
}
