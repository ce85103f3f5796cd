//! Handles a client's PUBLISH: checks the packet, finds the subscribers, delivers the message to this worker's clients,
//! forwards it to other workers and nodes, and sends the acknowledgement.

mod ask;
mod forward;
mod own;
mod receive;

pub(super) use self::ask::encoded;
use std::rc::Rc;

use rookery_cluster::clock::Moment;

use super::clients::Client;
use super::dropped::Missed;
use super::read::{Fault, Taken};
use super::retain::Publisher;
use super::share::Selection;
use super::tenants::{Matches, Tenant};
use super::{ConnKey, Core, DropReason};
use crate::mqtt::codec::{
    Forwardable, MAX_PACKET, PacketId, PublishRef, QoS, ReasonCode, Sender, Version, decode_publish, split,
};
use crate::mqtt::session::{Ending, Incoming, Message, allow};

/// Refuses a repeated QoS 2 publish that may have been delivered before.
const DOUBTFUL: Ending =
    Ending::with(ReasonCode::UNSPECIFIED_ERROR, "it is unknown whether the message was delivered before");

/// The publisher of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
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

/// The receivers of a message that the client publishes to `topic`.
fn matches(client: &mut Client, tenant: &mut Tenant, topic: &str) -> Rc<Matches> {
    let generation = tenant.generation();
    client.recent_matches(generation, topic).unwrap_or_else(|| {
        let found = tenant.matches(topic);
        client.remember_matches(generation, topic, &found);
        found
    })
}

/// The PUBLISH in an encoded packet of MQTT 5.
pub(super) fn publish_in(packet: &[u8]) -> Option<PublishRef<'_>> {
    let frame = split(packet, MAX_PACKET).ok()??;
    decode_publish(Version::V5, Sender::Client, frame.first_byte, frame.body(packet)).ok()
}

impl Core {
    /// Handles a PUBLISH, unless it has to wait for credit.
    pub(super) fn on_publish(
        &mut self,
        now: Moment,
        key: ConnKey,
        first_byte: u8,
        body: &[u8],
    ) -> Result<Taken, Fault> {
        let Some(client) = self.clients.active(key) else {
            self.stats.impossible("a publish of a client that is not served");
            return Ok(Taken::Yes);
        };
        let ingest = client.admitted().ingest;
        if let Some(ingest) = ingest
            && !self.ingests.has_room(ingest)
        {
            self.pause_for_log(key, ingest);
            return Ok(Taken::NotYet);
        }
        let publish = decode_publish(client.session().version, Sender::Client, first_byte, body)?;
        allow::publish(&publish, client.settings())?;
        let aliased = match client.session_mut().on_publish(&publish)? {
            Incoming::New(aliased) => aliased,
            Incoming::Again { answer } => {
                if let Some(packet_id) = publish.packet_id.filter(|_| answer) {
                    self.clients.send_pubrec(key, packet_id);
                }
                return Ok(Taken::Yes);
            }
            Incoming::Doubtful => return self.refuse_publish(now, key, &publish, publish.topic, DOUBTFUL),
        };
        let topic = aliased.as_deref().unwrap_or(publish.topic);
        if let Err(why) = client.may_publish(topic) {
            return self.refuse_publish(now, key, &publish, topic, why);
        }
        let asks = match &client.settings().hook {
            Some(hook) => hook.selects(topic),
            // The hook was removed, and may yet decide about the client's earlier messages. They must come first.
            None => !self.held.is_empty() && self.held.has_of(&(client.broker(), client.id().clone())),
        };
        if asks {
            return self.publish_after_hook(now, key, &publish, topic);
        }
        let tenant = client.tenant();
        let matches = matches(client, &mut self.tenants[tenant], topic);
        let settings = client.settings();
        let (metered, forwards_users) = (settings.publishes_per_second > 0, settings.forward_user_properties);
        let by = publish.retain.then(|| Publisher::of(client.id()));
        let selection = Selection::of(settings.shared_strategy, client.id(), topic, &publish);
        let members = self.choose_members(now, tenant, &matches.groups, selection);
        let routes = members.with_routes(&matches.routes);
        let keepers = self.keepers(publish.retain);
        if self.retains_too_early(key, keepers.as_ref()) {
            return Ok(Taken::NotYet);
        }
        let to_keepers = keepers.as_ref().map_or(&[][..], |keepers| keepers.routes());
        // The packet may stop here and be handled again later: all changes so far would be the same then.
        let broker = self.tenants[tenant].broker();
        if let Some(&route) = routes.iter().chain(to_keepers).find(|&&to| self.routes.is_crowded(to, broker, now)) {
            self.routes.pause(route);
            self.stats.publishers_paused += 1;
            self.clients.block(key, route);
            return Ok(Taken::NotYet);
        }
        // Must be refused before anything is delivered. Otherwise the repeated message would be delivered twice.
        if publish.qos != QoS::AtMostOnce && routes.iter().chain(to_keepers).any(|&to| self.routes.is_stuck(to, now)) {
            let why = "a node that must receive this message is not accepting messages";
            return Err(Ending::with(ReasonCode::SERVER_BUSY, why).into());
        }
        if metered
            && let Some(client) = self.clients.active(key)
            && let Err(why) = client.may_publish_now(now)
        {
            return self.refuse_publish(now, key, &publish, topic, why);
        }
        let passed_on = (!forwards_users).then(|| publish.properties.without_user_properties()).flatten();
        self.stats.publishes_received += 1;
        self.tenants[tenant].count_publish();
        self.stats.payload_bytes_received += publish.payload.len() as u64;

        let mut message = Message::new(topic, &publish);
        message.mark = self.next_mark(publish.qos);
        if let Some(passed_on) = &passed_on {
            message.properties = Forwardable::stored(passed_on);
        }
        let retained = match keepers.as_ref().map(|to| self.retained(tenant, to, by, &message, None)).transpose() {
            Ok(retained) => retained.flatten(),
            Err(why) => return self.refuse_publish(now, key, &publish, topic, why),
        };
        self.deliver(now, tenant, &matches.receivers, Some(key), &mut message);
        self.deliver_to_members(now, tenant, &members, &mut message);
        let retained = keepers.as_ref().zip(retained);
        let source = Source::Client(key);
        let waiting = self.forward(now, source, tenant, &matches.routes, &members, &message, retained.as_ref());
        if self.traces.are_on() {
            let seen = (publish.qos, matches.receivers.len(), matches.groups.len());
            let id = self.clients.served(key).map(|client| client.id().clone()).unwrap_or_default();
            self.note_published(tenant, &id, (topic, message.mark.value()), seen, &matches.routes);
        }
        let logs = ingest.map_or(0, |ingest| self.log_publish(key, ingest, topic, &publish));
        let Some(packet_id) = publish.packet_id else { return Ok(Taken::Yes) };
        let nobody = matches.receivers.is_empty() && matches.routes.is_empty() && members.is_empty();
        self.acknowledge(now, key, packet_id, publish.qos, nobody, waiting + logs);
        if let Some((keepers, retained)) = retained.filter(|_| waiting > 0)
            && let Some(client) = self.clients.active(key)
        {
            let ack = client.session().acks.next_number().saturating_sub(1);
            client.need_confirmations(ack, keepers.needed(), retained);
        }
        Ok(Taken::Yes)
    }

    /// Acknowledges a publish once `waiting` workers and nodes have accepted it. `nobody`: it had no subscribers.
    fn acknowledge(&mut self, now: Moment, key: ConnKey, packet_id: PacketId, qos: QoS, nobody: bool, waiting: u16) {
        let Some(client) = self.clients.active(key) else { return };
        let reason = if nobody { ReasonCode::NO_MATCHING_SUBSCRIBERS } else { ReasonCode::SUCCESS };
        client.session_mut().acks.push(packet_id, qos, reason, waiting, now);
        if qos == QoS::ExactlyOnce {
            client.session_mut().received(packet_id);
        }
        self.clients.send_due_acks(key);
    }

    /// Refuses a PUBLISH that had no effect. The acknowledgement has the reason code. QoS 0 has no acknowledgement and
    /// MQTT 3.1.1 no reason code: then the connection ends (R9). Exception: QoS 0 messages above the allowed rate are
    /// only dropped and counted.
    fn refuse_publish(
        &mut self,
        now: Moment,
        key: ConnKey,
        publish: &PublishRef<'_>,
        topic: &str,
        why: Ending,
    ) -> Result<Taken, Fault> {
        let Some(client) = self.clients.active(key) else { return Ok(Taken::Yes) };
        if self.traces.are_on() {
            let (tenant, id) = (client.tenant(), client.id().clone());
            self.note_step(tenant, &id, (topic, 0), "refused", why.what);
        }
        let Some(client) = self.clients.active(key) else { return Ok(Taken::Yes) };
        if publish.qos == QoS::AtMostOnce && why.reason == ReasonCode::QUOTA_EXCEEDED {
            let (tenant, id) = (client.tenant(), client.id().clone());
            self.drop_message(tenant, DropReason::PublishRate, Missed::From(&id), &Message::new(topic, publish));
            return Ok(Taken::Yes);
        }
        let Some(packet_id) = publish.packet_id.filter(|_| client.session().version == Version::V5) else {
            return Err(why.into());
        };
        client.session_mut().acks.push(packet_id, publish.qos, why.reason, 0, now);
        *self.stats.publishes_refused.entry(why.reason.value()).or_default() += 1;
        self.clients.send_due_acks(key);
        Ok(Taken::Yes)
    }
}
