//! The leader's side of the claims protocol: carries out the actions of
//! [`Leader`](rookery_cluster::claims::protocol::leader::Leader), as `claims::lead` does.

use rookery_cluster::claims::protocol::leader::{Action, LedShards, Metadata};
use rookery_cluster::control::{Notice, NoticeKind};
use rookery_cluster::handle::EventsPublished;
use rookery_cluster::ids::{BrokerId, GroupId, Incarnation, NodeId, Nonce};
use rookery_cluster::level::Level;
use rookery_cluster::metadata::State;
use rookery_cluster::sessions::{Claimant, Command, ShardView};

use super::worker::Mail;
use crate::net::Once;
use crate::world::{Proc, World};

struct AppliedMetadata<'a>(&'a State);

impl Metadata for AppliedMetadata<'_> {
    fn has_ended(&self, incarnation: Incarnation) -> bool {
        self.0.is_expired(incarnation)
    }
    fn has_broker(&self, broker: BrokerId) -> bool {
        self.0.broker(broker).is_some()
    }
    fn level(&self) -> Level {
        self.0.level()
    }
}

impl World {
    /// Shards have applied commands.
    pub fn shards_changed(&mut self, at: Proc) {
        let now = self.local(at.node);
        let mut updates = self.node(at.node).views.updates();
        updates.retain(|update| self.leads(at.node, update.group).is_some());
        for effect in updates.iter().flat_map(|update| &update.effects) {
            self.note(|| format!("node {}: {effect:?}", at.node));
        }
        let node = self.node(at.node);
        let actions = node.claims.leader.shards_changed(now, updates, &AppliedMetadata(&node.meta));
        self.act_as_leader(at.node, actions);
        self.schedule_check(at);
    }

    /// The node has applied metadata.
    pub fn metadata_for_leader(&mut self, id: NodeId) {
        let (led, _) = self.shards_by_leader(id);
        let node = self.node(id);
        let actions = node.claims.leader.metadata_changed(&led, &AppliedMetadata(&node.meta));
        self.act_as_leader(id, actions);
    }

    fn schedule_check(&mut self, at: Proc) {
        let now = self.local(at.node);
        let claims = &mut self.node(at.node).claims;
        let due = claims.leader.next_check();
        if claims.leader_timer.is_some_and(|timer| timer <= due) {
            return;
        }
        claims.leader_timer = Some(due);
        self.later(at, due.since(now), move |w| {
            // Otherwise an earlier check has replaced this one.
            if w.node(at.node).claims.leader_timer == Some(due) {
                w.check_shards(at);
            }
        });
    }

    fn check_shards(&mut self, at: Proc) {
        let now = self.local(at.node);
        let (led, others) = self.shards_by_leader(at.node);
        let others_wait = others.values().any(ShardView::waits);
        let node = self.node(at.node);
        node.claims.leader_timer = None;
        let actions =
            node.claims.leader.check(now, node.lease.incarnation, &led, others_wait, &AppliedMetadata(&node.meta));
        self.act_as_leader(at.node, actions);
        self.schedule_check(at);
    }

    /// The shards that this node leads, and the others.
    fn shards_by_leader(&mut self, id: NodeId) -> (LedShards, LedShards) {
        let views: Vec<_> = self.node(id).views.all().map(|(group, view)| (group, view.clone())).collect();
        views.into_iter().partition(|(group, _)| self.leads(id, *group).is_some())
    }

    pub fn act_as_leader(&mut self, node: NodeId, actions: impl IntoIterator<Item = Action>) {
        if self.node(node).up {
            let at = self.proc(node);
            actions.into_iter().for_each(|action| self.carry_out_for_shard(at, action));
        }
    }

    fn carry_out_for_shard(&mut self, at: Proc, action: Action) {
        let id = at.node;
        match action {
            Action::Notify(notices) => notices.into_iter().for_each(|notice| self.notify(at, notice)),
            Action::Propose(group, command) => self.propose(at, group, command.encode(), |_, _| {}),
            Action::ProposeEnd(group, incarnation) => {
                self.propose(at, group, Command::Expire { incarnation }.encode(), move |w, _| {
                    w.node(id).claims.leader.end_proposed(group, incarnation);
                });
            }
            Action::ReportStuck(group, incarnation) => self.confirm_leadership(at, group, move |w, sure| {
                if let (true, Some(leader)) = (sure, w.replica(id, GroupId::METADATA).leader) {
                    w.note(|| format!("node {id}: {incarnation} is stuck"));
                    w.datagram(id, leader, "stuck", move |w| w.node(leader).lease.table.stuck(incarnation));
                }
            }),
            Action::ReadWills(group, wills) => self.linearize(at, group, move |w, read| {
                let leads = read && w.leads(id, group).is_some();
                let node = w.node(id);
                let view = node.views.get(group).filter(|_| leads);
                let actions = node.claims.leader.wills_read(group, wills, view);
                w.act_as_leader(id, actions);
            }),
            Action::PublishWill { token, broker, will } => match self.node(id).broker.as_ref().map(|it| it.incarnation)
            {
                Some(incarnation) => {
                    let worker = (token % u64::from(self.cfg.workers)) as u16;
                    self.post(incarnation, worker, Mail::Will { token, broker, will });
                }
                None => self.node(id).claims.leader.will_refused(token),
            },
            Action::ProposeForWill { token, key, proposal } => {
                let answered = Once::new(move |w: &mut World, outcome: Option<_>| {
                    let action = w.node(id).claims.leader.will_proposed(token, outcome.is_some());
                    w.act_as_leader(id, action);
                });
                match self.node(id).lease.incarnation {
                    Some(incarnation) => {
                        let by = Claimant { incarnation, nonce: Nonce(0) };
                        self.propose_and_wait(at, by, &key, proposal, answered);
                    }
                    None => answered.call(self, None),
                }
            }
            Action::ReadEvents(group, brokers) => self.linearize(at, group, move |w, read| {
                let leads = read && w.leads(id, group).is_some();
                let node = w.node(id);
                let actions = node.claims.leader.events_read(group, brokers, node.views.get(group).filter(|_| leads));
                w.act_as_leader(id, actions);
            }),
            Action::PublishEvents(batch) => {
                self.p14_made(&batch);
                let (shard, broker) = (batch.shard, batch.broker);
                match self.node(id).broker.as_ref().map(|it| it.incarnation) {
                    Some(incarnation) => self.post(incarnation, shard.0 as u16 % self.cfg.workers, Mail::Events(batch)),
                    None => self.events_published(id, EventsPublished { shard, broker, through: None }),
                }
            }
            Action::FindDeleted(_) | Action::ForgetBroker(..) => {
                self.broken(format!("node {id}: no broker is deleted here"))
            }
        }
    }

    pub fn events_published(&mut self, node: NodeId, answer: EventsPublished) {
        let now = self.local(node);
        let action = self.node(node).claims.leader.events_published(now, answer);
        self.act_as_leader(node, action);
    }

    // ---- notices ----

    fn notify(&mut self, at: Proc, notice: Notice) {
        let to = notice.to.incarnation.node;
        if to == at.node {
            return self.take_notices(to, vec![notice]);
        }
        let (dropped, idle) = self.node(at.node).claims.notices.push(to, vec![notice]);
        assert_eq!(dropped, 0);
        if idle {
            self.send_notices(at, to);
        }
    }

    fn send_notices(&mut self, at: Proc, to: NodeId) {
        let Some(notices) = self.node(at.node).claims.notices.next_call(to) else { return };
        let ended = Once::new(move |w: &mut World, ()| w.send_notices(at, to));
        // The caller notices soon if the connection breaks, and later if there is just no answer.
        let silent = self.cfg.dawdle && self.rng.percent(30);
        let patience = if silent { self.rng.millis(100, 2500) } else { self.rng.millis(5, 100) };
        let late = ended.clone();
        self.later(at, patience, move |w| late.call(w, ()));
        self.datagram(at.node, to, kind(&notices[0]), move |w| {
            w.take_notices(to, notices);
            w.datagram(to, at.node, "noticed", move |w| {
                if w.alive(at) {
                    ended.call(w, ());
                }
            });
        });
    }
}

fn kind(notice: &Notice) -> &'static str {
    match notice.kind {
        NoticeKind::Granted { .. } => "granted",
        NoticeKind::Revoked { .. } => "revoked",
        NoticeKind::Refused(_) => "refused",
        NoticeKind::Discard { .. } => "discard",
    }
}
