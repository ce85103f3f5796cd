//! The claims of a node's connections: carries out the actions of [`Registry`], as `claims::Sessions` does.

use std::collections::BTreeMap;

use rookery_cluster::claims::protocol::leader::Leader;
use rookery_cluster::claims::protocol::notices::NoticeQueues;
use rookery_cluster::claims::protocol::query::{Query, Step};
use rookery_cluster::claims::protocol::registry::{Action, Bounds, Purpose, Registry, Request};
use rookery_cluster::clock::Moment;
use rookery_cluster::control::{Notice, NoticeKind};
use rookery_cluster::handle::{ClaimEvent, ClaimRequest, Leave, Report};
use rookery_cluster::ids::{BrokerId, ClientId, Epoch, Incarnation, NodeId, Nonce, WorkerId};
use rookery_cluster::sessions::{ClaimKey, Outcome, Proposal};

use super::streams::Streams;
use super::worker::Mail;
use crate::net::Once;
use crate::world::{Proc, Sabotage, World};

/// Only 2 claims may rest, so the simulator also tries what happens to a third.
const BOUNDS: Bounds = Bounds { pending: 10_000, releasing: 10_000, resting: 2 };

pub struct Claims {
    pub registry: Registry,
    pub streams: Streams,
    pub leader: Leader,
    /// When the next call of `Leader::check` is scheduled.
    pub leader_timer: Option<Moment>,
    pub notices: NoticeQueues,
    /// Claims that were released, for a bug that reuses them.
    released: BTreeMap<ClaimKey, Epoch>,
}

impl Default for Claims {
    fn default() -> Self {
        let (streams, leader, leader_timer, notices, released) = Default::default();
        Self { registry: Registry::new(BOUNDS), streams, leader, leader_timer, notices, released }
    }
}

impl World {
    pub fn claim(&mut self, node: NodeId, request: ClaimRequest) {
        if self.reuses_released(node, &request) {
            return;
        }
        let incarnation = self.node(node).lease.incarnation;
        self.update(node, |registry, now| registry.claim(now, incarnation, request));
    }

    fn reuses_released(&mut self, node: NodeId, request: &ClaimRequest) -> bool {
        let plain = request.will.is_none() && request.session_expiry == 0;
        if self.cfg.sabotage != Sabotage::GoOnAnyhow || !plain {
            return false;
        }
        let ClaimRequest { broker, client, nonce, worker, .. } = request.clone();
        let key = ClaimKey { broker, client: client.clone() };
        let Some(epoch) = self.node(node).claims.released.remove(&key) else { return false };
        self.post_claim(node, worker, ClaimEvent::Granted { broker, client, nonce, epoch, session: None });
        true
    }

    pub fn release_claim(
        &mut self,
        node: NodeId,
        broker: BrokerId,
        client: ClientId,
        epoch: Epoch,
        nonce: Nonce,
        leave: Leave,
    ) {
        self.update(node, |registry, now| registry.release(now, ClaimKey { broker, client }, nonce, epoch, leave));
    }

    pub fn report(&mut self, node: NodeId, nonce: Nonce, report: Report) {
        self.update(node, |registry, _| registry.report(nonce, report));
    }

    pub fn abandon_claim(&mut self, node: NodeId, broker: BrokerId, client: ClientId, nonce: Nonce) {
        self.update(node, |registry, _| registry.abandon(&ClaimKey { broker, client }, nonce));
    }

    /// Claims of another incarnation are void.
    pub fn follow_incarnation(&mut self, node: NodeId, incarnation: Option<Incarnation>) {
        self.update(node, |registry, _| registry.set_incarnation(incarnation));
    }

    pub fn take_notices(&mut self, node: NodeId, notices: Vec<Notice>) {
        notices.into_iter().for_each(|notice| self.update(node, |registry, now| registry.notice(now, notice)));
    }

    fn update(&mut self, node: NodeId, event: impl FnOnce(&mut Registry, Moment) -> Vec<Action>) {
        let (at, now) = (self.proc(node), self.local(node));
        let actions = event(&mut self.node(node).claims.registry, now);
        actions.into_iter().for_each(|action| self.carry_out(at, action));
    }

    fn carry_out(&mut self, at: Proc, action: Action) {
        match action {
            Action::Post(worker, event) | Action::PostNow(worker, event) => self.post_claim(at.node, worker, event),
            Action::Propose(request) => self.propose_for_connection(at, request),
            Action::Expedite(key) => self.expedite(at, &key),
            Action::GiveUp(claim) => {
                let streams = &mut self.node(at.node).claims.streams;
                let sent = claim.proposal.is_some_and(|(group, ticket)| streams.give_up(group, ticket));
                claim.then(sent).into_iter().for_each(|action| self.carry_out(at, action));
            }
            Action::SetTimer(due) => {
                let now = self.local(at.node);
                self.later(at, due.since(now), move |w| {
                    // Otherwise an earlier timer has replaced this one.
                    if w.node(at.node).claims.registry.timer() == Some(due) {
                        w.update(at.node, Registry::on_timer);
                    }
                });
            }
        }
    }

    fn propose_for_connection(&mut self, at: Proc, mut request: Request) {
        if !self.with_bugs(at.node, &mut request) {
            return;
        }
        let Request { incarnation, key, proposal, urgency, purpose } = request;
        let group = self.node(at.node).meta.group_of_client(key.broker, &key.client);
        let returned = purpose.clone();
        let answered =
            move |w: &mut World, answer| w.update(at.node, |registry, now| registry.answered(now, returned, answer));
        match (self.queue_proposal(at, incarnation, group, proposal, urgency, answered), purpose) {
            (Ok(ticket), Purpose::Claim(_, by)) => self.node(at.node).claims.registry.queued(by, group, ticket),
            (Ok(_), _) => {}
            (Err(why), purpose) => self.update(at.node, |registry, now| registry.answered(now, purpose, Err(why))),
        }
    }

    /// Puts a bug into the proposal. False if there is nothing to propose any more.
    fn with_bugs(&mut self, node: NodeId, request: &mut Request) -> bool {
        match &mut request.proposal {
            Proposal::Release { key, epoch, leave, .. } => {
                self.node(node).claims.released.insert(key.clone(), *epoch);
                match self.cfg.sabotage {
                    Sabotage::WillAnyhow => leave.fire_will = true,
                    Sabotage::EndSession => leave.keep = None,
                    _ => {}
                }
            }
            Proposal::Renew { epoch, .. } if self.cfg.sabotage == Sabotage::NoRenewal => {
                let (Purpose::Renewal(to), epoch) = (request.purpose.clone(), *epoch) else { return true };
                let renewed = Ok(Outcome::Granted { epoch, session_present: false });
                self.update(node, |registry, now| registry.answered(now, Purpose::Renewal(to), renewed));
                let notice = Notice { to, key: request.key.clone(), kind: NoticeKind::Revoked { epoch } };
                self.take_notices(node, vec![notice]);
                return false;
            }
            _ => {}
        }
        true
    }

    /// Carries out a request of a worker about subscriptions.
    pub fn query_shard(&mut self, at: Proc, mut query: Query) {
        match query.step() {
            Step::Propose(proposal) => {
                let (by, key) = (query.by, query.key.clone());
                let answered = Once::new(move |w: &mut World, outcome| {
                    query.answered(outcome);
                    w.query_shard(at, query);
                });
                self.propose_and_wait(at, by, &key, proposal, answered);
            }
            Step::Answer(worker, event) => self.post_claim(at.node, worker, event),
        }
    }

    pub fn post_claim(&mut self, node: NodeId, worker: WorkerId, event: ClaimEvent) {
        let incarnation = self.node(node).broker.as_ref().map(|b| b.incarnation);
        if let Some(incarnation) = incarnation {
            self.post(incarnation, worker.0, Mail::Claim(event));
        }
    }
}
