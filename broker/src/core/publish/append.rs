//! Sends messages of QoS 1 and 2, and birth messages, to the shards that queue them for their sessions. Named queues also
//! get other messages of QoS 0.

use std::borrow::Cow;

use rookery_base::clock::Moment;
use rookery_base::topics::name_hash;
use rookery_shard::worker_api::{ANONYMOUS, Holder};
use rookery_shard::{Matching, Once, Receivers};

use super::Core;
use super::pipeline::{Obstacle, Origin, Plan, Source};
use crate::core::DropReason;
use crate::core::clients::Forwarded;
use crate::core::dropped::Missed;
use crate::core::keys::{RouteIndex, TenantIndex};
use crate::core::routes::Blocked;
use crate::core::tenants::{Matches, Opener};
use crate::core::view::DISK_FULL;
use crate::mqtt::codec::{QoS, ReasonCode};
use crate::mqtt::session::{Ending, Marks, Message};

/// Most shared subscriptions that a message names as served. A further one may get it twice, while its queue begins or ends.
const SERVED_GROUPS: usize = 4096;
/// A publisher with so many open QoS 2 handshakes is [`Opener::Heavy`]. Libraries keep up to 20 in flight by default.
const MANY_HANDSHAKES: usize = 32;

const QUEUE_FULL: Ending = Ending::with(ReasonCode::QUOTA_EXCEEDED, "the queue of a subscriber is full");
const BROKER_FULL: Ending = Ending::with(ReasonCode::QUOTA_EXCEEDED, "the broker's queues are full");
const HANDSHAKES_FULL: Ending = Ending::with(
    ReasonCode::QUOTA_EXCEEDED,
    "open QoS 2 handshakes and sessions have used up the broker's share of this node's limits.session_mib",
);
const TOO_MANY_HANDSHAKES: Ending = Ending::with(
    ReasonCode::QUOTA_EXCEEDED,
    "the client has many open QoS 2 handshakes, and the broker's share of this node's limits.session_mib is running out",
);
const ANONYMOUS_HANDSHAKES_FULL: Ending = Ending::with(
    ReasonCode::QUOTA_EXCEEDED,
    "the broker's share of this node's limits.session_mib has no room for more QoS 2 handshakes of anonymous clients",
);

/// The shards that get a message.
#[derive(Debug)]
pub(super) enum Shards {
    /// Those in [`Matches::shards`].
    Matching,
    /// Those in [`Matches::named`].
    OfNamedQueues,
    /// The matching shards, and all whose filters this worker does not know yet.
    Listed(Vec<RouteIndex>),
}

impl Core {
    #[inline]
    pub(super) fn shards_for(&self, matches: &Matches, qos: QoS) -> Shards {
        let unknown = self.feeds.unknown_shards();
        match qos {
            QoS::AtMostOnce => Shards::OfNamedQueues,
            _ if unknown.is_empty() => Shards::Matching,
            // A shard has no filters here until they are known, so no route comes twice.
            _ => Shards::Listed([&matches.shards, unknown].concat()),
        }
    }

    /// For a route in [`Matches::full_queues`]. Other workers and nodes announce only slow subscribers there.
    fn is_slow_queue(&self, route: RouteIndex) -> bool {
        !matches!(self.routes.holder(route), Holder::FullQueues(_))
    }

    /// Whether a link or a push subscription must wait with a message, because a client that is reading has a full queue.
    pub(in crate::core) fn has_slow_queue(&mut self, tenant: TenantIndex, topic: &str) -> bool {
        self.tenants[tenant].matches(topic).full_queues.iter().any(|route| self.is_slow_queue(*route))
    }

    /// Checks that the shards can remember a QoS 2 publish. They do that only for publishers with sessions.
    fn check_handshake(&self, origin: &Origin) -> Result<(), Obstacle> {
        let Some(client) = origin.session.and_then(|key| self.clients.client(key)) else { return Ok(()) };
        let (session, owner) = (client.session(), client.admitted().ownership.owner);
        let full = if owner == Some(ANONYMOUS) { ANONYMOUS_HANDSHAKES_FULL } else { HANDSHAKES_FULL };
        // Otherwise a client that never sends PUBREL would get more room with each reconnect.
        let may_repeat = session.open_handshakes() <= usize::from(session.receive_maximum());
        let (opener, why) = if may_repeat && origin.packet_id.is_some_and(|id| session.is_repeated(id)) {
            (Opener::Repeating, full)
        } else if session.open_handshakes() >= MANY_HANDSHAKES {
            (Opener::Heavy, TOO_MANY_HANDSHAKES)
        } else {
            (Opener::Light, full)
        };
        if client.session_name().is_none() || self.tenants.has_room_for_handshake(client.broker(), owner, opener) {
            return Ok(());
        }
        Err(Obstacle::Refused(why))
    }

    /// Checks that the shards of `plan` take a message now.
    pub(super) fn check_shards(
        &self,
        now: Moment,
        origin: &Origin,
        plan: &Plan,
        message: &Message<'_>,
    ) -> Result<(), Obstacle> {
        let tenant = &self.tenants[origin.tenant];
        let route_of = |group| {
            let shard = self.feeds.shard_of(tenant.broker(), &tenant.group_at(group)?.filter);
            self.routes.find(Holder::Shard(shard)).filter(|route| self.feeds.unknown_shards().contains(route))
        };
        // A member must not get the message directly if the subscription has a queue.
        if !self.feeds.unknown_shards().is_empty() && plan.matches.groups.iter().any(|it| route_of(*it).is_some()) {
            return Err(if self.feeds.has_waited_too_long(now) {
                Obstacle::Stuck
            } else {
                Obstacle::Wait(Blocked::Shards)
            });
        }
        // Nobody could be told, and a client's next connection waits for its will.
        if matches!(origin.source, Source::Will(_) | Source::Node) || message.is_birth() {
            return Ok(());
        }
        if message.qos == QoS::ExactlyOnce {
            self.check_handshake(origin)?;
        }
        let refusals = self.feeds.refusals();
        let lacks_disk = refusals.any_disk() && plan.shards().iter().any(|route| self.lacks_disk(origin, *route));
        let reasons = [
            (plan.matches.full_queues.iter().any(|route| !self.is_slow_queue(*route)), QUEUE_FULL),
            (refusals.brokers.contains(&tenant.broker()), BROKER_FULL),
            (lacks_disk && !self.frees_disk(tenant.broker(), message), DISK_FULL),
        ];
        reasons.into_iter().find(|(holds, _)| *holds).map_or(Ok(()), |(_, why)| Err(Obstacle::Refused(why)))
    }

    /// Queues a message on the routes to the shards of `plan`. Returns how many acceptances its acknowledgement waits for.
    pub(super) fn append(
        &mut self,
        now: Moment,
        origin: &Origin,
        plan: &Plan,
        message: &Message<'_>,
        marks: Marks,
    ) -> u16 {
        let shards = match message.qos {
            QoS::AtMostOnce => Cow::Owned(self.shards_with_room(now, origin, plan, message)),
            _ => Cow::Borrowed(plan.shards()),
        };
        let is_awaited = message.qos != QoS::AtMostOnce || matches!(origin.source, Source::Will(_));
        // The client's will must not overtake its birth message either.
        let before_will = if message.is_birth() { &shards[..] } else { &[] };
        let forwarded = if is_awaited { Forwarded::Awaited } else { Forwarded::Unawaited(before_will) };
        let waiter = self.waiter_for(now, origin.source, Some(forwarded)).filter(|_| is_awaited);
        let tenant = &self.tenants[origin.tenant];
        let mut client = origin.session.and_then(|key| self.clients.active(key));
        let session = client.as_ref().and_then(|client| client.session_name());
        let once = match message.will.map(|will| will.name) {
            Some(name) => {
                Some(name.event().map_or(Once::Will(name.shard, name.epoch), |it| Once::Event(name.shard, it)))
            }
            None => message.handshake.map(|key| Once::Handshake(key.handshake)),
        };
        let served = plan.members.groups().take(SERVED_GROUPS).filter_map(|group| tenant.group_at(group));
        let served = Vec::from_iter(served.flat_map(|group| name_hash(&group.filter).to_be_bytes()));
        let share_key = plan.members.share_key(self.feeds.queues_births());
        let matching = Matching { publisher: None, once, share_key, served: &served };
        let is_moved = client.as_ref().is_some_and(|client| client.moves_messages()) && self.feeds.paces_links();
        let receivers = if message.is_birth() {
            Receivers::OfBirth
        } else if is_moved {
            Receivers::SubscribersOfMoved
        } else {
            Receivers::Subscribers
        };
        // The list begins anew if nothing is owed any more.
        client.iter_mut().for_each(|client| _ = client.session_mut().owing_shards());
        for &route in shards.iter() {
            let Holder::Shard(shard) = self.routes.holder(route) else { continue };
            let publisher = session.filter(|session| session.shard == shard).map(|session| session.id);
            let to = receivers(Matching { publisher, ..matching });
            let appended = self.routes.append(route, tenant.broker(), |body| body.put_queued(message, marks, to));
            waiter.into_iter().for_each(|waiter| self.routes.await_appended(route, appended, waiter, false));
            client.iter_mut().for_each(|client| client.session_mut().note_appended(shard));
        }
        if message.path_qos() != QoS::AtMostOnce {
            plan.matches.fanouts.iter().for_each(|fanout| self.routes.add_fanout(*fanout, tenant.broker()));
        }
        self.stats.publishes_forwarded += shards.len() as u64;
        waiter.map_or(0, |_| shards.len() as u16)
    }

    /// The shards of `plan` that take a message of QoS 0 now. For the others it is dropped: its publisher cannot be told.
    fn shards_with_room(
        &mut self,
        now: Moment,
        origin: &Origin,
        plan: &Plan,
        message: &Message<'_>,
    ) -> Vec<RouteIndex> {
        let mut shards = plan.shards().to_vec();
        shards.retain(|route| {
            let why = match self.lacks_disk(origin, *route) {
                true => Some(DropReason::QueuesFull),
                false => self.routes.is_stuck(*route, now).then_some(DropReason::DestinationStuck),
            };
            why.into_iter().for_each(|why| self.drop_message(origin.tenant, why, Missed::BySome, message));
            why.is_none()
        });
        shards
    }

    fn lacks_disk(&self, origin: &Origin, route: RouteIndex) -> bool {
        let broker = self.tenants[origin.tenant].broker();
        matches!(self.routes.holder(route), Holder::Shard(shard) if self.feeds.refusals().lacks_disk(broker, shard))
    }
}
