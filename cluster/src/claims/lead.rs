//! Driver of the leader's side: passes events to [`Leader`], and carries out its actions.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use rookery_base::ids::{BrokerId, GroupId, Incarnation, NodeId, Nonce, WorkerId};
use rookery_base::level::Level;
use rookery_shard::worker_api::{ClusterEvent, EventsPublished};
use rookery_shard::{Claimant, Command, ShardView};
use rookery_storage::retained::Time;
use tracing::debug;

use super::Claims;
use super::protocol::leader::{Action, Leader, LedShards, Metadata};
use crate::control::{ClaimsPort, ControlError, MetaPort, Notice};

struct AppliedMetadata<'a>(&'a dyn MetaPort);

impl Metadata for AppliedMetadata<'_> {
    fn has_ended(&self, incarnation: Incarnation) -> bool {
        self.0.has_ended(incarnation)
    }
    fn has_broker(&self, broker: BrokerId) -> bool {
        self.0.shard_limits(broker).is_some()
    }
    fn level(&self) -> Level {
        self.0.level()
    }
}

impl Claims {
    /// Runs for ever.
    pub(super) async fn lead(self) {
        let it = &*self.0;
        let mut seen = it.meta.applied();
        loop {
            let wait = it.leader.lock().next_check().lazily().since(it.clock.now());
            tokio::select! {
                () = it.shards.updated() => {
                    let mut updates = it.shards.updates();
                    updates.retain(|update| self.leads(update.group));
                    let meta = AppliedMetadata(&*it.meta);
                    self.update_leader(|leader| leader.shards_changed(it.clock.now(), updates, &meta));
                }
                () = it.meta.changed(seen) => {
                    seen = it.meta.applied();
                    let led = self.led_shards();
                    self.update_leader(|leader| leader.metadata_changed(&led, &AppliedMetadata(&*it.meta)));
                }
                () = tokio::time::sleep(wait) => self.check_shards(),
            }
        }
    }

    fn check_shards(&self) {
        let it = &*self.0;
        let (led, others): (LedShards, LedShards) =
            it.shards.views().into_iter().partition(|(group, _)| self.leads(*group));
        let others_wait = others.values().any(ShardView::waits);
        if led.values().any(ShardView::has_to_publish) {
            let round_trip = self.longest_round_trip();
            it.leader.lock().measured(round_trip);
        }
        let (now, incarnation, meta) = (it.clock.now(), it.lease.incarnation(), AppliedMetadata(&*it.meta));
        self.update_leader(|leader| leader.check(now, incarnation, &led, others_wait, &meta));
    }

    fn leads(&self, group: GroupId) -> bool {
        self.0.consensus.status(group).leads
    }

    pub(super) fn led_shards(&self) -> LedShards {
        self.0.shards.views().into_iter().filter(|(group, _)| self.leads(*group)).collect()
    }

    /// Passes an event to the leader's side, and carries out its actions.
    fn update_leader<A: IntoIterator<Item = Action>>(&self, event: impl FnOnce(&mut Leader) -> A) {
        let actions = event(&mut self.0.leader.lock());
        for action in actions {
            match action {
                Action::Notify(notices) => self.notify(notices),
                Action::PublishWill { token, broker, will } => {
                    if !self.post_to_any(token, ClusterEvent::Will { token, broker, will }) {
                        self.will_refused(token);
                    }
                }
                Action::PublishEvents(batch) => {
                    let (shard, broker) = (batch.shard, batch.broker);
                    if !self.post_to_any(shard.0.into(), ClusterEvent::Events(batch)) {
                        self.events_published(EventsPublished { shard, broker, through: None });
                    }
                }
                // The task ends with one call, which has a deadline.
                action => {
                    self.0.runtime.spawn(self.clone().call_for_leader(action));
                }
            }
        }
    }

    /// Posts an event that any worker can handle. `number` spreads such events over the workers. False if there are no
    /// workers yet: a node leads shards before it has its lease.
    fn post_to_any(&self, number: u64, event: ClusterEvent) -> bool {
        let Some(worker) = number.checked_rem(self.0.ports.read().len() as u64) else { return false };
        self.post_now(WorkerId(worker as u16), event);
        true
    }

    async fn call_for_leader(self, action: Action) {
        let it = &*self.0;
        match action {
            Action::Notify(_) | Action::PublishWill { .. } | Action::PublishEvents(_) => {}
            Action::Propose(group, command) => _ = self.propose_as_leader(group, &command).await,
            Action::ProposeEnd(group, incarnation) => {
                self.propose_as_leader(group, &Command::Expire { incarnation }).await;
                it.leader.lock().end_proposed(group, incarnation);
            }
            Action::ReportStuck(group, incarnation) => self.report_stuck(group, incarnation).await,
            Action::ReadWills(group, wills) => {
                let view = self.read_as_leader(group).await;
                self.update_leader(|leader| leader.wills_read(group, wills, view.as_ref()));
            }
            Action::ReadWillsAfterCommit(group, wills) => {
                let view = self.read_after_commit(group).await;
                self.update_leader(|leader| leader.wills_read(group, wills, view.as_ref()));
            }
            Action::ReadEvents(group, brokers) => {
                let view = self.read_as_leader(group).await;
                self.update_leader(|leader| leader.events_read(group, brokers, view.as_ref()));
            }
            Action::ProposeForWill { token, key, proposal } => {
                let committed = match it.lease.incarnation() {
                    Some(incarnation) => {
                        let by = Claimant { incarnation, nonce: Nonce(0) };
                        self.propose_and_wait(&key, by, proposal).await.is_ok()
                    }
                    None => false,
                };
                self.update_leader(|leader| leader.will_proposed(token, committed));
            }
            Action::FindDeleted(brokers) => {
                let deleted = it.meta.deleted(brokers).await.unwrap_or_else(|why| {
                    debug!(%why, "whether brokers are deleted is not known");
                    Vec::new()
                });
                let led = self.led_shards();
                self.update_leader(|leader| leader.brokers_deleted(&deleted, &led));
            }
            Action::ForgetBroker(group, broker) => {
                let committed = self.propose_as_leader(group, &Command::Forget { broker }).await;
                let led = self.led_shards();
                self.update_leader(|leader| leader.broker_forgotten(committed, &led));
            }
        }
    }

    /// Reads a shard, linearizably. `None` if this node does not lead it.
    async fn read_as_leader(&self, group: GroupId) -> Option<ShardView> {
        let before = self.0.consensus.status(group);
        let leads = self.0.consensus.linearize(group).await.is_ok() && self.leads(group);
        if leads && before.leads {
            self.0.read_in_term.lock().insert(group, before.term);
        }
        self.0.shards.view(group).filter(|_| leads)
    }

    /// See [`Action::ReadWillsAfterCommit`]. Until its first read, a leader may still be applying entries of earlier terms.
    async fn read_after_commit(&self, group: GroupId) -> Option<ShardView> {
        let status = self.0.consensus.status(group);
        let is_current = status.leads && self.0.read_in_term.lock().get(&group) == Some(&status.term);
        if is_current { self.0.shards.view(group) } else { self.read_as_leader(group).await }
    }

    /// Returns whether the command was committed.
    async fn propose_as_leader(&self, group: GroupId, command: &Command) -> bool {
        let proposed = self.0.consensus.propose(group, command.encode()).await;
        if let Err(why) = &proposed {
            debug!(%group, ?command, %why, "a shard did not commit a command of its leader");
        }
        proposed.is_ok()
    }

    async fn report_stuck(&self, group: GroupId, incarnation: Incarnation) {
        let it = &*self.0;
        if it.consensus.confirm_leadership(group).await.is_err() {
            return;
        }
        let result = match it.consensus.status(it.meta.cell().lease_group()).leader {
            Some(leader) if leader == it.node => {
                it.lease.stuck(incarnation, it.node);
                Ok(())
            }
            Some(leader) => it.control.report_stuck(leader, incarnation).await,
            None => Err(ControlError::Unreachable),
        };
        if let Err(why) = result {
            debug!(%incarnation, %why, "a stuck node was not reported; it will be again");
        }
    }

    // ---- notices ----

    fn notify(&self, notices: Vec<Notice>) {
        let mut by_node: BTreeMap<NodeId, Vec<Notice>> = BTreeMap::new();
        for notice in notices {
            by_node.entry(notice.to.incarnation.node).or_default().push(notice);
        }
        for (node, notices) in by_node {
            if node == self.0.node {
                self.notices(notices);
                continue;
            }
            let (dropped, idle) = self.0.notices.lock().push(node, notices);
            self.0.notices_dropped.fetch_add(dropped as u64, Ordering::Relaxed);
            if idle {
                // At most one task for each node. It ends when no notice waits.
                self.0.runtime.spawn(self.clone().send_notices(node));
            }
        }
    }

    async fn send_notices(self, node: NodeId) {
        while let Some(notices) = self.next_notices(node) {
            if let Err(why) = self.0.control.notify(node, notices).await {
                debug!(%node, %why, "a node did not take notices");
            }
        }
    }

    fn next_notices(&self, node: NodeId) -> Option<Vec<Notice>> {
        self.0.notices.lock().next_call(node)
    }

    // ---- wills and events ----

    /// See [`Leader::events_published`].
    pub fn events_published(&self, answer: EventsPublished) {
        self.update_leader(|leader| leader.events_published(self.0.clock.now(), answer));
    }

    /// See [`Leader::will_refused`].
    pub fn will_refused(&self, token: u64) {
        self.0.leader.lock().will_refused(token);
    }

    /// See [`Leader::will_timed`].
    pub fn will_timed(&self, token: u64, time: Time) {
        self.update_leader(|leader| leader.will_timed(token, time));
    }

    /// See [`Leader::will_published`].
    pub fn will_published(&self, token: u64) {
        self.update_leader(|leader| leader.will_published(token));
    }
}
