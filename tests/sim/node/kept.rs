//! Sessions that outlive their connections: their subscriptions in the shards, and their moves between workers, as in
//! `claims::queries`, `control::handover` and `broker::worker`.

use std::cell::Cell;
use std::rc::Rc;

use rookery_broker::core::{ConnKey, Effect, Fetched, Input};
use rookery_cluster::claims::protocol::query::Query;
use rookery_cluster::claims::protocol::stream::Urgency;
use rookery_cluster::handle::{ClaimEvent, FiringWill, Holder, Home, KeptSession, SessionAsked, SubscriptionChanges};
use rookery_cluster::ids::{BrokerId, Incarnation, NodeId, Nonce, WorkerId};
use rookery_cluster::limits::{CLAIM_TIMEOUT, SESSION_DRAIN_TIMEOUT, SESSION_FETCH_TIMEOUT};
use rookery_cluster::sessions::{ClaimKey, Claimant, Outcome, Proposal};

use super::worker::Mail;
use crate::net::Once;
use crate::world::{Proc, Sabotage, World};

const PAUSE: std::time::Duration = std::time::Duration::from_millis(50);

/// What is asked of the worker that keeps a session, and the incarnation for which.
#[derive(Clone)]
pub struct Asked {
    pub what: SessionAsked,
    pub by: Incarnation,
}

impl World {
    pub fn session_effect(&mut self, incarnation: Incarnation, worker: u16, effect: Effect) {
        match effect {
            Effect::Persist(changes) => self.persist(incarnation.node, changes),
            Effect::Recall { broker, client, nonce } => {
                self.recall(incarnation.node, worker, ClaimKey { broker, client }, nonce);
            }
            Effect::FindEnded(kept) => self.find_ended(incarnation.node, worker, kept),
            Effect::Fetch { conn, home, asked: what } => {
                self.note(|| {
                    format!(
                        "worker {worker} of {incarnation}: asks worker {} of {} for {what:?}",
                        home.worker, home.incarnation
                    )
                });
                self.fetch(incarnation, worker, conn, home, Asked { what, by: incarnation });
            }
            Effect::Answer { ticket, reply } => {
                let answer = self.worker(incarnation, worker).and_then(|it| it.tickets.remove(&ticket));
                if let Some((asked, answer)) = answer {
                    let forget = self.cfg.sabotage == Sabotage::ForgetQueue && asked.what.take;
                    let reply = if forget { Fetched::Gone } else { reply };
                    if let Fetched::State(_) = reply {
                        self.kept_moves(&asked.what.client, asked.by);
                    }
                    answer.call(self, reply);
                }
            }
            Effect::Drained { ticket } => {
                let drain = self.worker(incarnation, worker).and_then(|it| it.drains.remove(&ticket));
                if let Some(drain) = drain {
                    drain.call(self, ());
                }
            }
            Effect::WillPublished { token } => {
                self.p10_accepted(incarnation, token);
                if self.cfg.sabotage == Sabotage::NoConfirmation {
                    return self.node(incarnation.node).claims.leader.will_refused(token);
                }
                let action = self.node(incarnation.node).claims.leader.will_published(token);
                self.act_as_leader(incarnation.node, action);
            }
            Effect::TimeWill { token, time } => {
                let action = self.node(incarnation.node).claims.leader.will_timed(token, time);
                self.act_as_leader(incarnation.node, action);
            }
            Effect::WillRefused { token } => self.node(incarnation.node).claims.leader.will_refused(token),
            other => self.broken(format!("node {}: {other:?} is not of a session", incarnation.node)),
        }
    }

    // ---- what the shard keeps ----

    fn persist(&mut self, node: NodeId, changes: SubscriptionChanges) {
        let at = self.proc(node);
        let (nonce, token) = (changes.nonce, changes.token);
        let Some(holder) = self.node(node).claims.registry.holder(nonce) else { return };
        if self.cfg.sabotage == Sabotage::PersistNothing {
            return self.post_claim(node, holder.1, ClaimEvent::Persisted { nonce, token, stored: true });
        }
        // A task of its own proposes it.
        let soon = self.rng.micros(1, 300);
        self.later(at, soon, move |w| w.query_shard(at, Query::store(holder, changes)));
    }

    fn recall(&mut self, node: NodeId, worker: u16, key: ClaimKey, nonce: Nonce) {
        let at = self.proc(node);
        let Some(incarnation) = self.node(node).broker.as_ref().map(|b| b.incarnation) else { return };
        let here = Home { incarnation, worker: WorkerId(worker) };
        self.drain(incarnation, key.broker, here, move |w, clear| match w.node(node).claims.registry.holder(nonce) {
            Some(holder) if clear => w.query_shard(at, Query::recall(holder, key, nonce)),
            _ => w.post_claim(node, here.worker, ClaimEvent::Recalled { nonce, subscriptions: None }),
        });
    }

    /// Of the replicas here, as each node has all.
    fn find_ended(&mut self, node: NodeId, worker: u16, kept: Vec<KeptSession>) {
        for KeptSession { broker, client, session } in kept {
            let group = self.node(node).meta.group_of_client(broker, &client);
            if self.node(node).shards.entry(group).or_default().view().is_over(session) {
                self.note(|| format!("worker {worker} of node {node}: {client}'s session {session:?} has ended"));
                self.post_claim(node, WorkerId(worker), ClaimEvent::Discard { broker, client, session });
            }
        }
    }

    /// Proposes something to the shard of `key`. Passes on the outcome, or `None` if it does not come in time.
    pub fn propose_and_wait(
        &mut self,
        at: Proc,
        by: Claimant,
        key: &ClaimKey,
        proposal: Proposal,
        then: Once<Option<Outcome>>,
    ) {
        let group = self.node(at.node).meta.group_of_client(key.broker, &key.client);
        let answered = then.clone();
        let ticket = self.queue_proposal(at, by.incarnation, group, proposal, Urgency::Now, move |w, answer| {
            answered.call(w, answer.ok())
        });
        let Ok(ticket) = ticket else { return then.call(self, None) };
        self.later(at, CLAIM_TIMEOUT, move |w| {
            w.node(at.node).claims.streams.give_up(group, ticket);
            then.call(w, None);
        });
    }

    // ---- sessions on their way ----

    fn fetch(&mut self, incarnation: Incarnation, worker: u16, conn: ConnKey, home: Home, asked: Asked) {
        let (client, whose) = (asked.what.client.clone(), asked.what.client.clone());
        let answer = Once::new(move |w: &mut World, reply| {
            w.note(|| format!("worker {worker} of {incarnation}: the answer for {client} is {}", brief(&reply)));
            w.post(incarnation, worker, Mail::Fetched { conn, reply });
        });
        let here = Home { incarnation, worker: WorkerId(worker) };
        if self.node(incarnation.node).meta.is_expired(home.incarnation) {
            return answer.call(self, Fetched::Gone);
        }
        let (to, broker) = (if asked.what.take { home } else { here }, asked.what.broker);
        let told = answer.clone();
        let told = Once::new(move |w: &mut World, reply: Fetched| match reply {
            Fetched::State(_) => {
                w.kept_has_come(&whose, home.incarnation, incarnation);
                w.drain_at_last(incarnation, broker, here, Once::new(move |w: &mut World, ()| told.call(w, reply)))
            }
            other => told.call(w, other),
        });
        self.drain(incarnation, broker, to, move |w, clear| match clear {
            true => w.fetch_now(incarnation, home, asked, told),
            false => answer.call(w, Fetched::Unreachable),
        });
    }

    fn fetch_now(&mut self, incarnation: Incarnation, home: Home, asked: Asked, answer: Once<Fetched>) {
        if home.incarnation == incarnation {
            return match home.worker.0 < self.cfg.workers {
                true => self.post(incarnation, home.worker.0, Mail::Asked { asked, answer }),
                false => answer.call(self, Fetched::Gone),
            };
        }
        if self.node(incarnation.node).meta.is_expired(home.incarnation) {
            return answer.call(self, Fetched::Gone);
        }
        let at = self.proc(incarnation.node);
        let late = answer.clone();
        let breaks = self.rng.percent(50);
        let patience = if breaks { self.rng.millis(500, 8000) } else { SESSION_FETCH_TIMEOUT };
        self.later(at, patience, move |w| late.call(w, Fetched::Unreachable));
        let kind = if asked.what.take { "take" } else { "describe" };
        self.datagram(incarnation.node, home.incarnation.node, kind, move |w| w.fetched_from(at, home, asked, answer));
    }

    /// The call has come to the node that keeps the session.
    fn fetched_from(&mut self, from: Proc, home: Home, asked: Asked, answer: Once<Fetched>) {
        let there = home.incarnation.node;
        let back = Once::new(move |w: &mut World, reply: Fetched| {
            let kind = if matches!(reply, Fetched::State(_)) { "state" } else { "fetched" };
            w.datagram(there, from.node, kind, move |w| {
                if w.alive(from) {
                    answer.call(w, reply);
                }
            });
        });
        if self.node(there).lease.incarnation != Some(home.incarnation) || home.worker.0 >= self.cfg.workers {
            return back.call(self, Fetched::Gone);
        }
        self.post(home.incarnation, home.worker.0, Mail::Asked { asked, answer: back });
    }

    /// The worker is asked for a session that it keeps.
    pub fn asked(&mut self, incarnation: Incarnation, worker: u16, asked: Asked, answer: Once<Fetched>) {
        if asked.what.by.is_some_and(|by| self.node(incarnation.node).meta.is_expired(by)) {
            return answer.call(self, Fetched::Unreachable);
        }
        let Some(it) = self.worker(incarnation, worker) else { return };
        it.next_ticket += 1;
        let ticket = it.next_ticket;
        it.tickets.insert(ticket, (asked.clone(), answer));
        self.input(incarnation, worker, Input::Asked { ticket, asked: &asked.what });
    }

    // ---- the drain of a move ----

    /// Goes on when every live node has handed `home` what it had for it, or has ended; as `control::drain` has it.
    fn drain(&mut self, own: Incarnation, broker: BrokerId, home: Home, then: impl FnOnce(&mut World, bool) + 'static) {
        if self.cfg.sabotage == Sabotage::NoDrain {
            return then(self, true);
        }
        let at = self.proc(own.node);
        let others: Vec<Incarnation> = self.node(own.node).live().into_iter().filter(|l| l.node != own.node).collect();
        let left = Rc::new(Cell::new(others.len() + 1));
        let done = Once::new(then);
        let late = done.clone();
        self.later(at, SESSION_DRAIN_TIMEOUT, move |w| late.call(w, false));
        for incarnation in others {
            let (left, done) = (left.clone(), done.clone());
            self.drain_at(
                at,
                incarnation,
                broker,
                home,
                Once::new(move |w: &mut World, ()| count_down(w, &left, &done)),
            );
        }
        let here = Once::new(move |w: &mut World, drained| match drained {
            true => count_down(w, &left, &done),
            false => done.call(w, false),
        });
        self.drained_here(own.node, broker, home, here);
    }

    /// The same, as often as it takes while `own` lasts.
    fn drain_at_last(&mut self, own: Incarnation, broker: BrokerId, home: Home, then: Once<()>) {
        let at = self.proc(own.node);
        self.drain(own, broker, home, move |w, clear| match clear {
            true => then.call(w, ()),
            false if w.node(own.node).meta.is_expired(own) => {}
            false => w.later(at, PAUSE, move |w| w.drain_at_last(own, broker, home, then)),
        });
    }

    /// Asks a node, again and again until it answers or its incarnation has ended.
    fn drain_at(&mut self, at: Proc, incarnation: Incarnation, broker: BrokerId, home: Home, then: Once<()>) {
        if self.node(at.node).meta.is_expired(incarnation) {
            return then.call(self, ());
        }
        let again = then.clone();
        let answered = Once::new(move |w: &mut World, other: Option<Incarnation>| match other {
            Some(other) if other >= incarnation => then.call(w, ()),
            _ => w.later(at, PAUSE, move |w| w.drain_at(at, incarnation, broker, home, again)),
        });
        let late = answered.clone();
        let patience = self.rng.millis(200, 3000);
        self.later(at, patience, move |w| late.call(w, None));
        self.datagram(at.node, incarnation.node, "drain", move |w| {
            let there = w.node(incarnation.node).lease.incarnation;
            let back = Once::new(move |w: &mut World, drained: bool| {
                w.datagram(incarnation.node, at.node, "drained", move |w| {
                    if w.alive(at) {
                        answered.call(w, there.filter(|_| drained));
                    }
                });
            });
            if there.is_some() {
                w.drained_here(incarnation.node, broker, home, back);
            }
        });
    }

    /// Goes on when every worker of the node has handed `home` what it had for it.
    fn drained_here(&mut self, node: NodeId, broker: BrokerId, home: Home, then: Once<bool>) {
        let Some(own) = self.node(node).broker.as_ref().map(|b| b.incarnation) else { return then.call(self, true) };
        let here = home.incarnation == own;
        if !here && home.incarnation.node == node {
            return then.call(self, true);
        }
        let to = if here { Holder::Worker(home.worker) } else { Holder::Peer(home.incarnation.node) };
        let workers: Vec<u16> = (0..self.cfg.workers).filter(|id| !here || *id != home.worker.0).collect();
        if workers.is_empty() {
            return then.call(self, true);
        }
        let left = Rc::new(Cell::new(workers.len()));
        for worker in workers {
            let (left, then) = (left.clone(), then.clone());
            let done = Once::new(move |w: &mut World, ()| count_down(w, &left, &then));
            self.post(own, worker, Mail::Drain { broker, to, done });
        }
    }

    pub fn drain_worker(
        &mut self,
        incarnation: Incarnation,
        worker: u16,
        broker: BrokerId,
        to: Holder,
        done: Once<()>,
    ) {
        let Some(it) = self.worker(incarnation, worker) else { return };
        it.next_ticket += 1;
        let ticket = it.next_ticket;
        it.drains.insert(ticket, done);
        self.input(incarnation, worker, Input::Drain { ticket, broker, to });
    }

    // ---- wills ----

    pub fn open_will(
        &mut self,
        incarnation: Incarnation,
        worker: u16,
        token: u64,
        broker: BrokerId,
        will: &FiringWill,
    ) {
        let effects = self.core_step(incarnation, worker, Input::Will { token, broker, will });
        let not_yet = |effect: &Effect| matches!(effect, Effect::WillRefused { .. } | Effect::TimeWill { .. });
        if effects.iter().any(|effect| matches!(effect, Effect::TimeWill { .. })) {
            self.p10_timed(&will.message);
        }
        if !effects.iter().any(not_yet) {
            self.p10_fires(incarnation, token, &will.message);
        }
        self.perform(incarnation, worker, effects);
        self.look_at_dirty(incarnation, worker);
    }
}

fn brief(reply: &Fetched) -> String {
    match reply {
        Fetched::State(bytes) => format!("a state of {} bytes", bytes.len()),
        other => format!("{other:?}"),
    }
}

/// One more has done it; goes on when all have.
fn count_down(world: &mut World, left: &Cell<usize>, then: &Once<bool>) {
    left.set(left.get() - 1);
    if left.get() == 0 {
        then.call(world, true);
    }
}
