//! Shared subscriptions: one member of each group in the cluster gets a message (MQTT 5 §4.8.2).
//!
//! For each matching group, the publisher's worker chooses one of its own clients, or a route to another worker or node
//! with members. The worker at the end of the route chooses one of its clients. If it has no members any more, it
//! forwards the message to members elsewhere.

mod redeliver;
mod reroute;

use std::borrow::Cow;

use rookery_base::clock::Moment;
use rookery_base::ids::WorkerId;
use rookery_base::topics::{Candidate, Choice, Locality, Readiness, ShareStrategy, choose, mix, name_hash};
use rookery_shard::will_key;
use rookery_shard::worker_api::Holder;

use super::dropped::Missed;
use super::keys::{RouteIndex, TenantIndex};
use super::routes::Appended;
use super::routes::directions::Directions;
use super::tenants::{GroupId, Member, Receiver};
use super::{ConnKey, Core, DropReason, Via};
use crate::mqtt::codec::QoS;
use crate::mqtt::session::{Capacity, Message};

/// How often a message may be forwarded because its members have left the worker where it arrives. The bound ends
/// loops. If the members move, the message needs up to two hops to follow them: to their node, and to their worker
/// there. So it can follow four moves.
pub const SHARE_HOPS: u8 = 8;

/// Where a message for a group goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    /// To a client of this worker.
    Member(ConnKey),
    /// To a member at the end of the route.
    Route(RouteIndex),
}

/// The result of offering a message to a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offer {
    /// A client of this worker got it.
    Taken,
    /// It was sent to members at the end of the route.
    Sent(RouteIndex),
    /// The queue of the route to the members is full.
    Crowded,
    /// The group has no members.
    Nobody,
}

/// Where a message goes for one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Assigned {
    group: GroupId,
    target: Target,
}

/// Where a message goes for all its groups, and how that was chosen.
#[derive(Debug)]
pub(super) struct Chosen {
    assigned: Vec<Assigned>,
    selection: Selection,
}

impl Chosen {
    pub fn is_empty(&self) -> bool {
        self.assigned.is_empty()
    }

    /// The groups that have a member for the message.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.assigned.iter().map(|assigned| assigned.group)
    }

    /// See [`rookery_shard::Matching::share_key`]. `has_will_keys`: whether all shards know those.
    pub fn share_key(&self, has_will_keys: bool) -> u32 {
        match self.selection.choice.key {
            0 if has_will_keys => self.selection.will_key,
            0 => 0,
            key => key as u32 | 1,
        }
    }

    /// Whether all chosen members are clients of this worker.
    pub fn are_here(&self) -> bool {
        self.assigned.iter().all(|assigned| assigned.route().is_none())
    }

    /// Whether the route was chosen for a group.
    pub fn are_at(&self, route: RouteIndex) -> bool {
        self.assigned.iter().any(|assigned| assigned.route() == Some(route))
    }

    /// `ordinary`, the routes to ordinary subscribers, followed by the other chosen routes.
    #[inline(always)]
    pub fn with_routes<'a>(&self, ordinary: &'a [RouteIndex]) -> Cow<'a, [RouteIndex]> {
        if self.assigned.is_empty() { Cow::Borrowed(ordinary) } else { self.add_routes(ordinary) }
    }

    #[inline(never)]
    fn add_routes<'a>(&self, ordinary: &'a [RouteIndex]) -> Cow<'a, [RouteIndex]> {
        let mut all = Cow::Borrowed(ordinary);
        for route in self.assigned.iter().filter_map(Assigned::route) {
            if !all.contains(&route) {
                all.to_mut().push(route);
            }
        }
        all
    }
}

impl Assigned {
    fn route(&self) -> Option<RouteIndex> {
        match self.target {
            Target::Member(_) => None,
            Target::Route(route) => Some(route),
        }
    }
}

/// How members are chosen for a message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Selection {
    choice: Choice,
    /// Set for a birth message, and for a will that one may follow. Otherwise 0.
    will_key: u32,
    /// Where members may be.
    scope: Locality,
    /// How often the message was forwarded because members had left.
    hops: u8,
    /// See [`Message::path_qos`].
    qos: QoS,
    /// The message's size in a queue.
    bytes: usize,
    /// A route that must not be chosen.
    except: Option<RouteIndex>,
}

impl Selection {
    /// For a message whose receiver has left. Its publisher is not known any more.
    pub fn again(strategy: ShareStrategy, message: &Message<'_>) -> Self {
        let (strategy, key) = match strategy {
            ShareStrategy::HashTopic => (strategy, name_hash(message.topic)),
            ShareStrategy::HashClient => (ShareStrategy::Local, 0),
            ShareStrategy::Local | ShareStrategy::RoundRobin => (strategy, 0),
        };
        let choice = Choice { strategy, key };
        Self {
            choice,
            will_key: 0,
            scope: Locality::Cluster,
            hops: 0,
            qos: message.qos,
            bytes: message.size(),
            except: None,
        }
    }

    /// For a message that is published for `client` on this worker.
    #[inline]
    pub fn of(strategy: ShareStrategy, client: &str, message: &Message<'_>) -> Self {
        let key = match strategy {
            ShareStrategy::HashClient => name_hash(client),
            ShareStrategy::HashTopic => name_hash(message.topic),
            ShareStrategy::Local | ShareStrategy::RoundRobin => 0,
        };
        let choice = Choice { strategy, key };
        let is_will = message.will.is_some_and(|will| will.name.event().is_none()) && message.qos != QoS::AtMostOnce;
        let will_key = if is_will || message.is_birth() { will_key(client) } else { 0 };
        Self {
            choice,
            will_key,
            scope: Locality::Cluster,
            hops: 0,
            qos: message.path_qos(),
            bytes: message.size(),
            except: None,
        }
    }

    /// For a message that was on its way to `gone`, whose incarnation is over.
    pub fn without(gone: RouteIndex, directions: &Directions<'_>, message: &Message<'_>) -> Self {
        let Directions { choice, hops, .. } = *directions;
        Self {
            choice,
            will_key: 0,
            scope: Locality::Cluster,
            hops,
            qos: message.qos,
            bytes: message.size(),
            except: Some(gone),
        }
    }
}

impl Core {
    /// Chooses a member for each group that has any, unless the group's queue gets the message.
    #[inline]
    pub(super) fn choose_members(
        &mut self,
        now: Moment,
        tenant: TenantIndex,
        groups: &[GroupId],
        selection: Selection,
    ) -> Chosen {
        if groups.is_empty() {
            return Chosen { assigned: Vec::new(), selection };
        }
        let assigned = groups.iter().filter_map(|&group| {
            let is_queued =
                selection.qos != QoS::AtMostOnce && !self.tenants[tenant].group_at(group)?.queues.is_empty();
            if is_queued { None } else { self.choose_member(now, tenant, group, selection) }
        });
        Chosen { assigned: assigned.collect(), selection }
    }

    fn choose_member(
        &mut self,
        now: Moment,
        tenant: TenantIndex,
        group: GroupId,
        selection: Selection,
    ) -> Option<Assigned> {
        let known = self.tenants[tenant].group_at(group)?;
        let hashed = matches!(selection.choice.strategy, ShareStrategy::HashClient | ShareStrategy::HashTopic);
        let members = known.members(hashed).filter(|(conn, _)| !self.clients.is_ending(*conn));
        let members = members.map(|(conn, member)| self.member_candidate(now, tenant, conn, member, selection));
        let routes = known.routes().filter(|route| Some(*route) != selection.except);
        let routes =
            routes.map(|route| Candidate { load: known.load(route, now), ..self.route_candidate(now, tenant, route) });
        let near = |route: RouteIndex| matches!(self.routes.holder(route), Holder::Worker(_));
        // A message that was forwarded before stays on this node if it has members. Otherwise the message would travel
        // between nodes while all members are busy.
        let (choice, scope) = (selection.choice, (selection.scope, selection.hops == 0));
        let target = if choice.strategy == ShareStrategy::Local && known.is_others_turn(now, near) {
            choose(choice, scope, known.turn(), routes.chain(members))?
        } else {
            choose(choice, scope, known.turn(), members.chain(routes))?
        };
        let tenant = &mut self.tenants[tenant];
        match target {
            Target::Member(conn) => tenant.delivered_to(group, conn),
            Target::Route(route) => tenant.sent_to(group, route, now),
        }
        Some(Assigned { group, target })
    }

    fn member_candidate(
        &self,
        now: Moment,
        tenant: TenantIndex,
        conn: ConnKey,
        member: Member,
        selection: Selection,
    ) -> Candidate<Target> {
        let limited = self.tenants[tenant].memory_limit().is_some();
        let qos = selection.qos.min(member.options.qos);
        let (capacity, connected) = self.clients.capacity(conn, limited, qos, selection.bytes);
        let readiness = match capacity {
            Capacity::None => Readiness::WouldDrop,
            _ if !connected => Readiness::Offline,
            Capacity::Now => Readiness::Open,
            Capacity::Queue => Readiness::Waiting,
        };
        let load = self.clients.served(conn).map_or(0, |client| client.session().load(now));
        let names = [self.node_name(), worker_name(self.worker), member.client];
        Candidate { who: Target::Member(conn), locality: Locality::Worker, readiness, load, names }
    }

    fn route_candidate(&self, now: Moment, tenant: TenantIndex, route: RouteIndex) -> Candidate<Target> {
        let readiness = if self.routes.is_stuck(route, now) {
            Readiness::WouldDrop
        } else if self.routes.is_crowded(route, self.tenants[tenant].broker(), now) {
            Readiness::Crowded
        } else if self.routes.is_congested(route) {
            Readiness::Waiting
        } else {
            Readiness::Open
        };
        let (locality, names) = match self.routes.holder(route) {
            Holder::Worker(worker) => (Locality::Node, [self.node_name(), worker_name(worker), 0]),
            Holder::Peer(node) => (Locality::Cluster, [mix(node.0) | 1, 0, 0]),
            // None of them has members.
            Holder::Store | Holder::Shard(_) | Holder::FullQueues(_) | Holder::SlowQueues(_) | Holder::Fanout(..) => {
                (Locality::Cluster, [0; 3])
            }
        };
        Candidate { who: Target::Route(route), locality, readiness, load: 0, names }
    }

    fn node_name(&self) -> u64 {
        mix(self.incarnation.node.0) | 1
    }

    /// Delivers the message to the chosen clients of this worker.
    pub(super) fn deliver_to_members(
        &mut self,
        now: Moment,
        tenant: TenantIndex,
        chosen: &Chosen,
        message: &mut Message<'_>,
    ) {
        for assigned in &chosen.assigned {
            if let Target::Member(conn) = assigned.target {
                self.deliver_to_member(now, tenant, assigned.group, conn, message);
            }
        }
    }

    fn deliver_to_member(
        &mut self,
        now: Moment,
        tenant: TenantIndex,
        group: GroupId,
        conn: ConnKey,
        message: &mut Message<'_>,
    ) {
        let Some(group) = self.tenants[tenant].group_at(group) else { return };
        let Some(Member { options, .. }) = group.member(conn) else { return };
        let receiver = Receiver {
            conn,
            qos: options.qos,
            no_local: false,
            retain_as_published: options.retain_as_published,
            ids: options.id.into_iter().collect(),
            own: None,
        };
        // QoS 0 never goes on to another member, so it saves the atomic reference count.
        message.share = (message.path_qos() != QoS::AtMostOnce).then(|| group.filter.clone());
        self.deliver(now, tenant, &[receiver], None, message);
        message.share = None;
    }

    /// Queues the message on the route, with the groups for which the route was chosen. `ordinary`: it is also for
    /// ordinary subscribers there. Many groups may need several copies; returns where the last one is.
    pub(super) fn append_for_members(
        &mut self,
        tenant: TenantIndex,
        route: RouteIndex,
        ordinary: bool,
        chosen: &Chosen,
        message: &Message<'_>,
    ) -> Appended {
        let tenant = &self.tenants[tenant];
        let selection = chosen.selection;
        let filters: Vec<&str> = chosen
            .assigned
            .iter()
            .filter(|assigned| assigned.route() == Some(route))
            .filter_map(|assigned| tenant.group_at(assigned.group).map(|group| &*group.filter))
            .collect();
        if filters.is_empty() {
            return self.routes.append(route, tenant.broker(), |body| body.put(message));
        }
        let (mut left, mut ordinary) = (&filters[..], ordinary);
        loop {
            let appended = self.routes.append(route, tenant.broker(), |body| {
                let taken = body.put_directed(message, |to| {
                    Directions::encode(to, ordinary, selection.hops, selection.choice, left)
                });
                left = &left[taken..];
            });
            if message.qos != QoS::AtMostOnce {
                self.routes.mark_shared(route, appended);
            }
            ordinary = false;
            if left.is_empty() {
                return appended;
            }
        }
    }

    /// Handles a message that arrived with directions: gives it to a member of each group for which this worker has to
    /// choose.
    pub(super) fn deliver_shared(
        &mut self,
        now: Moment,
        tenant: TenantIndex,
        directions: &Directions<'_>,
        via: Via<'_>,
        message: &mut Message<'_>,
    ) {
        let scope = match via {
            Via::Worker => Locality::Worker,
            Via::Node { .. } => Locality::Node,
        };
        let (qos, bytes) = (message.path_qos(), message.size());
        let selection = Selection {
            choice: directions.choice,
            will_key: 0,
            scope,
            hops: directions.hops,
            qos,
            bytes,
            except: None,
        };
        for filter in directions.filters() {
            if self.chooses_for(via, filter) {
                self.give_to_group(now, tenant, filter, selection, message);
            }
        }
    }

    /// Whether this worker chooses the group's member on this node. All workers that got the batch compute the same
    /// answer.
    pub(super) fn chooses_for(&self, via: Via<'_>, filter: &str) -> bool {
        match via {
            Via::Worker => true,
            Via::Node { workers, seq } => {
                let at = name_hash(filter).wrapping_add(seq).checked_rem(workers.len() as u64);
                at.and_then(|at| workers.get(at as usize)) == Some(&self.worker)
            }
        }
    }

    /// Gives the message to one member of the group, here or elsewhere. If no member can take it, it is dropped and
    /// counted. Returns the route if the message was sent elsewhere.
    fn give_to_group(
        &mut self,
        now: Moment,
        tenant: TenantIndex,
        filter: &str,
        selection: Selection,
        message: &mut Message<'_>,
    ) -> Option<RouteIndex> {
        match self.offer(now, tenant, filter, selection, message) {
            Offer::Taken => {}
            Offer::Sent(route) => return Some(route),
            Offer::Crowded => self.drop_message(tenant, DropReason::DestinationStuck, Missed::BySome, message),
            Offer::Nobody => self.drop_message(tenant, DropReason::NoShareMember, Missed::BySome, message),
        }
        None
    }

    /// Offers the message to the group. If no member takes it now, the caller decides what to do with it.
    fn offer(
        &mut self,
        now: Moment,
        tenant: TenantIndex,
        filter: &str,
        selection: Selection,
        message: &mut Message<'_>,
    ) -> Offer {
        let group = self.tenants[tenant].find_group(filter);
        let Some(assigned) = group.and_then(|group| self.choose_member(now, tenant, group, selection)) else {
            return Offer::Nobody;
        };
        match assigned.target {
            Target::Member(conn) => {
                self.deliver_to_member(now, tenant, assigned.group, conn, message);
                Offer::Taken
            }
            Target::Route(_) if selection.hops >= SHARE_HOPS => Offer::Nobody,
            // There is no publisher that could wait, so nothing is added to a full queue.
            Target::Route(route) if self.route_candidate(now, tenant, route).readiness >= Readiness::Crowded => {
                Offer::Crowded
            }
            Target::Route(route) => {
                let selection = Selection { hops: selection.hops + 1, ..selection };
                // For the receiver this worker is the origin of the message.
                message.dedup_key = self.next_dedup_key(message.qos);
                let chosen = Chosen { assigned: vec![assigned], selection };
                self.append_for_members(tenant, route, false, &chosen, message);
                self.stats.publishes_forwarded += 1;
                Offer::Sent(route)
            }
        }
    }
}

fn worker_name(worker: WorkerId) -> u64 {
    mix(u64::from(worker.0)) | 1
}
