//! Publishes messages that need no hook's answer any more, as soon as there is credit.

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;

use super::{Asked, Author, Held, INVALID};
use crate::core::gates::Waiting;
use crate::core::publish::{Obstacle, Origin, STUCK, Source, publish_in};
use crate::core::routes::Blocked;
use crate::core::{Core, Effect};
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::{Ending, Message};

/// The message's Message Expiry Interval has passed.
const EXPIRED: Ending = Ending::with(ReasonCode::SUCCESS, "the message expired");

impl Core {
    /// Publishes the messages that may be published, until their routes have no credit.
    pub(in crate::core) fn publish_ready(&mut self, now: Moment, out: &mut Vec<Effect>) {
        for broker in self.held.ready() {
            let still_blocked = match self.held.blocked(broker) {
                Some(Blocked::Route(route)) => self.routes.is_crowded(route, broker, now),
                Some(Blocked::Store) => self.is_behind_store(),
                // They go on when their turn comes.
                Some(Blocked::Gate(_)) => true,
                Some(Blocked::Shards | Blocked::Stalled) | None => false,
            };
            if !still_blocked {
                self.publish_ready_of(now, broker, out);
            }
        }
    }

    /// Publishes the broker's messages that may be published, until one has to wait.
    pub(in crate::core) fn publish_ready_of(&mut self, now: Moment, broker: BrokerId, out: &mut Vec<Effect>) {
        while let Some(held) = self.held.next_ready(broker) {
            if let Some((held, on)) = self.publish_held(now, held, out) {
                return self.held.put_back(held, on);
            }
        }
    }

    /// Whether the broker may buffer nothing more on this node (R19).
    pub(in crate::core) fn has_memory_limit(&self, broker: BrokerId) -> bool {
        self.tenants.find(broker).is_some_and(|tenant| self.tenants[tenant].memory_limit().is_some())
    }

    /// Publishes a message; returns it if it has to wait for credit.
    fn publish_held(&mut self, now: Moment, held: Held, out: &mut Vec<Effect>) -> Option<(Held, Blocked)> {
        let tenant = self.tenants.of(held.broker);
        let waits = self.try_publish(now, &held, out);
        self.tenants.drop_idle(tenant);
        match waits {
            Ok(Some(on)) => return Some((held, on)),
            Ok(None) => {}
            Err(why) => self.drop_asked(now, Asked::Message(held), why, out),
        }
        None
    }

    /// Publishes a message, unless it has to wait.
    fn try_publish(&mut self, now: Moment, held: &Held, out: &mut Vec<Effect>) -> Result<Option<Blocked>, Ending> {
        let publish = publish_in(&held.packet).ok_or(INVALID)?;
        let waited = u32::try_from(now.since(held.since).as_secs()).unwrap_or(u32::MAX);
        let expiry = publish.properties.message_expiry.map(|seconds| seconds.saturating_sub(waited));
        if waited > 0 && expiry == Some(0) {
            return Err(EXPIRED);
        }
        let tenant = self.tenants.of(held.broker);
        let mut message = Message::new(publish.topic, &publish);
        message.expiry = expiry;
        message.will_qos = held.will_qos;
        let source = match held.author {
            Author::Client { conn, ack } => Source::Held { conn, ack: ack.unwrap_or_default() },
            Author::Program { ticket } => Source::Program(ticket),
        };
        let mut origin = Origin::client(
            (source, tenant),
            &held.client,
            held.owner,
            held.strategy,
            &message,
            self.traces.are_on() || self.samplers.are_on(),
        );
        // The client may have another connection by now.
        origin.session = self.clients.serving(&(held.broker, held.client.clone()));
        origin.time = held.time;
        if let Author::Client { conn, ack: Some(ack) } = held.author {
            origin.packet_id = self.clients.served(conn).and_then(|client| client.session().acks.packet_id(ack));
        }
        let matches = self.tenants[tenant].matches(publish.topic);
        let plan = match self.plan(now, &origin, matches, &message) {
            Ok(plan) => plan,
            Err(Obstacle::Wait(blocked)) => {
                self.wait_for(blocked, held.broker, Waiting::HeldMessages);
                return Ok(Some(blocked));
            }
            Err(Obstacle::Stuck) => return Err(STUCK),
            Err(Obstacle::Refused(why)) => return Err(why),
        };
        let published = self.commit(now, &origin, &plan, &mut message)?;
        let (reason, waiting) = (published.reason, published.waiting);
        let logs = match (&held.ingest, held.author) {
            (Some((ingest, user)), Author::Client { conn, ack }) => {
                self.ingests.append(*ingest, user, publish.topic, publish.payload, ack.map(|ack| (conn, ack)))
            }
            _ => 0,
        };
        match held.author {
            Author::Client { conn, ack: Some(ack) } => {
                if let Some(client) = self.clients.active(conn) {
                    client.session_mut().settle(ack, reason, waiting + logs, now);
                    if let Some((needed, retained)) = published.confirmations {
                        client.need_confirmations(ack, needed, retained);
                    }
                }
                self.clients.send_due_acks(conn);
            }
            Author::Program { ticket } => {
                let (program, outcome) = ((held.broker, ticket), (reason, publish.qos));
                out.extend(self.held.await_acceptance(now, program, outcome, waiting, published.needed()));
            }
            Author::Client { ack: None, .. } => {}
        }
        Ok(None)
    }
}
