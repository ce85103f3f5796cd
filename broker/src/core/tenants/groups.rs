//! One tenant's shared subscriptions on one worker (MQTT 5 §4.8.2): the worker's own members, and the routes to workers
//! and nodes with members.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::topics::{Partition, PartitionTopics};
use slab::Slab;

use super::Options;
use crate::core::keys::{ConnKey, RouteIndex, TO_SHARD};

/// Index of a group in its tenant's table.
pub type GroupId = u32;

/// Most members of this worker that are examined for one message. The next message begins with the next members.
const PROBES: usize = 32;

/// Members at other workers do not report when they have finished a message, so this time is assumed. Within this time,
/// at most one message goes to another worker merely because of the turn order: sending costs more than a delivery on
/// this worker.
const FINISHED_IN: Duration = Duration::from_millis(1);

/// A client of this worker that is a member of a shared subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// A hash of its client ID.
    pub client: u64,
    /// Its subscription options.
    pub options: Options,
}

/// One shared subscription.
#[derive(Debug)]
pub struct Group {
    /// `$share/name/filter`.
    pub filter: Arc<str>,
    /// The routes to the shards that queue its messages of QoS 1 and 2. There are two while a move switches shards, and
    /// they can arrive in either order.
    pub queues: BTreeSet<RouteIndex>,
    /// Set if it is a partition of a named queue. That has no members, and its queue also takes QoS 0.
    pub partition: Option<PartitionTopics>,
    members: BTreeMap<ConnKey, Member>,
    /// Routes to members elsewhere, and until when these are probably busy, see [`FINISHED_IN`].
    routes: BTreeMap<RouteIndex, Moment>,
    /// When a message was last sent on one of the routes.
    last_sent: Option<Moment>,
    last_member: Option<ConnKey>,
    last_route: Option<RouteIndex>,
    turn: usize,
}

impl Group {
    /// The member with this connection.
    pub fn member(&self, conn: ConnKey) -> Option<Member> {
        self.members.get(&conn).copied()
    }

    /// Whether it has members at this worker.
    pub fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// The members of this worker, in turn order. Without `all`, only the first [`PROBES`].
    pub fn members(&self, all: bool) -> impl Iterator<Item = (ConnKey, Member)> {
        let after = self.last_member.map_or(Bound::Unbounded, Bound::Excluded);
        // Unlike a range, this costs nothing until it is used. Mostly the first member gets the message.
        let before = self.members.iter().take_while(|(conn, _)| Some(**conn) <= self.last_member);
        let found = self.members.range((after, Bound::Unbounded)).chain(before);
        found.map(|(conn, member)| (*conn, *member)).take(if all { usize::MAX } else { PROBES })
    }

    /// The routes to members elsewhere, in turn order.
    pub fn routes(&self) -> impl Iterator<Item = RouteIndex> {
        let (all, had_turn) = (self.routes.keys().copied(), |route: &RouteIndex| Some(*route) <= self.last_route);
        all.clone().skip_while(had_turn).chain(all.take_while(had_turn))
    }

    /// An estimate of how many of this worker's messages the members at `route` have not finished yet.
    pub fn load(&self, route: RouteIndex, now: Moment) -> u32 {
        let busy = self.routes.get(&route).map_or(Duration::ZERO, |until| until.since(now));
        u32::try_from(busy.as_nanos().div_ceil(FINISHED_IN.as_nanos())).unwrap_or(u32::MAX)
    }

    /// Whether it is the turn of another worker of this node, if all members are equally busy. `near`: whether a route
    /// leads to a worker of this node.
    pub fn is_others_turn(&self, now: Moment, near: impl Fn(RouteIndex) -> bool) -> bool {
        if self.last_sent.is_some_and(|sent| now.since(sent) < FINISHED_IN) {
            return false;
        }
        let others = self.routes.keys().filter(|route| near(**route)).count();
        let members = self.members.len();
        others > 0 && self.turn % (members + others) >= members
    }

    /// The numbers of members and routes, and a counter of turns, for `topics::choose`.
    pub fn turn(&self) -> (usize, usize, usize) {
        (self.members.len(), self.routes.len(), self.turn)
    }

    fn is_idle(&self) -> bool {
        self.members.is_empty() && self.routes.is_empty() && self.queues.is_empty()
    }
}

/// All groups of a tenant.
#[derive(Debug, Default)]
pub struct Groups {
    table: Slab<Group>,
    by_filter: BTreeMap<Arc<str>, GroupId>,
}

impl Groups {
    /// The group of `$share/name/filter`.
    pub fn find(&self, filter: &str) -> Option<GroupId> {
        self.by_filter.get(filter).copied()
    }

    /// The group with this index.
    pub fn get(&self, group: GroupId) -> Option<&Group> {
        self.table.get(group as usize)
    }

    /// Removes the partitions of named queues from `groups`. Returns the routes to those that get `topic`, each once.
    pub fn take_partitions(&self, groups: &mut Vec<GroupId>, topic: &str) -> Vec<RouteIndex> {
        let partitions = groups.extract_if(.., |id| self.get(*id).is_some_and(|group| group.partition.is_some()));
        let takers =
            partitions.filter_map(|id| self.get(id)).filter(|it| it.partition.is_some_and(|it| it.contains(topic)));
        let mut routes = Vec::from_iter(takers.flat_map(|group| &group.queues).copied());
        routes.sort_unstable();
        routes.dedup();
        routes
    }

    /// Adds a group without members.
    pub fn add(&mut self, filter: Arc<str>) -> GroupId {
        let group = Group {
            filter: filter.clone(),
            queues: BTreeSet::new(),
            partition: Partition::parse(&filter).map(|partition| partition.topics),
            members: BTreeMap::new(),
            routes: BTreeMap::new(),
            last_sent: None,
            last_member: None,
            last_route: None,
            turn: 0,
        };
        let id = self.table.insert(group) as GroupId;
        self.by_filter.insert(filter, id);
        id
    }

    /// Removes the group and returns its filter, if it has no members any more, here or elsewhere.
    pub fn remove_idle(&mut self, group: GroupId) -> Option<Arc<str>> {
        if !self.get(group)?.is_idle() {
            return None;
        }
        let gone = self.table.remove(group as usize);
        self.by_filter.remove(&gone.filter);
        Some(gone.filter)
    }

    /// Adds a member, or replaces its options. Returns whether it was a member already.
    pub fn join(&mut self, group: GroupId, conn: ConnKey, member: Member) -> bool {
        self.table.get_mut(group as usize).is_some_and(|group| group.members.insert(conn, member).is_some())
    }

    /// Removes a member. Returns whether it was one.
    pub fn leave(&mut self, group: GroupId, conn: ConnKey) -> bool {
        self.table.get_mut(group as usize).is_some_and(|group| group.members.remove(&conn).is_some())
    }

    /// Notes that there are members at `route`.
    pub fn add_route(&mut self, group: GroupId, route: RouteIndex) {
        match self.table.get_mut(group as usize) {
            Some(group) if route >= TO_SHARD => _ = group.queues.insert(route),
            Some(group) => _ = group.routes.entry(route).or_default(),
            None => {}
        }
    }

    /// Notes that there are no members at `route` any more.
    pub fn remove_route(&mut self, group: GroupId, route: RouteIndex) {
        if let Some(group) = self.table.get_mut(group as usize) {
            group.routes.remove(&route);
            group.queues.remove(&route);
        }
    }

    /// The filters of all groups with members at `route`.
    pub fn on_route(&self, route: RouteIndex) -> Vec<Arc<str>> {
        self.table
            .iter()
            .filter(|(_, g)| g.routes.contains_key(&route) || g.queues.contains(&route))
            .map(|(_, g)| g.filter.clone())
            .collect()
    }

    /// The member got a message. The next one goes to another member.
    pub fn delivered_to(&mut self, group: GroupId, conn: ConnKey) {
        if let Some(group) = self.table.get_mut(group as usize) {
            group.last_member = Some(conn);
            group.turn = group.turn.wrapping_add(1);
        }
    }

    /// Notes that a message was sent to members at `route`.
    pub fn sent_to(&mut self, group: GroupId, route: RouteIndex, now: Moment) {
        if let Some(group) = self.table.get_mut(group as usize) {
            if let Some(until) = group.routes.get_mut(&route) {
                *until = (*until).max(now) + FINISHED_IN;
            }
            group.last_sent = Some(now);
            group.last_route = Some(route);
            group.turn = group.turn.wrapping_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::codec::QoS;

    fn conn(index: u32) -> ConnKey {
        ConnKey { index, generation: 1 }
    }

    fn member() -> Member {
        let options = Options { qos: QoS::AtLeastOnce, no_local: false, retain_as_published: false, id: None };
        Member { client: 1, options }
    }

    #[test]
    fn a_moved_queue_keeps_its_new_route_in_any_order_of_announcements() {
        let (old, new) = (TO_SHARD, TO_SHARD + 1);
        for announced in [[old, new], [new, old]] {
            let mut groups = Groups::default();
            let group = groups.add("$share/g/t".into());
            announced.into_iter().for_each(|route| groups.add_route(group, route));
            groups.remove_route(group, old);
            assert_eq!(groups.remove_idle(group), None);
            assert_eq!(groups.on_route(new), ["$share/g/t".into()]);
        }
    }

    #[test]
    fn turns_go_round_and_outlive_who_leaves() {
        let mut groups = Groups::default();
        let group = groups.add("$share/g/t".into());
        for index in 1..=3 {
            assert!(!groups.join(group, conn(index), member()));
        }
        assert!(groups.join(group, conn(1), member()));
        let mut got = Vec::new();
        for step in 0..6 {
            let (next, _) = groups.get(group).and_then(|g| g.members(false).next()).expect("there are some");
            groups.delivered_to(group, next);
            got.push(next.index);
            if step == 3 {
                assert!(groups.leave(group, conn(1)));
            }
        }
        assert_eq!(got, [1, 2, 3, 1, 2, 3]);
        groups.add_route(group, 4);
        groups.leave(group, conn(2));
        groups.leave(group, conn(3));
        assert_eq!(groups.remove_idle(group), None);
        assert_eq!(groups.on_route(4), ["$share/g/t".into()]);
        groups.remove_route(group, 4);
        assert_eq!(groups.remove_idle(group).as_deref(), Some("$share/g/t"));
        assert_eq!(groups.find("$share/g/t"), None);
    }
}
