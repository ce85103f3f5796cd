//! Publishes messages without a connection.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rookery_base::limits::PROGRAM_PUBLISH_TIMEOUT;
use rookery_broker::Mail;
use rookery_broker::core::{Admitted, ProgramPublish};
use rookery_broker::mqtt::codec::{
    EncodeError, MAX_PACKET, Packet, PacketId, Publish, QoS, ReasonCode, Sender, Version, decode_publish, encode, split,
};
use rookery_broker::mqtt::session::allow;
use tokio::sync::oneshot;

use super::{Local, Refused};

/// Messages of one request that may wait for their acknowledgements.
const AT_ONCE: usize = 256;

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
            // One worker takes all messages of a client, so their order holds.
            let Some(worker) = self.0.node.worker(by.broker, &by.client) else {
                outcomes.push(Published::Refused(Refused::busy("this node serves no clients at the moment")));
                break;
            };
            // The body, or the earlier parts, may have taken long (P2).
            if !self.0.node.still_admits(by) {
                outcomes.push(Published::Refused(Refused::with(ReasonCode::BAD_CREDENTIALS, NO_LONGER_VALID)));
                break;
            }
            let (mut mail, mut answers, mut too_fast) = (Vec::with_capacity(part.len()), Vec::new(), None);
            for Checked(packet) in part {
                if let Err(why) = self.0.pace.take(by, self.0.clock.now(), packet.len()) {
                    too_fast = Some(Published::Refused(why));
                    break;
                }
                let (tell, told) = oneshot::channel();
                mail.push(mail_for(by, packet.clone(), tell));
                answers.push(told);
            }
            worker.post_all(mail);
            let (first, mut patience) = (outcomes.len(), PROGRAM_PUBLISH_TIMEOUT);
            for told in answers {
                outcomes.push(outcome(told, &mut patience).await);
            }
            // Each further part could take as long.
            let uncertain = outcomes[first..].iter().any(Published::is_uncertain);
            if uncertain || too_fast.is_some() {
                outcomes.extend(too_fast);
                break;
            }
        }
        outcomes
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
    match tokio::time::timeout(*patience, told).await {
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
