//! Handles a client's PUBLISH: checks the packet, gives the message to the `pipeline`, and sends the acknowledgement.

mod admit;
mod append;
mod ask;
mod broadcast;
mod forward;
mod own;
mod pipeline;
mod receive;

use rookery_base::clock::Moment;

pub(super) use self::ask::encoded;
pub(super) use self::pipeline::{Obstacle, Origin, Published, STUCK, Source};
use super::clients::Client;
use super::dropped::Missed;
use super::gates::Waiting;
use super::keys::FOR_TICK;
use super::read::{Fault, Taken};
use super::routes::Blocked;
use super::view::is_retained_full;
use super::{Attempt, ConnKey, Core, DropReason};
use crate::mqtt::codec::{
    Forwardable, MAX_PACKET, PacketId, PublishRef, QoS, ReasonCode, Sender, Version, decode_publish, split,
};
use crate::mqtt::session::hub::Forwarded;
use crate::mqtt::session::internal::LINK_NOTES;
use crate::mqtt::session::{Ending, Incoming, Message, allow, stamp};

/// Refuses a repeated QoS 2 publish that may have been delivered before.
const DOUBTFUL: Ending =
    Ending::with(ReasonCode::UNSPECIFIED_ERROR, "it is unknown whether the message was delivered before");

/// Whether an acknowledgement can tell the client that its message was refused for this reason.
pub(super) fn can_refuse(client: &Client, why: Ending) -> bool {
    // A link sends such a message again, and its later ones must not overtake it.
    let is_repeated = client.session().is_link() && !why.reason.refuses_for_good();
    client.session().version == Version::V5 && why != STUCK && !is_repeated
}

/// The refusal for a client's publish `id`.
pub(super) fn refusal_for(client: &Client, id: Option<PacketId>, why: Ending) -> Ending {
    let session = client.session();
    if session.is_link() && is_retained_full(why) {
        // A link waits and tries again after 0x97, but a full store of retained messages may stay full for ever.
        return Ending::with(ReasonCode::TOPIC_NAME_INVALID, why.what);
    }
    // 0x97 would deny a delivery that may have happened. Ending the connection is no better: the client would repeat the
    // message before anything else, and so could never empty its own queue.
    let is_doubtful = why.reason == ReasonCode::QUOTA_EXCEEDED && id.is_some_and(|id| session.is_repeated(id));
    if is_doubtful && can_refuse(client, why) { Ending::with(ReasonCode::UNSPECIFIED_ERROR, why.what) } else { why }
}

fn forwarded(client: &Client) -> Forwarded {
    client.admitted().forwarded(client.session().is_link())
}

/// See [`allow::is_bridge_state`].
fn reports_own_state(client: &Client, topic: &str, publish: &PublishRef<'_>) -> bool {
    client.admitted().ingest().is_none()
        && publish.properties.forwardable.is_empty()
        && allow::is_bridge_state(client.id(), topic, publish.payload)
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
        let ingest = client.admitted().ingest();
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
        if let Err(why) = client.may_publish(topic)
            && !(why.reason == ReasonCode::NOT_AUTHORIZED
                && reports_own_state(client, topic, &publish)
                && !client.admitted().is_anonymous())
        {
            return self.refuse_publish(now, key, &publish, topic, why);
        }
        let tenant = client.tenant();
        // A link keeps its copy, so it can wait instead of overflowing a queue.
        let client = if publish.qos != QoS::AtMostOnce && client.session().is_link() {
            if self.has_slow_queue(tenant, topic) {
                self.clients.block(key, FOR_TICK);
                return Ok(Taken::NotYet);
            }
            let Some(client) = self.clients.active(key) else { return Ok(Taken::Yes) };
            client
        } else {
            client
        };
        let asks = match &client.settings().hook {
            Some(hook) => hook.selects(topic) && !topic.starts_with(LINK_NOTES),
            // The hook was removed, and may yet decide about the client's earlier messages. They must come first.
            None => !self.held.is_empty() && self.held.has_of(&(client.broker(), client.id().clone())),
        };
        if asks {
            return self.publish_after_hook(now, key, &publish, topic);
        }
        let remembered = client.take_matches(self.tenants[tenant].generation(), topic);
        let matches = remembered.unwrap_or_else(|| self.tenants[tenant].matches(topic));
        let settings = client.settings();
        let metered = settings.publishes_per_second > 0;
        let passed_on = forwarded(client).of(&publish.properties);
        let mut message = Message::new(topic, &publish);
        message.will_qos = client.will_qos_for(topic, publish.qos);
        if let Some(passed_on) = &passed_on {
            message.properties = Forwardable::stored(passed_on);
        }
        let stamp = || stamp::Stamp { received: Some(self.calendar.at(now)), ..client.stamp() };
        let stamped = stamp::added(settings, stamp, topic, message.properties);
        if let Some(stamped) = &stamped {
            message.properties = Forwardable::stored(stamped);
        }
        let from = (Source::Client(key), tenant);
        let owner = client.admitted().ownership.owner;
        let mut origin =
            Origin::client(from, client.id(), owner, settings.shared_strategy, &message, self.traces.are_on());
        origin.packet_id = publish.packet_id;
        // The packet may stop here and be handled again later: all changes so far would be the same then.
        let plan = match self.plan(now, &origin, matches, &message) {
            Ok(plan) => plan,
            Err(Obstacle::Wait(blocked)) => {
                self.stats.publishers_paused += u64::from(matches!(blocked, Blocked::Route(_) | Blocked::Gate(_)));
                let route = self.wait_for(blocked, self.tenants[tenant].broker(), Waiting::Connection(key));
                self.clients.block(key, route);
                return Ok(Taken::NotYet);
            }
            Err(Obstacle::Stuck) => return self.refuse_publish(now, key, &publish, topic, STUCK),
            Err(Obstacle::Refused(why)) => return self.refuse_publish(now, key, &publish, topic, why),
        };
        if metered
            && let Some(client) = self.clients.active(key)
            && let Err(why) = client.may_publish_now(now)
        {
            return self.refuse_publish(now, key, &publish, topic, why);
        }
        self.stats.publishes_received += 1;
        self.tenants[tenant].count_publish(publish.payload.len());
        self.stats.payload_bytes_received += publish.payload.len() as u64;
        let mut published = match self.commit(now, &origin, &plan, &mut message) {
            Ok(published) => published,
            Err(why) => return self.refuse_publish(now, key, &publish, topic, why),
        };
        if let Some(client) = self.clients.active(key) {
            client.remember_matches(plan.matches);
        }
        published.waiting += ingest.map_or(0, |ingest| self.log_publish(key, ingest, topic, &publish));
        if let Some(packet_id) = publish.packet_id {
            self.acknowledge(now, key, packet_id, publish.qos, published);
        }
        Ok(Taken::Yes)
    }

    /// Acknowledges a publish once all workers and nodes have accepted it.
    fn acknowledge(&mut self, now: Moment, key: ConnKey, packet_id: PacketId, qos: QoS, published: Published) {
        let Some(client) = self.clients.active(key) else { return };
        let ack = client.session().acks.next_number();
        client.session_mut().acks.push(packet_id, qos, published.reason, published.waiting, now);
        if qos == QoS::ExactlyOnce {
            client.session_mut().received(packet_id);
        }
        if let Some((needed, retained)) = published.confirmations {
            client.need_confirmations(ack, needed, retained);
        }
        self.clients.send_due_acks(key);
    }

    /// Refuses a PUBLISH that had no effect. The acknowledgement has the reason code. QoS 0 has no acknowledgement and
    /// MQTT 3.1.1 no reason code: then the connection ends (R9). Exception: QoS 0 messages above the allowed rate are
    /// only dropped and counted.
    #[cold]
    fn refuse_publish(
        &mut self,
        now: Moment,
        key: ConnKey,
        publish: &PublishRef<'_>,
        topic: &str,
        why: Ending,
    ) -> Result<Taken, Fault> {
        self.note_refusal(key, Attempt::Publish, why, topic);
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
        if why.reason == ReasonCode::NOT_AUTHORIZED
            && (client.admitted().acl.drops() || reports_own_state(client, topic, publish))
            && !(publish.packet_id.is_some() && can_refuse(client, why))
        {
            // The client cannot be told, and is to stay connected.
            *self.stats.publishes_refused.entry(why.reason.value()).or_default() += 1;
            if let Some(packet_id) = publish.packet_id {
                let nowhere = Published { reason: ReasonCode::SUCCESS, waiting: 0, confirmations: None };
                self.acknowledge(now, key, packet_id, publish.qos, nowhere);
            }
            return Ok(Taken::Yes);
        }
        let why = refusal_for(client, publish.packet_id, why);
        let Some(packet_id) = publish.packet_id.filter(|_| can_refuse(client, why)) else { return Err(why.into()) };
        let ack = client.session().acks.next_number();
        client.session_mut().acks.push(packet_id, publish.qos, why.reason, 0, now);
        self.release_if_refused(key, ack);
        *self.stats.publishes_refused.entry(why.reason.value()).or_default() += 1;
        self.clients.send_due_acks(key);
        Ok(Taken::Yes)
    }
}
