//! The claims of this node's connections: the side of the protocol that claims client IDs.
//!
//! [`Registry`] takes events from workers and shards, and returns the [`Action`]s for its driver.

mod actions;
mod pending;
mod renewal;
mod reports;
mod resting;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_pending;

use std::collections::BTreeMap;

use rookery_base::clock::Moment;
use rookery_base::consensus::ProposeError;
use rookery_base::ids::{Epoch, Incarnation, Nonce, WorkerId};
use rookery_shard::worker_api::{ClaimEvent, ClaimRefusal, ClaimRequest, Leave, Owner, SessionGrant};
use rookery_shard::{ClaimKey, Claimant, Proposal, Refusal, Resumption};

use self::actions::post_refusal;
pub use self::actions::{Action, GivenUp, Purpose, Request};
use self::pending::{PendingClaim, PendingClaims};
use self::renewal::Renewal;
pub use self::resting::REST;
use self::resting::{Grant, RestingClaims};
use super::stream::{Answer, Urgency};
use crate::control::{Notice, NoticeKind};

/// The bounds of a [`Registry`].
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Claims that may be pending; more are refused. A broker may have no more of them than are still free (R19), but
    /// always [`MIN_PENDING`].
    pub pending: usize,
    /// Releases that may be in flight. More are dropped; the next claimant's revocation then repeats them.
    pub releasing: usize,
    /// Claims that may rest. More are released at once.
    pub resting: usize,
}

/// Pending claims that every broker may have.
pub const MIN_PENDING: usize = 64;

/// Counts since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Claims of this node's connections.
    pub claims: u64,
    /// Connections among them that reused the claim of their client's last connection.
    pub reused: u64,
    /// Reused claims that got a new epoch, because another connection claimed the client ID.
    pub renewed: u64,
    /// Claims refused because too many were pending.
    pub refused_busy: u64,
    /// Claims refused because their broker has reached its limit of sessions.
    pub sessions_refused: u64,
    /// Claims that were not answered in time, see `limits::CLAIM_TIMEOUT`.
    pub timed_out: u64,
    /// Releases that were dropped, because too many were in flight or the shard's replica here has stopped.
    pub releases_dropped: u64,
    /// Reports about watched connections that were dropped for the same reasons.
    pub reports_dropped: u64,
}

/// The connections of this node that have a claim.
#[derive(Debug)]
pub struct Registry {
    bounds: Bounds,
    incarnation: Option<Incarnation>,
    /// By nonce, which is unique in an incarnation of the node. Boxed, because rising nonces leave half of the places in a
    /// B-tree empty.
    connections: BTreeMap<Nonce, Box<Connection>>,
    pending: PendingClaims,
    /// Releases in flight. A repeated revocation must not start another. Some have a connection that gets
    /// [`ClaimEvent::Released`].
    releasing: BTreeMap<(Claimant, Epoch), Option<(WorkerId, Nonce)>>,
    /// Reports in flight. The queues of the streams bound them.
    reporting: usize,
    resting: RestingClaims,
    /// The connections that reuse a claim, by the nonce that the claim was granted to.
    reused_by: BTreeMap<Nonce, Nonce>,
    /// The moment in the last [`Action::SetTimer`], until [`Registry::on_timer`] is called.
    timer: Option<Moment>,
    stats: Stats,
}

#[derive(Debug)]
struct Connection {
    key: ClaimKey,
    incarnation: Incarnation,
    worker: WorkerId,
    owner: Option<Owner>,
    claim: Claim,
    /// Whether it has no will, events or owner, and its session ends with it. Only then may its claim rest.
    can_rest: bool,
    /// The session that came with the grant, until the worker asks for it.
    resumption: Option<Box<Resumption>>,
}

impl Connection {
    fn claimant(&self, nonce: Nonce) -> Claimant {
        Claimant { incarnation: self.incarnation, nonce }
    }
}

#[derive(Debug)]
enum Claim {
    /// Boxed, because it is large and lasts only a moment.
    Pending(Box<PendingClaim>),
    Granted(GrantedClaim),
}

#[derive(Debug)]
struct GrantedClaim {
    grant: Grant,
    /// Whether another connection has claimed the client ID since.
    contested: bool,
    renewal: Renewal,
}

impl Registry {
    /// An empty registry.
    pub fn new(bounds: Bounds) -> Self {
        let (incarnation, connections, releasing, reporting, reused_by, timer, stats) = Default::default();
        let (pending, resting) = (PendingClaims::new(bounds.pending), RestingClaims::new(bounds.resting));
        Self { bounds, incarnation, connections, pending, releasing, reporting, resting, reused_by, timer, stats }
    }

    /// Counts since the start.
    pub fn stats(&self) -> Stats {
        self.stats
    }

    /// The number of granted claims, and of pending ones.
    pub fn counts(&self) -> (usize, usize) {
        (self.connections.len() - self.pending.len(), self.pending.len())
    }

    /// The number of resting claims.
    pub fn resting(&self) -> usize {
        self.resting.len()
    }

    /// The connection that the claim of `nonce` was granted to, and the worker of `nonce`.
    pub fn holder(&self, nonce: Nonce) -> Option<(Claimant, WorkerId)> {
        self.connections.get(&nonce).map(|connection| match &connection.claim {
            Claim::Granted(claim) => (claim.grant.by, connection.worker),
            Claim::Pending(_) => (connection.claimant(nonce), connection.worker),
        })
    }

    /// The identity of the connection `nonce`.
    pub fn owner(&self, nonce: Nonce) -> Option<Owner> {
        self.connections.get(&nonce)?.owner
    }

    /// The session of the connection `nonce`, if it came with the grant.
    pub fn take_resumption(&mut self, nonce: Nonce) -> Option<Box<Resumption>> {
        self.connections.get_mut(&nonce)?.resumption.take()
    }

    // ---- events from workers ----

    /// A connection claims its client ID. `incarnation` is this node's own.
    pub fn claim(&mut self, now: Moment, incarnation: Option<Incarnation>, request: ClaimRequest) -> Vec<Action> {
        self.stats.claims += 1;
        let ClaimRequest { broker, nonce, worker, .. } = request;
        let key = ClaimKey { broker, client: request.client.clone() };
        let Some(incarnation) = incarnation else {
            return vec![post_refusal(key, nonce, worker, ClaimRefusal::Unavailable)];
        };
        if self.connections.contains_key(&nonce) {
            return Vec::new();
        }
        let by = Claimant { incarnation, nonce };
        let can_rest = request.will.is_none()
            && request.watched.is_none()
            && request.session_expiry == 0
            && request.ownership.owner.is_none();
        if can_rest && let Some(grant) = self.resting.take(&key, incarnation) {
            return vec![self.reuse(key, by, worker, grant)];
        }
        if !self.pending.has_room(broker) {
            self.stats.refused_busy += 1;
            return vec![post_refusal(key, nonce, worker, ClaimRefusal::Unavailable)];
        }
        let rested = self.resting.take(&key, incarnation);
        let release = rested.and_then(|grant| self.release_rested(key.clone(), grant, Urgency::Now));
        let owner = request.ownership.owner;
        let claim = Box::new(PendingClaim::new(now, request));
        self.pending.add(broker, nonce, claim.timer());
        let claim = Claim::Pending(claim);
        self.connections.insert(
            nonce,
            Connection { key, incarnation: by.incarnation, worker, owner, claim, can_rest, resumption: None }.into(),
        );
        let propose = self.propose_claim(by);
        self.with_timer(release.into_iter().chain(propose))
    }

    fn reuse(&mut self, key: ClaimKey, by: Claimant, worker: WorkerId, grant: Grant) -> Action {
        self.stats.reused += 1;
        let (broker, client) = (key.broker, key.client.clone());
        let claim = Claim::Granted(GrantedClaim { grant, contested: false, renewal: Renewal::Needed });
        self.reused_by.insert(grant.by.nonce, by.nonce);
        self.connections.insert(
            by.nonce,
            Connection {
                key,
                incarnation: by.incarnation,
                worker,
                owner: None,
                claim,
                can_rest: true,
                resumption: None,
            }
            .into(),
        );
        let event = ClaimEvent::Granted { broker, client, nonce: by.nonce, epoch: grant.epoch, session: None };
        Action::PostNow(worker, event)
    }

    /// The connection has ended. Its claim rests, unless it leaves a session or a will, or another connection has
    /// claimed the client ID.
    pub fn release(&mut self, now: Moment, key: ClaimKey, nonce: Nonce, epoch: Epoch, leave: Leave) -> Vec<Action> {
        let Some(connection) = self.connections.get(&nonce) else { return Vec::new() };
        let (by, worker, can_rest) = (connection.claimant(nonce), connection.worker, connection.can_rest);
        let (grant, contested, renewal) = match &connection.claim {
            Claim::Granted(GrantedClaim { grant, contested, renewal }) => (*grant, *contested, *renewal),
            Claim::Pending(_) => (Grant { by, epoch }, false, Renewal::NotNeeded),
        };
        self.remove(by);
        let can_wait = leave == Leave::default() && !contested;
        let release = if can_wait && can_rest && self.resting.add(now, &key, grant) {
            None
        } else {
            let urgency = if can_wait { Urgency::CanWait } else { Urgency::Now };
            self.start_release(key, grant, leave, urgency, renewal)
        };
        if leave.fire_will
            && !contested
            && let Some(to_tell) = self.releasing.get_mut(&(grant.by, grant.epoch))
        {
            *to_tell = Some((worker, nonce));
        }
        self.with_timer(release)
    }

    /// The connection has ended without knowing of a grant.
    pub fn abandon(&mut self, key: &ClaimKey, nonce: Nonce) -> Vec<Action> {
        let Some(connection) = self.connections.get(&nonce).filter(|it| it.key == *key) else { return Vec::new() };
        let by = connection.claimant(nonce);
        let action = match &connection.claim {
            Claim::Pending(claim) => Some(Action::GiveUp(claim.given_up(key, by))),
            Claim::Granted(GrantedClaim { grant, renewal, .. }) => {
                let (grant, renewal) = (*grant, *renewal);
                self.start_release(key.clone(), grant, Leave::NEVER_SERVED, Urgency::Now, renewal)
            }
        };
        self.remove(by);
        self.with_timer(action)
    }

    // ---- events from shards ----

    /// Takes the answer to [`Action::Propose`].
    pub fn answered(&mut self, now: Moment, purpose: Purpose, answer: Answer) -> Vec<Action> {
        let actions = match purpose {
            Purpose::Claim(key, by) => self.claim_answered(now, key, by, answer),
            Purpose::Renewal(by) => {
                self.renewed(by, answer);
                Vec::new()
            }
            Purpose::Release(by, epoch) => {
                self.stats.releases_dropped += dropped(&answer);
                let to_tell = self.releasing.remove(&(by, epoch)).flatten();
                Vec::from_iter(to_tell.map(|(worker, nonce)| Action::Post(worker, ClaimEvent::Released { nonce })))
            }
            Purpose::Abandon => {
                self.stats.releases_dropped += dropped(&answer);
                Vec::new()
            }
            Purpose::Progress(worker, nonce) => vec![reports::progressed(worker, nonce, &answer)],
            Purpose::Report => {
                self.reporting -= 1;
                self.stats.reports_dropped += dropped(&answer);
                Vec::new()
            }
        };
        self.with_timer(actions)
    }

    /// Takes a notice of a shard's leader.
    pub fn notice(&mut self, now: Moment, notice: Notice) -> Vec<Action> {
        if self.incarnation != Some(notice.to.incarnation) {
            // Claims of an earlier incarnation are void, so there is nothing to release (R3).
            return Vec::new();
        }
        let actions = match notice.kind {
            NoticeKind::Granted { epoch, session } => self.granted(now, notice.key, notice.to, epoch, session),
            NoticeKind::Revoked { epoch } => self.revoked(notice.key, notice.to, epoch),
            NoticeKind::Refused(Refusal::Outdated) => self.claim_again(now, notice.to),
            NoticeKind::Refused(why) => self.refuse(notice.to, why.into()),
        };
        self.with_timer(actions)
    }

    fn granted(
        &mut self,
        now: Moment,
        key: ClaimKey,
        by: Claimant,
        epoch: Epoch,
        session: Option<SessionGrant>,
    ) -> Vec<Action> {
        if self.knows_grant(&key, by) {
            return Vec::new();
        }
        let grant = Grant { by, epoch };
        let Some(connection) = self.connections.get_mut(&by.nonce).filter(|it| it.incarnation == by.incarnation) else {
            // The connection has ended.
            let leave = Leave::untouched(session);
            return Vec::from_iter(self.start_release(key, grant, leave, Urgency::Now, Renewal::NotNeeded));
        };
        let Claim::Pending(pending) = &connection.claim else { return Vec::new() };
        self.pending.granted(now, key.broker, by.nonce, pending);
        connection.claim = Claim::Granted(GrantedClaim { grant, contested: false, renewal: Renewal::NotNeeded });
        connection.can_rest &= session.is_none();
        let ClaimKey { broker, client } = key;
        vec![Action::Post(connection.worker, ClaimEvent::Granted { broker, client, nonce: by.nonce, epoch, session })]
    }

    /// Whether this node has a claim that was granted to `by`: resting, or used by `by` or a later connection.
    fn knows_grant(&mut self, key: &ClaimKey, by: Claimant) -> bool {
        self.resting.has(key, by) || self.granted_to(by).is_some()
    }

    /// The claim that was granted to `by`, with the connection that uses it now and the worker of that connection.
    fn granted_to(&mut self, by: Claimant) -> Option<(Nonce, WorkerId, &mut GrantedClaim)> {
        let nonce = *self.reused_by.get(&by.nonce).unwrap_or(&by.nonce);
        match self.connections.get_mut(&nonce)?.as_mut() {
            Connection { worker, claim: Claim::Granted(claim), .. } if claim.grant.by == by => {
                Some((nonce, *worker, claim))
            }
            _ => None,
        }
    }

    /// Refuses the claim of `by`, if it is pending.
    fn refuse(&mut self, by: Claimant, why: ClaimRefusal) -> Vec<Action> {
        if self.pending_claim(by).is_none() {
            return Vec::new();
        }
        let connection = self.remove(by);
        connection.map(|it| post_refusal(it.key, by.nonce, it.worker, why)).into_iter().collect()
    }

    // ---- time and incarnations ----

    /// The moment of [`Action::SetTimer`] has come. Releases claims that have rested long enough, repeats pending
    /// claims, and refuses those that have timed out.
    pub fn on_timer(&mut self, now: Moment) -> Vec<Action> {
        self.timer = None;
        let rested = self.resting.due(now).into_iter();
        let mut actions: Vec<Action> =
            rested.filter_map(|(key, grant)| self.release_rested(key, grant, Urgency::CanWait)).collect();
        for nonce in self.pending.due(now) {
            actions.extend(self.repeat_or_refuse(now, nonce));
        }
        self.with_timer(actions)
    }

    /// When to call [`Registry::on_timer`].
    pub fn timer(&self) -> Option<Moment> {
        self.timer
    }

    /// Sets this node's incarnation. Claims of another incarnation are void.
    pub fn set_incarnation(&mut self, incarnation: Option<Incarnation>) -> Vec<Action> {
        self.incarnation = incarnation;
        self.resting.retain(|grant| Some(grant.by.incarnation) == incarnation);
        let all = self.connections.iter().map(|(nonce, connection)| connection.claimant(*nonce));
        let void: Vec<Claimant> = all.filter(|by| Some(by.incarnation) != incarnation).collect();
        let mut actions = Vec::new();
        for by in void {
            actions.extend(self.refuse(by, ClaimRefusal::Unavailable));
            self.remove(by);
        }
        self.with_timer(actions)
    }

    /// Adds [`Action::SetTimer`], if something is due before the timer that is set.
    fn with_timer(&mut self, actions: impl IntoIterator<Item = Action>) -> Vec<Action> {
        let mut actions = Vec::from_iter(actions);
        let next = [self.pending.next(), self.resting.next()].into_iter().flatten().min();
        if let Some(next) = next.filter(|next| self.timer.is_none_or(|timer| *next < timer)) {
            self.timer = Some(next);
            actions.push(Action::SetTimer(next));
        }
        actions
    }

    // ---- releases ----

    fn release_rested(&mut self, key: ClaimKey, grant: Grant, urgency: Urgency) -> Option<Action> {
        self.start_release(key, grant, Leave::default(), urgency, Renewal::NotNeeded)
    }

    /// Releases a claim. If its release is in flight already, somebody waits for it: then the release becomes urgent.
    fn start_release(
        &mut self,
        key: ClaimKey,
        Grant { by, epoch }: Grant,
        leave: Leave,
        urgency: Urgency,
        renewal: Renewal,
    ) -> Option<Action> {
        if self.releasing.contains_key(&(by, epoch)) {
            return Some(Action::Expedite(key));
        }
        if self.releasing.len() >= self.bounds.releasing {
            self.stats.releases_dropped += 1;
            return None;
        }
        self.releasing.insert((by, epoch), None);
        let (client, nonce) = (key.clone(), by.nonce);
        let proposal = match renewal {
            // The claim may have a later epoch already. An abandoned claim is named without its epoch.
            Renewal::Proposed => Proposal::Abandon { key: client, nonce },
            Renewal::Needed | Renewal::NotNeeded => Proposal::Release { key: client, nonce, epoch, leave },
        };
        Some(Action::Propose(Request {
            incarnation: by.incarnation,
            key,
            proposal,
            urgency,
            purpose: Purpose::Release(by, epoch),
        }))
    }

    fn remove(&mut self, by: Claimant) -> Option<Connection> {
        if self.connections.get(&by.nonce)?.incarnation != by.incarnation {
            return None;
        }
        let connection = self.connections.remove(&by.nonce)?;
        match &connection.claim {
            Claim::Pending(claim) => self.pending.remove(connection.key.broker, by.nonce, claim.timer()),
            Claim::Granted(claim) => _ = self.reused_by.remove(&claim.grant.by.nonce),
        }
        Some(*connection)
    }
}

/// 1 if the proposal was dropped, otherwise 0.
fn dropped(answer: &Answer) -> u64 {
    matches!(answer, Err(ProposeError::Unavailable | ProposeError::TooLarge | ProposeError::Stopped(_))).into()
}
