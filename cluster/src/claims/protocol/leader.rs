//! The leader's side of the protocol: what a node does for the shards that it leads. It repeats revocations until they
//! are carried out (R4), tells the shards which incarnations have ended, advances shard time, has wills (R16) and
//! client events published, and removes what deleted brokers left.
//!
//! [`Leader`] takes events, and returns the [`Action`]s for its driver. It may forget everything at any time, because
//! the state of the shards says what is still to be done.

mod deleted_brokers;
mod events;
mod revocations;
mod shard_time;
#[cfg(test)]
mod tests;
mod wills;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, Epoch, GroupId, Incarnation, NodeId, WillName};
use rookery_base::level::Level;
use rookery_base::limits::CLAIM_RESEND;
use rookery_shard::worker_api::{EventBatch, EventsPublished, FiringWill};
use rookery_shard::{ClaimKey, Command, Effect, Proposal, ShardView};
use rookery_storage::retained::Time;

use self::deleted_brokers::DeletedBrokers;
use self::events::Events;
use self::revocations::Revocations;
use self::shard_time::ShardTime;
use self::wills::Wills;
use super::views::ShardUpdate;
use crate::control::{Notice, NoticeKind};

/// How often the leader checks its shards while none of them waits for anything.
const IDLE_CHECK: Duration = Duration::from_secs(1);

/// The shards that this node leads.
pub type LedShards = BTreeMap<GroupId, ShardView>;

/// What the leader needs of the metadata that this node has applied.
pub trait Metadata {
    /// Whether the metadata group has ended `incarnation`.
    fn has_ended(&self, incarnation: Incarnation) -> bool;
    /// Whether there is such a broker.
    fn has_broker(&self, broker: BrokerId) -> bool;
    /// The committed level (R17).
    fn level(&self) -> Level;
}

/// What the driver must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send these notices. Lost ones need not be repeated.
    Notify(Vec<Notice>),
    /// Propose a command to a shard, once.
    Propose(GroupId, Command),
    /// Propose to a shard that an incarnation has ended. Then call [`Leader::end_proposed`].
    ProposeEnd(GroupId, Incarnation),
    /// Confirm that this node leads the shard. Then report to the metadata leader that the incarnation does not carry
    /// out a revocation. (A former leader may not know of the release.)
    ReportStuck(GroupId, Incarnation),
    /// Read the state of a shard, linearizably. Then call [`Leader::wills_read`] with these wills.
    ReadWills(GroupId, Vec<u64>),
    /// The same right after a commit. That has confirmed the leadership, so one linearizable read in each term is enough.
    ReadWillsAfterCommit(GroupId, Vec<u64>),
    /// Post a will to a worker, which publishes it. The worker answers by [`Leader::will_published`],
    /// [`Leader::will_timed`] or [`Leader::will_refused`].
    PublishWill {
        /// Identifies the will in the answer.
        token: u64,
        /// The broker.
        broker: BrokerId,
        /// The will.
        will: FiringWill,
    },
    /// Queue a proposal about a will in the stream to the client's shard. Then call [`Leader::will_proposed`].
    ProposeForWill {
        /// The will.
        token: u64,
        /// The client.
        key: ClaimKey,
        /// The proposal.
        proposal: Proposal,
    },
    /// Read the state of a shard, linearizably. Then call [`Leader::events_read`] with these brokers.
    ReadEvents(GroupId, Vec<BrokerId>),
    /// Post client events to a worker, which publishes them. The worker answers by [`Leader::events_published`].
    PublishEvents(EventBatch),
    /// Ask the metadata group which of these brokers are deleted. Then call [`Leader::brokers_deleted`].
    FindDeleted(Vec<BrokerId>),
    /// Propose that a shard removes a part of what a deleted broker left. Then call [`Leader::broker_forgotten`].
    ForgetBroker(GroupId, BrokerId),
}

/// Counts since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Revocations that were repeated (R4).
    pub repeated: u64,
    /// Revocations that were not carried out in time (R4).
    pub stuck: u64,
}

/// The memory of a node that leads shards.
#[derive(Debug, Default)]
pub struct Leader {
    revocations: Revocations,
    /// Incarnations whose end is being proposed to a shard.
    ending: BTreeSet<(GroupId, Incarnation)>,
    time: ShardTime,
    wills: Wills,
    events: Events,
    deleted: DeletedBrokers,
    next_check: Moment,
    stats: Stats,
}

impl Leader {
    /// When to call [`Leader::check`].
    pub fn next_check(&self) -> Moment {
        self.next_check
    }

    /// Counts since the start.
    pub fn stats(&self) -> Stats {
        self.stats
    }

    /// Takes note of the longest round trip to another node.
    pub fn measured(&mut self, round_trip: Duration) {
        self.wills.measured(round_trip);
    }

    /// Shards that this node leads have applied commands.
    pub fn shards_changed(&mut self, now: Moment, updates: Vec<ShardUpdate>, meta: &impl Metadata) -> Vec<Action> {
        self.next_check = self.next_check.min(now.next(CLAIM_RESEND));
        let (mut notices, mut actions) = (Vec::new(), Vec::new());
        for ShardUpdate { group, view, effects } in updates {
            for effect in effects {
                if let Effect::Revoke { key, epoch, .. } = &effect {
                    self.revocations.sent(now, group, key, *epoch);
                }
                notices.push(notice(effect));
            }
            actions.extend(self.due_wills(now, group, &view).map(|due| Action::ReadWillsAfterCommit(group, due)));
            self.check_shard(now, group, &view, meta, &mut actions);
        }
        actions.push(Action::Notify(notices));
        actions
    }

    /// This node has applied metadata.
    pub fn metadata_changed(&mut self, led: &LedShards, meta: &impl Metadata) -> Vec<Action> {
        let mut actions = Vec::new();
        led.iter().for_each(|(group, view)| self.end_incarnations(*group, view, meta, &mut actions));
        if led.values().any(|view| view.level < meta.level()) {
            self.next_check = Moment::default();
        }
        actions
    }

    /// Checks all shards. `incarnation` is this node's. `others_wait`: a shard with another leader has pending work,
    /// which this node inherits if it is elected.
    pub fn check(
        &mut self,
        now: Moment,
        incarnation: Option<Incarnation>,
        led: &LedShards,
        others_wait: bool,
        meta: &impl Metadata,
    ) -> Vec<Action> {
        let busy = others_wait || led.values().any(ShardView::waits);
        self.next_check = now.next(if busy { CLAIM_RESEND } else { IDLE_CHECK });
        self.wills.retain_led(|group| led.contains_key(&group));
        self.events.retain_led(|group| led.contains_key(&group));
        let mut actions = self.wills.confirm_again();
        let notices = self.revocations.due(now, led, &mut self.stats.repeated);
        for (group, view) in led {
            actions.extend(self.due_wills(now, *group, view).map(|due| Action::ReadWills(*group, due)));
            self.check_shard(now, *group, view, meta, &mut actions);
        }
        if let Some(by) = incarnation {
            let millis = u64::try_from(now.0.as_millis()).unwrap_or(u64::MAX);
            // A tick that is lost is not repeated, because the next one covers its time as well.
            let tick = |view: &ShardView| Command::TickAfter { by, millis, timers_set: view.timers_set };
            let due = self.time.due(now, led).into_iter().filter_map(|group| Some((group, led.get(&group)?)));
            actions.extend(due.map(|(group, view)| Action::Propose(group, tick(view))));
        }
        let to = meta.level();
        let behind = led.iter().filter(|(_, view)| view.level < to);
        actions.extend(behind.map(|(group, _)| Action::Propose(*group, Command::Level { to })));
        actions.extend(self.deleted.find(now, led, meta));
        let stuck = self.revocations.stuck(now, led, &mut self.stats.stuck).into_iter();
        let alive = stuck.filter(|(incarnation, _)| !meta.has_ended(*incarnation));
        actions.extend(alive.map(|(incarnation, group)| Action::ReportStuck(group, incarnation)));
        actions.push(Action::Notify(notices));
        actions
    }

    fn due_wills(&mut self, now: Moment, group: GroupId, view: &ShardView) -> Option<Vec<u64>> {
        Some(self.wills.due(now, group, view)).filter(|due| !due.is_empty())
    }

    fn check_shard(
        &mut self,
        now: Moment,
        group: GroupId,
        view: &ShardView,
        meta: &impl Metadata,
        actions: &mut Vec<Action>,
    ) {
        self.events.due(now, group, view, actions);
        self.end_incarnations(group, view, meta, actions);
    }

    /// Tells a shard which of the incarnations in its state have ended.
    fn end_incarnations(&mut self, group: GroupId, view: &ShardView, meta: &impl Metadata, actions: &mut Vec<Action>) {
        let ended = view
            .incarnations
            .keys()
            .filter(|incarnation| !view.has_ended(**incarnation) && meta.has_ended(**incarnation));
        // Only the last one of each node, because it ends all earlier ones. Incarnations are in ascending order.
        let last: BTreeMap<NodeId, Incarnation> = ended.map(|incarnation| (incarnation.node, *incarnation)).collect();
        let new = last.into_values().filter(|incarnation| self.ending.insert((group, *incarnation)));
        actions.extend(new.map(|incarnation| Action::ProposeEnd(group, incarnation)));
    }

    /// The end of an incarnation was proposed to a shard. If that failed, it is proposed again.
    pub fn end_proposed(&mut self, group: GroupId, incarnation: Incarnation) {
        self.ending.remove(&(group, incarnation));
    }

    /// Takes the state of a shard, or `None` if this node does not lead it any more. Publishes those of `wills` that
    /// are still due. (A new leader may not have applied every confirmation when it first looks.)
    pub fn wills_read(&mut self, group: GroupId, wills: Vec<u64>, view: Option<&ShardView>) -> Vec<Action> {
        let mut actions = Vec::new();
        for token in wills {
            let Some((_, key, epoch)) = self.wills.name(token) else { continue };
            let broker = key.broker;
            match view.and_then(|view| firing_will(group, view, key, epoch)) {
                Some(will) => actions.push(Action::PublishWill { token, broker, will }),
                None => self.wills.remove(token),
            }
        }
        actions
    }

    /// A worker has chosen the hybrid time of a retained will. The shard stores it first, so that another leader would
    /// publish the will with the same time. Then a worker gets the will again.
    pub fn will_timed(&mut self, token: u64, time: Time) -> Option<Action> {
        self.wills.store_time(token, time)
    }

    /// A will was published. The shard must know, so that no leader publishes it again.
    pub fn will_published(&mut self, token: u64) -> Option<Action> {
        self.wills.confirm(token)
    }

    /// A worker did not publish a will, because this node may not serve now. It is tried again if this node still
    /// leads.
    pub fn will_refused(&mut self, token: u64) {
        self.wills.remove(token);
    }

    /// The shard has answered a proposal about a will, or `committed` is false.
    pub fn will_proposed(&mut self, token: u64, committed: bool) -> Option<Action> {
        self.wills.proposed(token, committed).map(|group| Action::ReadWillsAfterCommit(group, vec![token]))
    }

    /// Takes the state of a shard, or `None` if this node does not lead it any more. Publishes the events of `brokers`
    /// that it still has. (A node that has just started applies old events before their confirmations.)
    pub fn events_read(&mut self, group: GroupId, brokers: Vec<BrokerId>, view: Option<&ShardView>) -> Vec<Action> {
        self.events.read(group, brokers, view)
    }

    /// A worker has published client events, or could not. The shard must know, so that no leader repeats them.
    pub fn events_published(&mut self, now: Moment, answer: EventsPublished) -> Option<Action> {
        self.events.answered(now, answer)
    }

    /// The metadata group says that these brokers are deleted. Empty if it did not answer.
    pub fn brokers_deleted(&mut self, brokers: &[BrokerId], led: &LedShards) -> Option<Action> {
        self.deleted.found(brokers, led)
    }

    /// A shard has removed a part of what a broker left, or `committed` is false.
    pub fn broker_forgotten(&mut self, committed: bool, led: &LedShards) -> Option<Action> {
        self.deleted.forgotten(committed, led)
    }
}

/// The will, if it is still to be published.
fn firing_will(group: GroupId, view: &ShardView, key: ClaimKey, epoch: Epoch) -> Option<FiringWill> {
    let name = (key, epoch);
    let time = view.will_times.get(&name).map(|time| Time(*time));
    let message = view.firing.get(&name)?.clone();
    Some(FiringWill { name: WillName { shard: group, epoch }, client: name.0.client, time, message })
}

fn notice(effect: Effect) -> Notice {
    match effect {
        Effect::Revoke { key, holder, epoch } => Notice { to: holder, key, kind: NoticeKind::Revoked { epoch } },
        Effect::Grant { key, to, epoch, session } => Notice { to, key, kind: NoticeKind::Granted { epoch, session } },
        Effect::Refuse { key, to, why } => Notice { to, key, kind: NoticeKind::Refused(why) },
    }
}
