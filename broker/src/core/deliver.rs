//! Delivers messages to this worker's clients.

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, ClientId, Incarnation, SessionName, WorkerId};

use super::clients::Skipped;
use super::keys::TenantIndex;
use super::publish::publish_in;
use super::routes::Waiter;
use super::tenants::{MemoryLimit, Receiver};
use super::{ConnKey, Core, DropReason, Effect};
use crate::mqtt::codec::{PacketId, QoS, ReasonCode};
use crate::mqtt::session::{DedupKey, Delivery, Message};

/// Who gets a message, whatever they are subscribed to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Addressees {
    /// Clients of this worker, each with its highest QoS.
    Clients(Vec<(ClientId, u8)>),
    /// Sessions with queues in shards, wherever their clients are. Sorted by shard. The message must have QoS 1 or 2.
    Sessions(Vec<SessionName>),
}

/// What a trace shows for a delivery: the step and its reason.
#[cold]
#[inline(never)]
fn traced_step(result: &Result<Delivery, Skipped>, limit: Option<MemoryLimit>) -> Option<(&'static str, &'static str)> {
    Some(match result {
        Ok(Delivery::Written) => ("sent", ""),
        Ok(Delivery::Queued) => ("queued", "behind messages that the client has yet to acknowledge"),
        Ok(Delivery::Dropped(why)) => ("dropped", DropReason::Subscriber(*why).label()),
        Err(Skipped::MemoryLimit) => ("dropped", limit.map_or("", |limit| limit.drop_reason().label())),
        Err(Skipped::Gone) => ("dropped", "the client has disconnected"),
        Err(Skipped::Forbidden) => ("dropped", "the client may not receive this topic"),
        // Its shard says what becomes of the message.
        Err(Skipped::Fed) => return None,
    })
}

impl Core {
    /// Delivers a message to `to`. If a client cannot take it, the message is dropped and counted (R8).
    /// `publisher`: the client that published the message here.
    pub(super) fn deliver(
        &mut self,
        now: Moment,
        tenant: TenantIndex,
        to: &[Receiver],
        publisher: Option<ConnKey>,
        message: &mut Message<'_>,
    ) {
        if message.handshake.is_some() && self.is_repetition(tenant, to, message) {
            return;
        }
        let fits = !message.is_large() || self.hold_large(tenant, to, message);
        let limit = if fits { self.tenants[tenant].memory_limit() } else { Some(MemoryLimit::Node) };
        let mut delivered = 0;
        let mut written = 0;
        for receiver in to {
            let own = publisher == Some(receiver.conn);
            let Some(receiver) = (if own { receiver.for_own_publishes() } else { Some(receiver) }) else { continue };
            let result = if fits || !self.gets_directly(receiver, message) {
                self.clients.deliver(now, receiver, message, limit.is_some())
            } else {
                Err(Skipped::MemoryLimit)
            };
            if self.traces.are_on()
                && let Some((step, why)) = traced_step(&result, limit)
            {
                self.note_delivery(tenant, receiver.conn, (message.topic, message.dedup_key.value()), step, why);
            }
            match result {
                Ok(Delivery::Written) => {
                    delivered += 1;
                    written += 1;
                }
                Ok(Delivery::Queued) => {
                    delivered += 1;
                    let session = self.clients.served(receiver.conn).map(|it| it.session());
                    if session.is_some_and(|it| it.queued_messages() == 1 || it.is_behind()) && message.is_moved() {
                        self.watch_subscriber(now, receiver.conn, message.topic);
                    }
                }
                Ok(Delivery::Dropped(why)) => {
                    self.drop_delivery(tenant, DropReason::Subscriber(why), receiver.conn, message)
                }
                Err(Skipped::MemoryLimit) => {
                    if let Some(limit) = limit {
                        self.drop_delivery(tenant, limit.drop_reason(), receiver.conn, message);
                    }
                }
                Err(Skipped::Gone | Skipped::Fed | Skipped::Forbidden) => {}
            }
        }
        self.stats.publishes_delivered += delivered;
        self.tenants[tenant].count_delivered(delivered, delivered * message.payload.len() as u64);
        self.count_copied(tenant, written * message.copied_bytes());
    }

    /// These bytes were copied into the output of the tenant's connections.
    #[inline]
    pub(super) fn count_copied(&mut self, tenant: TenantIndex, bytes: usize) {
        self.tenants.copied(tenant, bytes, self.room.capacity);
        self.output_bytes = self.output_bytes.wrapping_add(bytes);
    }

    /// Puts a large message into the node's pool, if any of `to` needs it. False if there is no room.
    #[cold]
    fn hold_large(&self, tenant: TenantIndex, to: &[Receiver], message: &mut Message<'_>) -> bool {
        let broker = self.tenants[tenant].broker();
        let fits = self.room.fits(broker, message);
        if fits && to.iter().any(|receiver| self.gets_directly(receiver, message)) {
            self.room.hold(broker, message);
        }
        fits
    }

    /// Whether the client may get the message, and not through its session's queue.
    fn gets_directly(&self, to: &Receiver, message: &Message<'_>) -> bool {
        let is_queued = message.path_qos().min(to.qos) != QoS::AtMostOnce && message.share.is_none();
        self.clients.client(to.conn).is_some_and(|client| {
            let is_fed = is_queued && client.session().feed().is_some();
            !is_fed && !client.admitted().acl.hides(message.topic)
        })
    }

    /// Whether this worker has delivered the message before. If not, remembers it. Shards do that for the sessions that
    /// they feed, and nobody does for members of shared subscriptions.
    fn is_repetition(&mut self, tenant: TenantIndex, to: &[Receiver], message: &Message<'_>) -> bool {
        let is_fed = |to: &Receiver| {
            to.qos != QoS::AtMostOnce && self.clients.served(to.conn).is_some_and(|it| it.session().feed().is_some())
        };
        let key = message.handshake.filter(|_| message.share.is_none() && !to.iter().all(is_fed));
        key.is_some_and(|key| !self.tenants[tenant].delivered().is_new(key, message.topic, message.payload))
    }

    /// Delivers a message to its addressees. The answer waits for the shards that queue it.
    pub(super) fn on_address(
        &mut self,
        ticket: u64,
        (broker, to): (BrokerId, &Addressees),
        packet: &[u8],
        out: &mut Vec<Effect>,
    ) {
        let Some(publish) = publish_in(packet) else {
            return out.push(Effect::Published { ticket, reason: ReasonCode::IMPLEMENTATION_SPECIFIC });
        };
        let (mut message, waiter) = (Message::new(publish.topic, &publish), Waiter::Program(ticket));
        let waiting = match to {
            Addressees::Clients(clients) => self.address_clients(broker, clients, &mut message, waiter),
            Addressees::Sessions(sessions) => self.append_for_sessions(broker, sessions, &message, waiter),
        };
        match waiting {
            Ok(waiting) => out.extend(self.held.await_acceptance(
                self.clock,
                (broker, ticket),
                (ReasonCode::SUCCESS, publish.qos),
                waiting,
                0,
            )),
            Err(reason) => out.push(Effect::Published { ticket, reason }),
        }
    }

    /// Delivers a message to the named clients on this worker. Clients with a session get it through their shards.
    /// Returns the number of commits that `waiter` waits for.
    fn address_clients(
        &mut self,
        broker: BrokerId,
        to: &[(ClientId, u8)],
        message: &mut Message<'_>,
        waiter: Waiter,
    ) -> Result<u16, ReasonCode> {
        let (queued, tenant) = (self.queued_for(broker, to, message.qos)?, self.tenants.of(broker));
        let receivers = to.iter().filter_map(|(id, qos)| {
            let (conn, qos) = (self.clients.serving(&(broker, id.clone()))?, QoS::from_u8(*qos)?);
            Some(Receiver { conn, qos, no_local: false, retain_as_published: false, ids: Vec::new(), own: None })
        });
        let receivers: Vec<Receiver> = receivers.collect();
        message.dedup_key = self.next_dedup_key(message.qos);
        self.deliver(self.clock, tenant, &receivers, None, message);
        self.tenants.drop_idle(tenant);
        Ok(self.append_for(broker, &queued, message, waiter))
    }

    /// The deduplication key of a new publish. Empty at QoS 0, which is never queued.
    pub(super) fn next_dedup_key(&mut self, qos: QoS) -> DedupKey {
        if qos == QoS::AtMostOnce {
            return DedupKey::default();
        }
        self.last_dedup_number = self.last_dedup_number.checked_add(1).unwrap_or(1);
        DedupKey { origin: origin(self.incarnation, self.worker), number: PacketId::new(self.last_dedup_number) }
    }
}

/// Identifies a worker of one incarnation of a node, as the origin in deduplication keys. Only 48 bits are used.
pub fn origin(incarnation: Incarnation, worker: WorkerId) -> u64 {
    let parts = [incarnation.node.0, incarnation.number.0, u64::from(worker.0)];
    // FNV-1a by words. A session has messages of few origins at a time, so collisions are unlikely.
    parts.iter().fold(0xcbf2_9ce4_8422_2325, |hash: u64, part| (hash ^ part).wrapping_mul(0x0000_0100_0000_01b3))
}
