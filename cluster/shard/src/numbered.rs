//! `Numbered`: takes the proposals of one incarnation once, and in order (R13).
//!
//! A proposal is repeated under the same number. Whichever copy is committed first counts, and the others change
//! nothing. A number can be sent again with [`Proposal::Nothing`]. Once that is committed, earlier copies of the
//! proposal can have no effect, wherever they still are.

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::ids::{BrokerId, Epoch, Incarnation, Nonce, Sequence, SessionId};
use rookery_base::topics::ReadRights;
use rookery_storage::retained::Time;
use serde::{Deserialize, Serialize};

use super::state::Claim;
use super::{ClaimKey, Claimant, Effect, Outcome, Progress, Refusal, ShardLimits, ShardState, Will};
use crate::worker_api::{Home, Leave, Membership, Owner, Ownership, Report};

/// A proposal with its number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Numbered {
    /// The incarnation that proposes.
    pub incarnation: Incarnation,
    /// Its position, from 1, without gaps.
    pub number: Sequence,
    /// The proposal.
    pub what: Proposal,
}

/// What a node proposes for its connections. Variants and fields are only ever appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proposal {
    /// Takes the place of a proposal that was given up.
    Nothing,
    /// The connection claims `key`.
    Claim {
        /// The client.
        key: ClaimKey,
        /// The connection.
        nonce: Nonce,
        /// CONNECT's Clean Start.
        clean_start: bool,
        /// Session expiry, seconds.
        session_expiry: u32,
        /// The last epoch of the shard that the node had heard of while the connection existed. The claim does not
        /// replace a claim with a later epoch.
        heard: Epoch,
        /// The client's will.
        will: Option<Will>,
    },
    /// The connection, whose claim was granted under `epoch`, no longer serves `key`.
    Release {
        /// The client.
        key: ClaimKey,
        /// The connection.
        nonce: Nonce,
        /// The epoch of the grant.
        epoch: Epoch,
        /// What becomes of its session and its will.
        leave: Leave,
    },
    /// The connection is gone, whether its claim waits or was granted.
    Abandon {
        /// The client.
        key: ClaimKey,
        /// The connection.
        nonce: Nonce,
    },
    /// The connection changes the subscriptions of its session.
    Subscribe {
        /// The client.
        key: ClaimKey,
        /// The connection.
        nonce: Nonce,
        /// The epoch of its grant.
        epoch: Epoch,
        /// Filters, with the options of the subscription, or `None` to unsubscribe.
        changes: Vec<(Arc<str>, Option<u64>)>,
    },
    /// Asks for the subscriptions of the connection's session.
    Recall {
        /// The client.
        key: ClaimKey,
        /// The connection.
        nonce: Nonce,
        /// Gives only filters after this one.
        after: Option<Arc<str>>,
    },
    /// All who must accept the will of a connection have accepted it.
    WillPublished {
        /// The client.
        key: ClaimKey,
        /// The epoch of the connection's grant.
        epoch: Epoch,
    },
    /// The will of a connection is retained as of `time`.
    WillTimed {
        /// The client.
        key: ClaimKey,
        /// The epoch of the connection's grant.
        epoch: Epoch,
        /// Hybrid time, see [`Time`].
        time: u64,
    },
    /// The holder of the claim now serves a later connection, of which the shard was not told. The claim gets a new
    /// epoch, and the claimant that waits for it must claim again.
    Renew {
        /// The client.
        key: ClaimKey,
        /// The connection that the claim was granted to.
        nonce: Nonce,
        /// The epoch of that grant.
        epoch: Epoch,
    },
    /// A worker offers to be the home of a session that no connection serves. Since level 3.
    Rehome {
        /// The client.
        key: ClaimKey,
        /// The session.
        session: SessionId,
        /// Its last home, as far as the worker knows.
        from: Option<Home>,
        /// The worker.
        to: Home,
    },
    /// A worker that wants to be a session's home asks for its subscriptions. Since level 3.
    Describe {
        /// The client.
        key: ClaimKey,
        /// The session.
        session: SessionId,
        /// Gives only filters after this one.
        after: Option<Arc<str>>,
    },
    /// Like [`Proposal::Claim`], and the shard makes client events for the connection. Since level 9.
    WatchedClaim {
        key: ClaimKey,
        nonce: Nonce,
        clean_start: bool,
        session_expiry: u32,
        heard: Epoch,
        will: Option<Will>,
        /// The description of the connection, encoded by the broker.
        connection: Bytes,
    },
    /// A watched connection has begun or ended. Since level 9.
    Report {
        /// The client.
        key: ClaimKey,
        /// The connection.
        nonce: Nonce,
        /// What its worker says.
        report: Report,
    },
    /// The connection has finished messages of its session's queue. Since level 11.
    Progress {
        /// The client.
        key: ClaimKey,
        /// The connection.
        nonce: Nonce,
        /// The epoch of its grant.
        epoch: Epoch,
        /// What it has done.
        progress: Box<Progress>,
    },
    /// A session of any shard joins a shared subscription, or leaves it. Since level 11.
    Share {
        /// The subscription.
        key: ClaimKey,
        /// The session, and what it does.
        membership: Membership,
    },
    /// Like [`Proposal::Claim`] or [`Proposal::WatchedClaim`], and says who claims. Since level 13.
    OwnedClaim {
        key: ClaimKey,
        nonce: Nonce,
        clean_start: bool,
        session_expiry: u32,
        heard: Epoch,
        will: Option<Will>,
        connection: Option<Bytes>,
        ownership: Ownership,
    },
    /// The queue of the connection's session gets only messages that `rights` allow. Since level 14.
    Restrict { key: ClaimKey, nonce: Nonce, epoch: Epoch, rights: ReadRights },
    /// Like [`Proposal::OwnedClaim`], but refused if the will needs more memory than its client already has. Since level 14.
    ClaimReplacingWill {
        key: ClaimKey,
        nonce: Nonce,
        clean_start: bool,
        session_expiry: u32,
        heard: Epoch,
        will: Will,
        connection: Option<Bytes>,
        ownership: Ownership,
    },
    /// Like [`Proposal::Share`], for a session that has an owner. Since level 14.
    OwnedShare { key: ClaimKey, membership: Membership, owner: Owner },
}

impl Proposal {
    /// A session of `owner` joins the shared subscription `key`, or leaves it.
    pub fn share(key: ClaimKey, membership: Membership, owner: Option<Owner>) -> Self {
        match owner {
            Some(owner) => Self::OwnedShare { key, membership, owner },
            None => Self::Share { key, membership },
        }
    }

    /// If this is a claim: the last epoch that its node had heard of.
    pub fn heard_mut(&mut self) -> Option<&mut Epoch> {
        match self {
            Self::Claim { heard, .. }
            | Self::WatchedClaim { heard, .. }
            | Self::OwnedClaim { heard, .. }
            | Self::ClaimReplacingWill { heard, .. } => Some(heard),
            _ => None,
        }
    }

    /// The broker of its client.
    pub fn broker(&self) -> Option<BrokerId> {
        match self {
            Self::Nothing => None,
            Self::Claim { key, .. }
            | Self::WatchedClaim { key, .. }
            | Self::OwnedClaim { key, .. }
            | Self::ClaimReplacingWill { key, .. }
            | Self::Release { key, .. }
            | Self::Abandon { key, .. }
            | Self::Renew { key, .. }
            | Self::Subscribe { key, .. }
            | Self::Restrict { key, .. }
            | Self::Recall { key, .. }
            | Self::Describe { key, .. }
            | Self::WillTimed { key, .. }
            | Self::WillPublished { key, .. }
            | Self::Rehome { key, .. }
            | Self::Report { key, .. }
            | Self::Progress { key, .. }
            | Self::Share { key, .. }
            | Self::OwnedShare { key, .. } => Some(key.broker),
        }
    }
}

/// What a proposal says about its claim besides the [`Claim`].
struct ClaimTerms {
    heard: Epoch,
    will: Option<Will>,
    may_add_will: bool,
    connection: Option<Bytes>,
    ownership: Ownership,
}

impl ClaimTerms {
    /// Those of a [`Proposal::Claim`].
    fn plain(heard: Epoch, will: Option<Will>) -> Self {
        Self { heard, will, may_add_will: true, connection: None, ownership: Ownership::default() }
    }
}

impl ShardState {
    /// Handles a numbered proposal. `limits` is what the broker may have in this shard, if the proposer said so.
    pub(super) fn numbered(
        &mut self,
        numbered: Numbered,
        limits: Option<ShardLimits>,
        out: &mut Vec<Effect>,
    ) -> Outcome {
        let Numbered { incarnation, number, what } = numbered;
        if self.has_ended(incarnation) {
            return Outcome::Refused(Refusal::Expired);
        }
        let applied = self.streams.get(&incarnation).copied().unwrap_or_default();
        if number <= applied {
            return self.spent(incarnation, &what);
        }
        if number > applied.next() {
            return Outcome::Gap { applied };
        }
        self.end_earlier_incarnations(incarnation, out);
        if self.streams.insert(incarnation, number).is_none() {
            self.count(incarnation);
        }
        let by = |nonce| Claimant { incarnation, nonce };
        match what {
            Proposal::Nothing => Outcome::Done,
            Proposal::Claim { key, nonce, clean_start, session_expiry, heard, will } => {
                let claim = Claim { by: by(nonce), clean_start, session_expiry, owner: None };
                self.proposed_claim(&key, claim, ClaimTerms::plain(heard, will), limits, out)
            }
            Proposal::WatchedClaim { key, nonce, clean_start, session_expiry, heard, will, connection } => {
                let claim = Claim { by: by(nonce), clean_start, session_expiry, owner: None };
                let terms = ClaimTerms { connection: Some(connection), ..ClaimTerms::plain(heard, will) };
                self.proposed_claim(&key, claim, terms, limits, out)
            }
            Proposal::OwnedClaim { key, nonce, clean_start, session_expiry, heard, will, connection, ownership } => {
                let claim = Claim { by: by(nonce), clean_start, session_expiry, owner: ownership.owner };
                let terms = ClaimTerms { connection, ownership, ..ClaimTerms::plain(heard, will) };
                self.proposed_claim(&key, claim, terms, limits, out)
            }
            Proposal::ClaimReplacingWill {
                key,
                nonce,
                clean_start,
                session_expiry,
                heard,
                will,
                connection,
                ownership,
            } => {
                let claim = Claim { by: by(nonce), clean_start, session_expiry, owner: ownership.owner };
                let terms = ClaimTerms { heard, will: Some(will), may_add_will: false, connection, ownership };
                self.proposed_claim(&key, claim, terms, limits, out)
            }
            Proposal::Release { key, nonce, epoch, leave } => {
                self.release(&key, by(nonce), Some(epoch), Some(leave), out)
            }
            Proposal::Abandon { key, nonce } => self.release(&key, by(nonce), None, None, out),
            Proposal::Subscribe { key, nonce, epoch, changes } => {
                self.subscribe(&key, by(nonce), epoch, changes, limits)
            }
            Proposal::Restrict { key, nonce, epoch, rights } => self.restrict(&key, by(nonce), epoch, rights, limits),
            Proposal::Recall { key, nonce, after } => self.recall(&key, by(nonce), after.as_ref()),
            Proposal::WillPublished { key, epoch } => {
                self.will_published(key, epoch, out);
                Outcome::Done
            }
            Proposal::WillTimed { key, epoch, time } => {
                self.will_timed(key, epoch, Time(time));
                Outcome::Done
            }
            Proposal::Renew { key, nonce, epoch } => self.renew(&key, by(nonce), epoch, out),
            Proposal::Rehome { key, session, from, to } => self.rehome(&key, session, from, to),
            Proposal::Describe { key, session, after } => self.describe(&key, session, after.as_ref()),
            Proposal::Progress { key, nonce, epoch, progress } => self.progress(&key, by(nonce), epoch, &progress),
            Proposal::Share { key, membership } => self.change_membership(&key, membership, None),
            Proposal::OwnedShare { key, membership, owner } => self.change_membership(&key, membership, Some(owner)),
            Proposal::Report { key, nonce, report } => self.report(&key, by(nonce), report),
        }
    }

    /// The answer to a repeated proposal. For a claim it is the claim's state now, because the first answer may have
    /// been lost.
    fn spent(&mut self, incarnation: Incarnation, what: &Proposal) -> Outcome {
        let standing = match what {
            Proposal::Claim { key, nonce, .. }
            | Proposal::WatchedClaim { key, nonce, .. }
            | Proposal::OwnedClaim { key, nonce, .. }
            | Proposal::ClaimReplacingWill { key, nonce, .. }
            | Proposal::Renew { key, nonce, .. } => self.standing(key, Claimant { incarnation, nonce: *nonce }),
            Proposal::Recall { key, nonce, after } => {
                Some(self.recall(key, Claimant { incarnation, nonce: *nonce }, after.as_ref()))
            }
            Proposal::Subscribe { key, changes, .. } if self.lacks_filter(key, changes) => {
                Some(Outcome::Refused(Refusal::QuotaExceeded))
            }
            Proposal::Subscribe { changes, .. } => self.filters_to_await(changes),
            Proposal::Share { key, membership } | Proposal::OwnedShare { key, membership, .. } if membership.joins => {
                Some(self.repeat_membership(key, membership))
            }
            Proposal::Describe { key, session, after } => Some(self.describe(key, *session, after.as_ref())),
            _ => None,
        };
        standing.unwrap_or(Outcome::Spent)
    }

    /// Whether the client's session lacks a filter that these changes add. Then they were refused.
    fn lacks_filter(&self, key: &ClaimKey, changes: &[(Arc<str>, Option<u64>)]) -> bool {
        self.sessions.get(key).is_some_and(|session| {
            changes.iter().any(|(filter, options)| options.is_some() && !session.subscriptions.contains_key(filter))
        })
    }

    fn proposed_claim(
        &mut self,
        key: &ClaimKey,
        claim: Claim,
        terms: ClaimTerms,
        limits: Option<ShardLimits>,
        out: &mut Vec<Effect>,
    ) -> Outcome {
        let ClaimTerms { heard, will, may_add_will, connection, ownership } = terms;
        let claim = match self.check_owner(key, claim, ownership.is_chosen) {
            _ if ownership.is_shared => claim,
            Ok(claim) => claim,
            Err(why) => return Outcome::Refused(why),
        };
        let needs_room = |will| !may_add_will && !self.has_room_for_will(key, will, claim.session_expiry);
        // A claim that the shard has taken may be proposed again.
        if will.as_ref().is_some_and(needs_room) && self.standing(key, claim.by).is_none() {
            return Outcome::Refused(Refusal::NoRoomForWill);
        }
        let run = |it: &mut Self| it.claim(key.clone(), claim, will, Some(heard), limits, out);
        let answer = match connection {
            Some(connection) => self.watching(key.clone(), claim.by, connection, run),
            None => run(self),
        };
        self.with_resumption(key, answer)
    }
}
