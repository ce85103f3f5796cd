//! A node's lease, and the leases of all nodes on the metadata leader: carries out what `leases` decides, as
//! `leases::driver` does.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use rookery_cluster::clock::Moment;
use rookery_cluster::ids::{GroupId, Incarnation, IncarnationNumber, NodeId};
use rookery_cluster::leases::{Ask, Duty, Holder, LeaseTable, Request, Verdict};
use rookery_cluster::limits::{LEASE, LEASE_RENEW_EVERY};
use rookery_cluster::metadata::{CommandBody, NodeCard, Outcome};

use crate::net::Once;
use crate::world::{Job, Proc, Sabotage, World};

const RETRY: Duration = Duration::from_millis(200);
const CHECK_EVERY: Duration = Duration::from_millis(250);

#[derive(Default)]
pub struct LeaseOf {
    pub incarnation: Option<Incarnation>,
    /// May serve strictly before this.
    pub until: Moment,
    holder: Option<Holder>,
    pub table: LeaseTable,
}

impl World {
    pub fn start_lease(&mut self, at: Proc) {
        self.register(at);
        self.lead_leases(at);
    }

    /// Whether the node may serve, by its own clock.
    pub fn lease_holds(&mut self, node: NodeId) -> bool {
        self.local(node) < self.node(node).lease.until
    }

    // ---- the holder's side ----

    fn register(&mut self, at: Proc) {
        let again = move |w: &mut World| w.later(at, RETRY, move |w| w.register(at));
        // The next incarnation opens the store again.
        if self.disk_hangs(at.node) {
            return again(self);
        }
        self.linearize(at, GroupId::METADATA, move |w, read| {
            if !read {
                return again(w);
            }
            let last = w.node(at.node).meta.node(at.node).map_or(IncarnationNumber(0), |record| record.incarnation);
            let incarnation = Incarnation { node: at.node, number: IncarnationNumber(last.0 + 1) };
            let card = NodeCard::default();
            let body = CommandBody::RegisterIncarnation { node: at.node, incarnation: incarnation.number, card };
            w.propose_meta(at, body, move |w, answer| match answer {
                Some((_, outcome)) if !matches!(outcome, Outcome::Refused(_)) => w.seen(at, incarnation),
                _ => again(w),
            });
        });
    }

    /// Waits until this node has applied its own registration: so it knows every earlier revocation (P2).
    fn seen(&mut self, at: Proc, incarnation: Incarnation) {
        let node = self.node(at.node);
        if !node.live().contains(&incarnation) && !node.meta.is_expired(incarnation) {
            return self.later(at, Duration::from_millis(5), move |w| w.seen(at, incarnation));
        }
        node.lease.incarnation = Some(incarnation);
        node.lease.holder = Some(Holder::new(incarnation));
        self.note(|| format!("node {}: registered as {incarnation}", at.node));
        self.follow_incarnation(at.node, Some(incarnation));
        self.keep(at, incarnation);
    }

    fn keep(&mut self, at: Proc, incarnation: Incarnation) {
        let Some(next) = self.node(at.node).lease.holder.as_ref().map(Holder::next_ask) else { return };
        let wait = next.since(self.local(at.node));
        self.later(at, wait, move |w| w.ask(at, incarnation));
    }

    fn ask(&mut self, at: Proc, incarnation: Incarnation) {
        if self.node(at.node).meta.is_expired(incarnation) {
            return self.incarnation_is_over(at);
        }
        let sent = self.local(at.node);
        let node = self.node(at.node);
        let turns: Vec<u64> = node.broker.iter().flat_map(|b| &b.workers).map(|w| w.progress).collect();
        let Some(holder) = &mut node.lease.holder else { return };
        if let Ask::Stuck(_) = holder.ask(sent, &turns) {
            return self.keep(at, incarnation);
        }
        let answered = Once::new(move |w: &mut World, verdict| {
            if w.alive(at) {
                w.answered(at, incarnation, sent, verdict);
            }
        });
        let (late, disk_hangs) = (answered.clone(), self.disk_hangs(at.node));
        self.later(at, LEASE_RENEW_EVERY, move |w| late.call(w, Verdict::NotLeader));
        let Some(leader) = self.replica(at.node, GroupId::METADATA).leader else {
            return answered.call(self, Verdict::NotLeader);
        };
        self.datagram(at.node, leader, "renew", move |w| {
            let leader = w.proc(leader);
            w.renew_for(leader, incarnation, disk_hangs, move |w, verdict| {
                w.datagram(leader.node, at.node, "renewed", move |w| answered.call(w, verdict));
            });
        });
    }

    fn answered(&mut self, at: Proc, incarnation: Incarnation, sent: Moment, verdict: Verdict) {
        let now = self.local(at.node);
        let careless = self.cfg.sabotage == Sabotage::LeaseWithoutMargin;
        let Some(holder) = &mut self.node(at.node).lease.holder else { return };
        match verdict {
            Verdict::Granted => {
                holder.granted(sent);
                let until = if careless { now + LEASE } else { holder.serving_until() };
                let first = std::mem::replace(&mut self.node(at.node).lease.until, until) == Moment::default();
                self.p03_check();
                if first || self.node(at.node).broker.is_none() {
                    self.begin_incarnation(at, incarnation);
                }
            }
            Verdict::Ended => return self.incarnation_is_over(at),
            Verdict::Refused | Verdict::NotLeader => holder.failed(sent, now + RETRY),
        }
        self.keep(at, incarnation);
    }

    // ---- the leader's side ----

    fn renew_for(
        &mut self,
        at: Proc,
        incarnation: Incarnation,
        disk_hangs: bool,
        then: impl FnOnce(&mut World, Verdict) + 'static,
    ) {
        let trusting = self.cfg.sabotage == Sabotage::RenewUnconfirmed;
        let asked = self.local(at.node);
        let delay = self.node(at.node).lease.table.delay(asked, incarnation);
        self.later(at, delay, move |w| {
            let begun = w.local(at.node);
            w.confirm_leadership(at, GroupId::METADATA, move |w, sure| {
                if !sure && !trusting {
                    return then(w, Verdict::NotLeader);
                }
                let (now, leads) = (w.local(at.node), w.leads(at.node, GroupId::METADATA));
                let node = w.node(at.node);
                let (live, ended) = (node.live().contains(&incarnation), node.meta.is_expired(incarnation));
                let round = Some(now.since(begun));
                let request = Request { incarnation, asked, round, disk_hangs, live, ended, drained: false };
                let verdict = node.lease.table.answer(now, leads, request);
                then(w, verdict);
            });
        });
    }

    fn lead_leases(&mut self, at: Proc) {
        let (now, leads) = (self.local(at.node), self.leads(at.node, GroupId::METADATA));
        let node = self.node(at.node);
        let live = node.live();
        let again = move |w: &mut World| w.later(at, CHECK_EVERY, move |w| w.lead_leases(at));
        match node.lease.table.check(now, leads, || live) {
            Duty::Follow => again(self),
            Duty::TakeOver { term } => self.linearize(at, GroupId::METADATA, move |w, read| {
                if !read {
                    return again(w);
                }
                w.propose_meta(at, CommandBody::LeadLeases { term }, move |w, answer| {
                    let leads = w.leads(at.node, GroupId::METADATA);
                    if answer.is_some_and(|(_, outcome)| !matches!(outcome, Outcome::Refused(_))) {
                        w.node(at.node).lease.table.took_over(term, leads);
                    }
                    again(w);
                });
            }),
            Duty::End { term, incarnations } => self.end_incarnations(at, term, incarnations, Box::new(again)),
        }
    }

    /// Ends all of them at the same time, and calls `then` after the last outcome.
    fn end_incarnations(&mut self, at: Proc, term: u64, incarnations: Vec<Incarnation>, then: Job) {
        if incarnations.is_empty() {
            return then(self);
        }
        let (left, then) = (Rc::new(Cell::new(incarnations.len())), Once::new(move |w: &mut World, ()| then(w)));
        for incarnation in incarnations {
            self.note(|| format!("node {}: the lease of {incarnation} ran out", at.node));
            let (left, then) = (left.clone(), then.clone());
            self.propose_meta(at, CommandBody::ExpireLeaseInTerm { incarnation, term }, move |w, _| {
                left.set(left.get() - 1);
                if left.get() == 0 {
                    then.call(w, ());
                }
            });
        }
    }
}
