//! Pending claims: when each is proposed again, and when it times out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::Moment;
use rookery_base::consensus::ProposeError;
use rookery_base::ids::{BrokerId, Epoch, GroupId, Nonce};
use rookery_base::limits::{CLAIM_RESEND, CLAIM_TIMEOUT, CLAIM_TIMEOUT_IN_STORM};
use rookery_shard::worker_api::{ClaimRefusal, ClaimRequest, ClaimWill, Ownership};
use rookery_shard::{ClaimKey, Claimant, Outcome, Proposal, Refusal, Ticket, Will};
use tracing::{debug, error};

use super::actions::abandon;
use super::{Action, Claim, Connection, GivenUp, MIN_PENDING, Purpose, REST, Registry, Request};
use crate::claims::protocol::stream::{Answer, Urgency};

/// Pause before a claim is proposed again that the shard did not take.
const RETRY: Duration = Duration::from_millis(50);
/// Pause before a claim is proposed again that waits in the shard. The notice of its grant may be lost.
const REPEAT: Duration = Duration::from_millis(1000);
/// Pauses before a claim is proposed again whose client ID has another owner. That owner may have just disconnected, and
/// its release may still rest at another node, or be on its way.
const OWNER_PAUSES: [Duration; 3] = [Duration::from_millis(20), Duration::from_millis(100), REST.saturating_mul(2)];
/// A claim is late if it waits this long for its grant. A late grant shows that the node has a backlog but is making
/// progress. The timeouts of other claims are then put off by the same duration. Refused clients would only queue
/// again.
const LATE: Duration = Duration::from_secs(5);
const _: () = assert!(LATE.as_millis() * 2 < CLAIM_TIMEOUT.as_millis());
const _: () = assert!(CLAIM_RESEND.as_millis() < REPEAT.as_millis());
const _: () = assert!(REPEAT.as_millis() * 2 < CLAIM_TIMEOUT.as_millis());

/// A claim without an answer.
#[derive(Debug)]
pub struct PendingClaim {
    clean_start: bool,
    session_expiry: u32,
    will: Option<Will>,
    /// See [`ClaimRequest::may_add_will`].
    may_add_will: bool,
    /// See [`rookery_shard::worker_api::ClaimRequest::watched`].
    watched: Option<Bytes>,
    /// When its client asked.
    since: Moment,
    /// See [`rookery_shard::worker_api::ClaimRequest::patient`].
    patient: bool,
    /// See [`ClaimRequest::epoch_at_arrival`].
    epoch_at_arrival: Option<Epoch>,
    /// When it times out.
    deadline: Moment,
    phase: Phase,
    /// Whether the shard has answered that it waits.
    in_shard: bool,
    ownership: Ownership,
    /// How many of [`OWNER_PAUSES`] it has used.
    owner_pauses: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// It is proposed. `None` until the driver has said where its proposal is.
    Proposed(Option<(GroupId, Ticket)>),
    /// It is proposed again at this moment, or when a notice asks for that.
    Waiting(Moment),
}

impl PendingClaim {
    /// A claim that is about to be proposed.
    pub fn new(now: Moment, request: ClaimRequest) -> Self {
        let ClaimRequest { clean_start, session_expiry, will, watched, patient, epoch_at_arrival, ownership, .. } =
            request;
        Self {
            clean_start,
            session_expiry,
            will: will.map(|ClaimWill { message, delay }| Will { message, delay }),
            may_add_will: request.may_add_will,
            watched,
            since: now,
            patient,
            epoch_at_arrival,
            deadline: now + CLAIM_TIMEOUT,
            phase: Phase::Proposed(None),
            in_shard: false,
            ownership,
            owner_pauses: 0,
        }
    }

    fn proposal(&self, key: ClaimKey, nonce: Nonce) -> Proposal {
        let (clean_start, session_expiry) = (self.clean_start, self.session_expiry);
        // The stream fills in the current epoch for 0.
        let heard = self.epoch_at_arrival.map_or(Epoch(0), |epoch| epoch.max(Epoch(1)));
        let ownership = self.ownership;
        match (self.will.clone(), self.watched.clone()) {
            (Some(will), connection) if !self.may_add_will => Proposal::ClaimReplacingWill {
                key,
                nonce,
                clean_start,
                session_expiry,
                heard,
                will,
                connection,
                ownership,
            },
            (will, connection) if ownership != Ownership::default() => {
                Proposal::OwnedClaim { key, nonce, clean_start, session_expiry, heard, will, connection, ownership }
            }
            (will, Some(connection)) => {
                Proposal::WatchedClaim { key, nonce, clean_start, session_expiry, heard, will, connection }
            }
            (will, None) => Proposal::Claim { key, nonce, clean_start, session_expiry, heard, will },
        }
    }

    /// When something must be done about it.
    pub fn timer(&self) -> Moment {
        match self.phase {
            Phase::Proposed(_) => self.deadline,
            Phase::Waiting(until) => until.min(self.deadline),
        }
    }

    /// This claim, after its connection has ended or it has timed out.
    pub fn given_up(&self, key: &ClaimKey, by: Claimant) -> GivenUp {
        let proposal = if let Phase::Proposed(proposal) = self.phase { proposal } else { None };
        GivenUp { key: key.clone(), by, proposal, in_shard: self.in_shard }
    }
}

impl Registry {
    /// The claim of `by`, if it is pending.
    pub(super) fn pending_claim(&mut self, by: Claimant) -> Option<&mut PendingClaim> {
        match self.connections.get_mut(&by.nonce)?.as_mut() {
            Connection { incarnation, claim: Claim::Pending(claim), .. } if *incarnation == by.incarnation => {
                Some(&mut **claim)
            }
            _ => None,
        }
    }

    /// Proposes the claim of `by`, if it is pending.
    pub fn propose_claim(&mut self, by: Claimant) -> Option<Action> {
        self.set_phase(by, Phase::Proposed(None));
        let key = self.connections.get(&by.nonce)?.key.clone();
        let proposal = self.pending_claim(by)?.proposal(key.clone(), by.nonce);
        let purpose = Purpose::Claim(key.clone(), by);
        Some(Action::Propose(Request { incarnation: by.incarnation, key, proposal, urgency: Urgency::Now, purpose }))
    }

    /// The shard has removed the claim of `by`, which waited there, and allows it to claim again.
    pub(super) fn claim_again(&mut self, now: Moment, by: Claimant) -> Vec<Action> {
        let waits = self.pending_claim(by).is_some_and(|claim| matches!(claim.phase, Phase::Waiting(_)));
        if waits { self.outdated(now, by) } else { Vec::new() }
    }

    /// Another connection has got the client ID since `by` claimed it. After a long wait, that is most likely the same
    /// client, which has given up here. So only a recent claim tries again.
    fn outdated(&mut self, now: Moment, by: Claimant) -> Vec<Action> {
        let is_old = |claim: &PendingClaim| claim.epoch_at_arrival.is_some() || now.since(claim.since) >= CLAIM_TIMEOUT;
        if self.pending_claim(by).is_some_and(|claim| is_old(claim)) {
            return self.refuse(by, ClaimRefusal::Superseded);
        }
        Vec::from_iter(self.propose_claim(by))
    }

    /// The shard has refused the claim of `by`, because another identity has the client ID.
    fn await_other_owner(&mut self, now: Moment, by: Claimant) -> Vec<Action> {
        let Some(claim) = self.pending_claim(by) else { return Vec::new() };
        let Some(pause) = OWNER_PAUSES.get(usize::from(claim.owner_pauses)) else {
            return self.refuse(by, ClaimRefusal::OtherOwner);
        };
        claim.owner_pauses += 1;
        self.set_phase(by, Phase::Waiting(now + *pause));
        Vec::new()
    }

    /// The claim of `by` is in the stream to `group`.
    pub fn queued(&mut self, by: Claimant, group: GroupId, ticket: Ticket) {
        if let Some(PendingClaim { phase: Phase::Proposed(proposal), .. }) = self.pending_claim(by) {
            // If the claim was answered and proposed again in the meantime, the later ticket may be known already.
            *proposal = (*proposal).max(Some((group, ticket)));
        }
    }

    pub(super) fn claim_answered(&mut self, now: Moment, key: ClaimKey, by: Claimant, answer: Answer) -> Vec<Action> {
        match answer {
            Ok(Outcome::Granted { epoch, .. }) => return self.granted(now, key, by, epoch, None),
            Ok(Outcome::GrantedSession { epoch, session }) => return self.granted(now, key, by, epoch, Some(session)),
            Ok(Outcome::GrantedResumed { epoch, session, resumption }) => {
                if let Some(connection) =
                    self.connections.get_mut(&by.nonce).filter(|it| it.incarnation == by.incarnation)
                    && matches!(connection.claim, Claim::Pending(_))
                {
                    connection.resumption = Some(resumption);
                }
                return self.granted(now, key, by, epoch, Some(session));
            }
            Ok(Outcome::Refused(Refusal::OtherOwner)) => return self.await_other_owner(now, by),
            // The shard knows of a pause before this node does. The worker will take the claim back, and hold its client.
            Ok(Outcome::Refused(Refusal::Moving)) if self.pending_claim(by).is_some_and(|claim| claim.patient) => {
                self.set_phase(by, Phase::Waiting(now + REPEAT));
            }
            Ok(Outcome::Refused(why)) => {
                self.stats.sessions_refused += u64::from(why == Refusal::QuotaExceeded);
                return self.refuse(by, why.into());
            }
            Ok(Outcome::Waiting { .. } | Outcome::Done | Outcome::Subscriptions { .. }) => {
                let Some(claim) = self.pending_claim(by) else {
                    // The notice of the grant was faster than this answer, or the connection has ended.
                    return if self.knows_grant(&key, by) { Vec::new() } else { vec![abandon(key, by)] };
                };
                claim.in_shard = true;
                self.set_phase(by, Phase::Waiting(now + REPEAT));
            }
            // The claim may succeed with the epoch that this node knows now.
            Ok(Outcome::Outdated { .. }) => return self.outdated(now, by),
            Ok(
                Outcome::Spent
                | Outcome::Moved { .. }
                | Outcome::Kept { .. }
                | Outcome::Appended { .. }
                | Outcome::Subscribed { .. }
                | Outcome::Resumed(_)
                | Outcome::NoQueuesYet
                | Outcome::Note(_)
                | Outcome::Moves { .. }
                | Outcome::Removed(_)
                | Outcome::Transfer(_),
            ) => {
                return Vec::from_iter(self.propose_claim(by));
            }
            Ok(Outcome::Gap { .. }) | Err(ProposeError::Unavailable | ProposeError::Unknown) => {
                self.set_phase(by, Phase::Waiting(now + RETRY));
            }
            Err(why @ (ProposeError::TooLarge | ProposeError::Stopped(_))) => {
                error!(client = %key.client, %why, "a client is refused: its session shard does not accept the request");
                return self.refuse(by, ClaimRefusal::Unavailable);
            }
        }
        Vec::new()
    }

    /// The timer of a pending claim has expired.
    pub(super) fn repeat_or_refuse(&mut self, now: Moment, nonce: Nonce) -> Vec<Action> {
        let Some(Connection { key, incarnation, claim: Claim::Pending(claim), .. }) =
            self.connections.get_mut(&nonce).map(Box::as_mut)
        else {
            return Vec::new();
        };
        let (by, before) = (Claimant { incarnation: *incarnation, nonce }, claim.timer());
        if claim.patient {
            claim.deadline = claim.deadline.max(self.pending.moves_until.min(claim.since + CLAIM_TIMEOUT_IN_STORM));
        }
        self.pending.reschedule(nonce, before, claim.timer());
        if now < claim.timer() {
            return Vec::new();
        }
        if now < claim.deadline {
            return Vec::from_iter(self.propose_claim(by));
        }
        debug!(client = %key.client, "a claim on a client ID timed out");
        let given_up = claim.given_up(key, by);
        self.stats.timed_out += 1;
        let mut actions = self.refuse(by, ClaimRefusal::Unavailable);
        actions.push(Action::GiveUp(given_up));
        actions
    }

    fn set_phase(&mut self, by: Claimant, phase: Phase) {
        if let Some(claim) = self.pending_claim(by) {
            let before = claim.timer();
            claim.phase = phase;
            let after = claim.timer();
            self.pending.reschedule(by.nonce, before, after);
        }
    }
}

/// The timers of all pending claims, and how many each broker has.
#[derive(Debug)]
pub struct PendingClaims {
    max: usize,
    timers: BTreeSet<(Moment, Nonce)>,
    /// Only brokers that have any.
    by_broker: BTreeMap<BrokerId, usize>,
    /// [`LATE`] after the last late grant.
    moves_until: Moment,
}

impl PendingClaims {
    /// No claims. See [`Bounds::pending`](super::Bounds::pending) for `max`.
    pub fn new(max: usize) -> Self {
        Self { max, timers: BTreeSet::new(), by_broker: BTreeMap::new(), moves_until: Moment::default() }
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.timers.len()
    }

    /// Whether the broker may have one more.
    pub fn has_room(&self, broker: BrokerId) -> bool {
        let free = self.max.saturating_sub(self.len()).max(MIN_PENDING);
        self.by_broker.get(&broker).is_none_or(|pending| *pending < free)
    }

    /// Adds a claim.
    pub fn add(&mut self, broker: BrokerId, nonce: Nonce, timer: Moment) {
        self.timers.insert((timer, nonce));
        *self.by_broker.entry(broker).or_default() += 1;
    }

    fn reschedule(&mut self, nonce: Nonce, before: Moment, after: Moment) {
        self.timers.remove(&(before, nonce));
        self.timers.insert((after, nonce));
    }

    /// Removes a claim that was granted.
    pub fn granted(&mut self, now: Moment, broker: BrokerId, nonce: Nonce, claim: &PendingClaim) {
        self.remove(broker, nonce, claim.timer());
        if now.since(claim.since) >= LATE {
            self.moves_until = now + LATE;
        }
    }

    /// Removes a claim.
    pub fn remove(&mut self, broker: BrokerId, nonce: Nonce, timer: Moment) {
        self.timers.remove(&(timer, nonce));
        if let Some(pending) = self.by_broker.get_mut(&broker) {
            *pending -= 1;
            if *pending == 0 {
                self.by_broker.remove(&broker);
            }
        }
    }

    /// The first timer.
    pub fn next(&self) -> Option<Moment> {
        self.timers.first().map(|(timer, _)| *timer)
    }

    /// Claims whose timers have expired.
    pub fn due(&self, now: Moment) -> Vec<Nonce> {
        self.timers.iter().take_while(|(timer, _)| *timer <= now).map(|(_, nonce)| *nonce).collect()
    }
}
