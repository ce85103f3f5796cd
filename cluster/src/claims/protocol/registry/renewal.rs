//! Gives a reused claim a new epoch.

use super::{Action, Grant, Purpose, Registry, Request};
use crate::claims::protocol::stream::{Answer, Urgency};
use crate::sessions::{ClaimKey, Claimant, Outcome, Proposal};

/// Whether a claim needs a new epoch before it can be revoked. A reused claim does: the shard knows only the claim's
/// first connection. A connection that waits there may be older than the one that uses the claim now, and may be gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewal {
    Needed,
    Proposed,
    NotNeeded,
}

impl Registry {
    pub(super) fn renew(&mut self, key: ClaimKey, Grant { by, epoch }: Grant) -> Action {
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
