//! The way of every message that is published on this worker: that of a client or a program, one that a hook has seen, a
//! will, or one of the node itself.
//!
//! [`Core::plan`] finds where a message goes, and whether it can go there now. It delivers nothing, so a message that has
//! to wait is simply planned again. [`Core::commit`] then retains, delivers and forwards it. Both are inlined, so that a
//! plan and its origin are not copied through memory.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, ClientId};
use rookery_base::topics::ShareStrategy;
use rookery_shard::worker_api::{Holder, Owner, Retained};
use rookery_storage::retained::Time;

use super::append::Shards;
use super::broadcast::may_broadcast;
use crate::core::gates::Waiting;
use crate::core::keys::{FOR_SHARDS, FOR_TICK, FOR_TURN, RouteIndex, TenantIndex};
use crate::core::retain::{Publisher, ReplicaRoutes};
use crate::core::routes::Blocked;
use crate::core::share::{Chosen, Selection};
use crate::core::tenants::Matches;
use crate::core::{ConnKey, Core};
use crate::mqtt::codec::{PacketId, QoS, ReasonCode};
use crate::mqtt::session::{Ending, Marks, Message};

/// A route has accepted nothing for too long. Nobody got the message, so its publisher may send it again. No
/// acknowledgement can carry this code: it ends a client's connection (R9).
pub(in crate::core) const STUCK: Ending =
    Ending::with(ReasonCode::SERVER_BUSY, "a node that must receive this message is not accepting messages");

/// Who waits until a message is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) enum Source {
    /// The client of this connection.
    Client(ConnKey),
    /// A client whose message was held for the hook. `ack`: the number of its acknowledgement.
    Held { conn: ConnKey, ack: u64 },
    /// A program without a connection, by its ticket.
    Program(u64),
    /// A will, by its number in `Wills`. Its shard waits until all workers and nodes have accepted it, also at QoS 0.
    /// Only then may the client's next connection publish.
    Will(u32),
    /// The node itself. Nobody waits for the single message.
    Node,
}

/// What the pipeline needs to know of a message's publisher.
#[derive(Debug)]
pub(in crate::core) struct Origin {
    pub(super) source: Source,
    pub(super) tenant: TenantIndex,
    selection: Selection,
    /// Set if the message is to be retained.
    publisher: Option<Publisher>,
    /// Set while messages are traced. For a publisher without `session`, also while they are sampled.
    traced: Option<ClientId>,
    /// The publisher's session on this worker. Its subscriptions with No Local do not get the message.
    pub session: Option<ConnKey>,
    /// The time of a retained message, if it was fixed when the message arrived.
    pub time: Option<Time>,
    /// The identifier of a client's PUBLISH.
    pub packet_id: Option<PacketId>,
}

impl Origin {
    /// A message of `client`. `is_traced`: whether a trace or a sampler needs its client ID.
    #[inline(always)]
    pub fn client(
        (source, tenant): (Source, TenantIndex),
        client: &ClientId,
        owner: Option<Owner>,
        strategy: ShareStrategy,
        message: &Message<'_>,
        is_traced: bool,
    ) -> Self {
        Self {
            source,
            tenant,
            selection: Selection::of(strategy, client, message),
            publisher: message.retain.then(|| Publisher::of(client).owned_by(owner)),
            traced: is_traced.then(|| client.clone()),
            session: if let Source::Client(key) = source { Some(key) } else { None },
            time: None,
            packet_id: None,
        }
    }

    /// A message of the node itself.
    pub fn node(tenant: TenantIndex, strategy: ShareStrategy, message: &Message<'_>) -> Self {
        let selection = Selection::again(strategy, message);
        Self {
            source: Source::Node,
            tenant,
            selection,
            publisher: None,
            traced: None,
            session: None,
            time: None,
            packet_id: None,
        }
    }
}

/// Where a message goes.
#[derive(Debug)]
pub(in crate::core) struct Plan {
    pub(super) matches: Arc<Matches>,
    pub(super) members: Chosen,
    pub(super) replica_routes: Option<ReplicaRoutes>,
    shards: Shards,
    /// Among the routes of `matches`, those that lead only to *bystanders*: subscribers to whom the message is not
    /// promised. The routes after them do not get it.
    bystanders: Range<usize>,
}

impl Plan {
    /// The routes to ordinary subscribers.
    pub(super) fn ordinary_routes(&self) -> &[RouteIndex] {
        &self.matches.routes[..self.bystanders.end]
    }

    /// Whether some nodes may get the message only for bystanders.
    pub(super) fn has_bystanders(&self) -> bool {
        !self.bystanders.is_empty()
    }

    /// Whether only bystanders get the message by this route.
    pub(super) fn is_for_bystanders(&self, route: RouteIndex) -> bool {
        self.matches.routes[self.bystanders.clone()].contains(&route) && !self.members.are_at(route)
    }

    /// The routes to subscribers.
    pub fn routes(&self) -> Cow<'_, [RouteIndex]> {
        self.members.with_routes(self.ordinary_routes())
    }

    /// The routes to shards.
    pub fn shards(&self) -> &[RouteIndex] {
        match &self.shards {
            Shards::Matching => &self.matches.shards,
            Shards::OfNamedQueues => &self.matches.named,
            Shards::Listed(routes) => routes,
        }
    }

    /// Whether the message may go to another worker, another node or the store.
    fn may_be_forwarded(&self) -> bool {
        self.bystanders.end > 0 || !self.members.are_here() || self.replica_routes.is_some()
    }
}

/// Why a message is not published now. Nobody has got it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::core) enum Obstacle {
    /// It can be published later.
    Wait(Blocked),
    /// See [`STUCK`].
    Stuck,
    /// Queues have no room for it.
    Refused(Ending),
}

/// A message that was published.
#[derive(Debug)]
pub(in crate::core) struct Published {
    /// The code of its acknowledgement.
    pub reason: ReasonCode,
    /// How many workers, nodes and stores have yet to accept it.
    pub waiting: u16,
    /// For a retained message: the number of confirmations needed from other nodes, and the record to store (P9).
    pub confirmations: Option<(u16, Arc<Retained>)>,
}

impl Published {
    /// How many other nodes must confirm the message.
    pub fn needed(&self) -> u16 {
        self.confirmations.as_ref().map_or(0, |(needed, _)| *needed)
    }
}

impl Core {
    /// Finds where a message goes. `matches` are those of its topic.
    #[inline(always)]
    pub(in crate::core) fn plan(
        &mut self,
        now: Moment,
        origin: &Origin,
        matches: Arc<Matches>,
        message: &Message<'_>,
    ) -> Result<Plan, Obstacle> {
        let members = self.choose_members(now, origin.tenant, &matches.groups, origin.selection);
        let shards = self.shards_for(&matches, message.path_qos());
        let all = matches.routes.len();
        let bystanders = match message.qos {
            // P9, P10 and P14 are promises to all subscribers.
            _ if message.retain || message.will.is_some() || origin.source == Source::Node => all..all,
            QoS::AtMostOnce if !message.is_birth() => matches.awaited..all,
            QoS::AtMostOnce | QoS::AtLeastOnce => matches.awaited..matches.for_all,
            // So is P6: a node must have the message before its publisher can repeat it elsewhere.
            QoS::ExactlyOnce => matches.for_all..matches.for_all,
        };
        let replica_routes = if message.retain { self.replica_routes() } else { None };
        let plan = Plan { matches, members, replica_routes, shards, bystanders };
        if plan.replica_routes.as_ref().is_some_and(ReplicaRoutes::suffice) && self.is_behind_store() {
            return Err(Obstacle::Wait(Blocked::Store));
        }
        let is_queued = !plan.shards().is_empty();
        if is_queued && message.path_qos() != QoS::AtMostOnce {
            self.check_shards(now, origin, &plan, message)?;
        }
        if is_queued || plan.may_be_forwarded() || plan.matches.is_broadcast_here() {
            self.check_routes(now, origin, &plan, message)?;
            self.check_gates(now, origin, &plan, message)?;
        }
        Ok(plan)
    }

    /// Checks that all routes of `plan` take a message now.
    fn check_routes(&self, now: Moment, origin: &Origin, plan: &Plan, message: &Message<'_>) -> Result<(), Obstacle> {
        let (broker, routes) = (self.tenants[origin.tenant].broker(), plan.routes());
        let replicas = plan.replica_routes.as_ref().map_or(&[][..], ReplicaRoutes::routes);
        let is_dropped = |to| self.routes.overflows(to, broker) && plan.is_for_bystanders(to);
        let may_miss_some = message.qos == QoS::AtMostOnce && origin.source != Source::Node;
        let mut is_stuck = false;
        for some in [&routes, plan.shards(), replicas] {
            for &to in some {
                // A shard has few wills and client events under way, so they need not wait behind the broker's publishers.
                if message.will.is_none() && self.routes.is_crowded(to, broker, now) && !is_dropped(to) {
                    return Err(Obstacle::Wait(Blocked::Route(to)));
                }
                is_stuck |= !may_miss_some && self.routes.is_stuck(to, now) && !plan.is_for_bystanders(to);
            }
        }
        // Must be found before anything is delivered. Otherwise the repeated message would be delivered twice.
        if is_stuck { Err(Obstacle::Stuck) } else { Ok(()) }
    }

    /// A publisher waits. Returns the route that lets it continue.
    #[cold]
    pub(in crate::core) fn wait_for(&mut self, blocked: Blocked, broker: BrokerId, who: Waiting) -> RouteIndex {
        match blocked {
            Blocked::Gate(gate) => {
                self.gates.wait(self.clock, gate, broker, who, None);
                FOR_TURN
            }
            Blocked::Stalled => FOR_TICK,
            Blocked::Route(route) => {
                self.routes.pause(route);
                route
            }
            Blocked::Store => self.routes.to(Holder::Store),
            Blocked::Shards => FOR_SHARDS,
        }
    }

    /// Publishes a message as it was planned in this step.
    ///
    /// # Errors
    /// It cannot be retained. Nobody has got it.
    #[inline(always)]
    pub(in crate::core) fn commit(
        &mut self,
        now: Moment,
        origin: &Origin,
        plan: &Plan,
        message: &mut Message<'_>,
    ) -> Result<Published, Ending> {
        let (tenant, Plan { matches, members, replica_routes, .. }) = (origin.tenant, plan);
        let retained =
            match replica_routes.as_ref().map(|to| self.retained(tenant, to, origin.publisher, message, origin.time)) {
                None => None,
                Some(Ok(retained)) => retained,
                // Nobody could be told, so a will is delivered but not retained. That is counted.
                Some(Err(Ending { reason: ReasonCode::QUOTA_EXCEEDED, .. })) if message.will.is_some() => None,
                Some(Err(why)) => return Err(why),
            };
        message.dedup_key = self.next_dedup_key(message.qos);
        let broker = self.tenants[tenant].broker();
        let receivers = self.wills.receivers(now, &self.clients, broker, message.will, &matches.receivers);
        if let Some(publish) = origin.session.zip(origin.packet_id).filter(|_| message.qos == QoS::ExactlyOnce) {
            message.handshake = self.begin_handshake(publish, plan.routes().iter().chain(plan.shards()).copied());
        }
        if !receivers.is_empty() {
            self.deliver(now, tenant, &receivers, origin.session, message);
        }
        self.deliver_to_members(now, tenant, members, message);
        if matches.is_broadcast_here() && may_broadcast(origin.source) {
            self.count_deliveries(now, broker, matches, message);
        }
        let (is_forwarded, is_queued) = (plan.may_be_forwarded(), !plan.shards().is_empty());
        let mut waiting = 0;
        if is_forwarded {
            waiting += self.forward(now, origin.source, tenant, plan, message, retained.as_ref());
        }
        if is_queued {
            let traced = self.traces.are_on().then(|| message.dedup_key.value());
            waiting +=
                self.append(now, origin, plan, message, Marks { time: retained.as_ref().map(|it| it.time.0), traced });
        }
        if is_forwarded || is_queued {
            self.count_at_gates(now, origin, plan, message);
        }
        if self.traces.are_on() {
            self.note_published(tenant, origin.traced.as_deref().unwrap_or_default(), message, matches);
        }
        if self.samplers.are_on() {
            self.sample_publish(broker, origin.session, origin.traced.as_deref(), message);
        }
        let nobody = matches.receivers.is_empty() && matches.routes.is_empty() && !is_queued && members.is_empty();
        let awaited = retained.filter(|_| message.qos != QoS::AtMostOnce);
        Ok(Published {
            reason: if nobody { ReasonCode::NO_MATCHING_SUBSCRIBERS } else { ReasonCode::SUCCESS },
            waiting,
            confirmations: replica_routes.as_ref().map(ReplicaRoutes::needed).zip(awaited),
        })
    }
}
