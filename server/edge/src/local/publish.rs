//! Publishes messages without a connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rookery_base::ids::BrokerId;
use rookery_base::limits::PROGRAM_PUBLISH_TIMEOUT;
use rookery_base::quota::{Limits, Permit};
use rookery_broker::core::{Admitted, PAUSED, ProgramPublish};
use rookery_broker::mqtt::codec::{
    EncodeError, MAX_PACKET, Packet, PacketId, Publish, QoS, ReasonCode, Sender, Version, decode_publish, encode, split,
};
use rookery_broker::mqtt::session::allow;
use rookery_broker::{Mail, Mailbox};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{Local, Refused};
use crate::pauses::{MAX_WAIT, STILL_PAUSED};

/// Messages of one request that may wait for their acknowledgements.
const AT_ONCE: usize = Mailbox::MOST_PUBLISHES;
/// The memory of the batches in progress, besides their bodies and packets.
pub(super) const BATCH_BYTES: Limits = Limits { node: 32 << 20, ..Limits::NONE };
/// Estimated bytes for each message of a batch: its allocation, line number and outcome.
const MESSAGE_BYTES: usize = 128;
/// Estimated extra bytes for an unacknowledged message: its mail, its callback and its entries in the worker.
const IN_FLIGHT_BYTES: usize = 384;
/// The least delay before a message to a paused broker is repeated. Its home may know of the pause before this node does.
const PAUSE_RETRY: Duration = Duration::from_millis(50);

const NO_ROOM: &str = "too many messages of this broker are waiting at this node: send the message again";
const NO_LONGER_VALID: &str = "the credential was revoked or has expired since the request began";

/// What became of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Published {
    /// The broker has taken it, with this reason code: success, or that nobody subscribes to its topic.
    Taken(ReasonCode),
    /// Nobody got it.
    Refused(Refused),
    /// It may have been published.
    Unknown,
}

impl Published {
    fn is_paused(&self) -> bool {
        matches!(self, Self::Refused(refused) if refused.reason == PAUSED.reason)
    }

    fn is_uncertain(&self) -> bool {
        match self {
            Self::Taken(_) => false,
            Self::Refused(refused) => refused.reason == ReasonCode::UNSPECIFIED_ERROR,
            Self::Unknown => true,
        }
    }
}

/// A message that breaks no rule that does not depend on the time, as a PUBLISH packet.
#[derive(Clone, Debug)]
pub struct Checked(Bytes);

impl Checked {
    /// Checks `message` as one of an MQTT client with the rights of `by`.
    ///
    /// # Errors
    /// The rule that it breaks.
    pub fn new(by: &Admitted, message: Publish) -> Result<Self, Refused> {
        packet(by, message).map(Self)
    }

    /// Its size, bytes.
    pub fn bytes(&self) -> usize {
        self.0.len()
    }
}

impl Local {
    /// Waits until there is memory to parse and publish a batch with this many messages. A broker's oldest batch goes first,
    /// unless one has given up recently.
    ///
    /// # Errors
    /// No memory became free within [`PROGRAM_PUBLISH_TIMEOUT`].
    pub async fn batch_memory(&self, broker: BrokerId, messages: usize) -> Result<Permit, Refused> {
        let bytes = messages * MESSAGE_BYTES + messages.min(AT_ONCE) * IN_FLIGHT_BYTES;
        let memory = self.0.batches.take(self.0.node.holder(broker), bytes as u64);
        let full = |_| Refused::busy("too many batches are in progress at this node: send the request again");
        timeout(PROGRAM_PUBLISH_TIMEOUT, memory).await.map_err(full)
    }

    /// Publishes messages with the rights of `by`, in their order. Returns when all of them are acknowledged.
    ///
    /// If the client is too fast or revoked, or if it is unknown what became of a message because the broker's hook or a
    /// node does not answer, the result may have fewer messages. The others are not published.
    ///
    /// # Errors
    /// The message at this position breaks a rule that does not depend on the time. Nothing was published.
    pub async fn publish(&self, by: &Admitted, messages: Vec<Publish>) -> Result<Vec<Published>, (usize, Refused)> {
        let packets = messages.into_iter().enumerate();
        let packets = packets.map(|(at, message)| Checked::new(by, message).map_err(|why| (at, why)));
        let packets = packets.collect::<Result<Vec<_>, _>>()?;
        Ok(self.publish_checked(by, &packets).await)
    }

    /// As [`Local::publish`], for messages that were checked with the rights of `by`.
    pub async fn publish_checked(&self, by: &Admitted, packets: &[Checked]) -> Vec<Published> {
        let mut outcomes = Vec::with_capacity(packets.len());
        for part in packets.chunks(AT_ONCE) {
            let (worker, room) = match self.room_for(by, part.len()).await {
                Ok(found) => found,
                Err(why) => {
                    outcomes.push(Published::Refused(why));
                    break;
                }
            };
            let pace = |packet: &Checked| self.0.pace.take(by, self.0.clock.now(), packet.bytes()).err();
            let (allowed, too_fast) = part.iter().enumerate().find_map(|(at, it)| Some((at, pace(it)?))).unzip();
            let (first, part) = (outcomes.len(), &part[..allowed.unwrap_or(part.len())]);
            post(&worker, room, by, part, &mut outcomes).await;
            let is_served = !outcomes[first..].iter().any(Published::is_paused)
                || Box::pin(self.repeat_after_pause(by, part, &mut outcomes[first..])).await;
            // Each further part could take as long.
            if !is_served || too_fast.is_some() || outcomes[first..].iter().any(Published::is_uncertain) {
                outcomes.extend(too_fast.map(Published::Refused));
                break;
            }
        }
        outcomes
    }

    /// Waits until the mailbox of the client's worker has room for `count` messages. A client always uses the same
    /// worker, which keeps its messages in order.
    async fn room_for(&self, by: &Admitted, count: usize) -> Result<(Arc<Mailbox>, Permit), Refused> {
        let worker = self.worker(by.broker, &by.client)?;
        let room = timeout(PROGRAM_PUBLISH_TIMEOUT, worker.room_for_publishes(by.broker, count)).await;
        let room = room.map_err(|_| Refused::busy(NO_ROOM))?;
        // The body, the earlier parts, a pause or this wait may have taken long (P2).
        if self.0.node.still_admits(by) {
            Ok((worker, room))
        } else {
            Err(Refused::with(ReasonCode::BAD_CREDENTIALS, NO_LONGER_VALID))
        }
    }

    /// Publishes the `packets` that a move has kept out, and updates their `outcomes`. `false` if it has to give up.
    async fn repeat_after_pause(&self, by: &Admitted, packets: &[Checked], outcomes: &mut [Published]) -> bool {
        let deadline = self.0.clock.now() + MAX_WAIT;
        while outcomes.iter().any(Published::is_paused) {
            let (rest, open): (Vec<_>, Vec<_>) =
                packets.iter().cloned().zip(outcomes.iter_mut()).filter(|(_, it)| it.is_paused()).unzip();
            let resumed = async {
                sleep(PAUSE_RETRY).await;
                self.0.node.after_pause(by.broker).await?;
                self.room_for(by, rest.len()).await
            };
            match timeout(deadline.since(self.0.clock.now()), resumed)
                .await
                .unwrap_or_else(|_| Err(STILL_PAUSED.into()))
            {
                Ok((worker, room)) => {
                    let mut new = Vec::new();
                    post(&worker, room, by, &rest, &mut new).await;
                    open.into_iter().zip(new).for_each(|(outcome, new)| *outcome = new);
                }
                Err(why) => {
                    open.into_iter().for_each(|outcome| *outcome = Published::Refused(why.clone()));
                    return false;
                }
            }
        }
        true
    }
}

/// Appends an outcome for each packet.
async fn post(worker: &Mailbox, room: Permit, by: &Admitted, packets: &[Checked], outcomes: &mut Vec<Published>) {
    let (mut mail, mut answers) = (Vec::with_capacity(packets.len()), Vec::with_capacity(packets.len()));
    for Checked(packet) in packets {
        let (tell, told) = oneshot::channel();
        mail.push(mail_for(by, packet.clone(), tell));
        answers.push(told);
    }
    worker.post_publishes(room, mail);
    let mut patience = PROGRAM_PUBLISH_TIMEOUT;
    for told in answers {
        outcomes.push(outcome(told, &mut patience).await);
    }
}

fn mail_for(by: &Admitted, packet: Bytes, tell: oneshot::Sender<ReasonCode>) -> Mail {
    let jti = Some(by.jti.clone()).filter(|jti| !jti.is_empty());
    let publish = ProgramPublish {
        broker: by.broker,
        client: by.client.clone(),
        user: by.user().cloned(),
        owner: by.ownership.owner,
        jti,
        packet,
    };
    // The caller may have given up.
    Mail::Publish { publish, answer: Box::new(move |reason| _ = tell.send(reason)) }
}

async fn outcome(told: oneshot::Receiver<ReasonCode>, patience: &mut Duration) -> Published {
    match timeout(*patience, told).await {
        Ok(Ok(reason)) if reason == ReasonCode::NOT_AUTHORIZED => {
            Published::Refused(Refused::with(reason, "the broker's hook has dropped the message"))
        }
        Ok(Ok(reason)) if reason.is_error() => Published::Refused(Refused::with(reason, reason.name())),
        Ok(Ok(reason)) => Published::Taken(reason),
        // The node stops.
        Ok(Err(_)) => Published::Unknown,
        // Another node does not answer.
        Err(_) => {
            // The messages behind this one have waited for as long.
            *patience = Duration::ZERO;
            Published::Unknown
        }
    }
}

/// The message as a PUBLISH, checked as one of an MQTT client.
fn packet(by: &Admitted, mut message: Publish) -> Result<Bytes, Refused> {
    message.properties.user_properties.retain(|(name, _)| by.forwarded(false).has(name));
    let packet_id = (message.qos != QoS::AtMostOnce).then_some(PacketId::MIN);
    let mut packet = BytesMut::new();
    encode(&Packet::Publish(Box::new(Publish { packet_id, ..message })), Version::V5, &mut packet)
        .map_err(unencodable)?;
    if packet.len() > by.settings.max_packet {
        let what = format!("the message is larger than the broker allows: {} bytes", by.settings.max_packet);
        return Err(Refused::with(ReasonCode::PACKET_TOO_LARGE, what));
    }
    let frame = split(&packet, MAX_PACKET).ok().flatten();
    let frame = frame.ok_or_else(|| Refused::with(ReasonCode::MALFORMED_PACKET, "the message cannot be encoded"))?;
    let publish = decode_publish(Version::V5, Sender::Client, frame.first_byte, frame.body(&packet))
        .map_err(|error| Refused::with(error.reason, error.what))?;
    allow::publish(&publish, &by.settings)?;
    allow::topic(publish.topic, &by.settings, &by.acl)?;
    Ok(packet.freeze())
}

fn unencodable(error: EncodeError) -> Refused {
    Refused::with(ReasonCode::TOPIC_NAME_INVALID, format!("not a message that MQTT can carry: {error}"))
}
