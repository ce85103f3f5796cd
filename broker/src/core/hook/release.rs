//! Publishes messages that need no hook's answer any more, as soon as there is credit.

use rookery_cluster::clock::Moment;
use rookery_cluster::handle::Holder;
use rookery_cluster::ids::BrokerId;

use super::held::Blocked;
use super::{Asked, Author, Held, INVALID};
use crate::core::publish::{Source, publish_in};
use crate::core::retain::Publisher;
use crate::core::share::Selection;
use crate::core::{Core, Effect};
use crate::mqtt::codec::{QoS, ReasonCode};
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
                None => false,
            };
            while !still_blocked && let Some(held) = self.held.next_ready(broker) {
                if let Some((held, on)) = self.publish_held(now, held, out) {
                    self.held.put_back(held, on);
                    break;
                }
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
        let matches = self.tenants[tenant].matches(publish.topic);
        let selection = Selection::of(held.strategy, &held.client, publish.topic, &publish);
        let members = self.choose_members(now, tenant, &matches.groups, selection);
        let routes = members.with_routes(&matches.routes);
        let keepers = self.keepers(publish.retain);
        if keepers.as_ref().is_some_and(|keepers| keepers.suffice()) && self.is_behind_store() {
            self.routes.to(Holder::Store);
            return Ok(Some(Blocked::Store));
        }
        let to_keepers = keepers.as_ref().map_or(&[][..], |keepers| keepers.routes());
        let mut all = routes.iter().chain(to_keepers);
        if let Some(&route) = all.clone().find(|&&to| self.routes.is_crowded(to, held.broker, now)) {
            self.routes.pause(route);
            return Ok(Some(Blocked::Route(route)));
        }
        if publish.qos != QoS::AtMostOnce && all.any(|&to| self.routes.is_stuck(to, now)) {
            let why = "a node that must receive this message is not accepting messages";
            return Err(Ending::with(ReasonCode::UNSPECIFIED_ERROR, why));
        }
        let mut message = Message::new(publish.topic, &publish);
        (message.mark, message.expiry) = (self.next_mark(publish.qos), expiry);
        let by = publish.retain.then(|| Publisher::of(&held.client));
        let retained = keepers.as_ref().map(|to| self.retained(tenant, to, by, &message, held.time));
        let retained = retained.transpose()?.flatten();
        // The client may have another connection by now. Its subscriptions with No Local do not get the message.
        let owner = (held.broker, held.client.clone());
        let own = self.clients.serving(&owner).or_else(|| self.clients.parked_key(owner.0, &owner.1));
        self.deliver(now, tenant, &matches.receivers, own, &mut message);
        self.deliver_to_members(now, tenant, &members, &mut message);
        let source = match held.author {
            Author::Client { conn, ack } => Source::Held { conn, ack: ack.unwrap_or_default() },
            Author::Program { ticket } => Source::Program(ticket),
        };
        let retained = keepers.as_ref().zip(retained);
        let waiting = self.forward(now, source, tenant, &matches.routes, &members, &message, retained.as_ref());
        if self.traces.are_on() {
            let seen = (publish.qos, matches.receivers.len(), matches.groups.len());
            self.note_published(tenant, &held.client, (publish.topic, message.mark.value()), seen, &matches.routes);
        }
        let nobody = matches.receivers.is_empty() && matches.routes.is_empty() && members.is_empty();
        let reason = if nobody { ReasonCode::NO_MATCHING_SUBSCRIBERS } else { ReasonCode::SUCCESS };
        let confirmations = retained.filter(|_| waiting > 0).map(|(keepers, retained)| (keepers.needed(), retained));
        let logs = match (held.ingest, held.author) {
            (Some(ingest), Author::Client { conn, ack }) => {
                self.ingests.append(ingest, publish.topic, publish.payload, ack.map(|ack| (conn, ack)))
            }
            _ => 0,
        };
        match held.author {
            Author::Client { conn, ack: Some(ack) } => {
                let key = self.clients.successor(conn);
                if let Some(client) = self.clients.publisher(key) {
                    client.session_mut().settle(ack, reason, waiting + logs, now);
                    if let Some((needed, retained)) = confirmations {
                        client.need_confirmations(ack, needed, retained);
                    }
                }
                self.clients.send_due_acks(key);
            }
            Author::Program { ticket } => {
                let needed = confirmations.map_or(0, |(needed, _)| needed);
                out.extend(self.held.await_acceptance(now, ticket, (reason, publish.qos), waiting, needed));
            }
            Author::Client { ack: None, .. } => {}
        }
        Ok(None)
    }
}
