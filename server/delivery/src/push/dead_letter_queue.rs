//! Keeps the messages that an ingest, PostgreSQL or Kafka has rejected. As with a link, they wait in a further session, so
//! the commands for backlogs list, remove and retry them. They are addressed to that session instead of published, so that
//! neither a hook nor the limits on packets and properties can lose one.

use std::sync::Arc;

use bytes::BytesMut;
use futures_util::future::join_all;
use rookery_base::topics::Acl;
use rookery_broker::core::{Addressees, Admitted, Principal, Settings};
use rookery_broker::mqtt::codec::{Packet, PacketId, Publish, QoS, ReasonCode, Version, encode};
use rookery_broker::{Mail, Mailbox};
use rookery_cluster::feeds::BacklogHead;
use rookery_metadata::{Push, State};
use rookery_shard::{ClaimKey, SessionTerms, WhenFull};
use tokio::sync::oneshot;

use super::encode::Envelope;
use super::lanes::{REJECTED, Sent};
use super::message::Taken;
use super::stats::Fate;
use super::{Parts, send, subscription};
use crate::dead_letter::queue_topic;

/// Once the dead letters of a subscription have so many bytes, further rejected messages wait in their lanes.
const MAX_BYTES: u64 = 256 << 20;
/// The limits of the session's queue. It has room beyond [`MAX_BYTES`] for the batches of all lanes.
pub const TERMS: SessionTerms = SessionTerms { bytes: Some(2 * MAX_BYTES), when_full: Some(WhenFull::DropNewest) };

/// The client that stands for the session, which never expires. `None` for HTTP, or if the broker was deleted.
pub(super) fn admitted(parts: &Parts, push: &Push) -> Option<Admitted> {
    let client = push.dead_letter_session()?;
    let state = parts.state.borrow().clone();
    let own = Settings { max_session_expiry: u32::MAX, send_maximum: 1, ..Settings::default() };
    // It connects only for a moment, and must not need a second place beside its subscription.
    let settings =
        Settings { connections: 0, ..(parts.settings)(&state, state.broker(push.broker)?).with_exemptions(&own) };
    let filters = [queue_topic(push)];
    let acl = Arc::new(Acl::new(&filters, &filters, &client).ok()?);
    Some(Admitted { acl, ..Admitted::new(push.broker, client, Principal::Push, Arc::new(settings)) })
}

/// Keeps `messages`. A dead-letter topic only gets copies, because a publish does not show that anybody has stored them.
pub(super) async fn keep(parts: &Parts, state: &State, push: &Push, messages: &[Arc<Taken>]) -> Sent {
    let topic = queue_topic(push);
    let envelope = Envelope {
        topic: &topic,
        qos: QoS::AtLeastOnce,
        subscription: push.name.as_str(),
        error: REJECTED,
        names_origin: true,
        max_packet: usize::MAX,
    };
    let letters = Vec::from_iter(messages.iter().map(|it| envelope.dead_letter(it).0));
    let outcomes = store(parts, push, letters).await.unwrap_or_else(|why| vec![Err(why); messages.len()]);
    let settled = Vec::from_iter(outcomes.iter().map(Result::is_ok));
    let kept = Vec::from_iter(messages.iter().zip(&settled).filter_map(|(it, is_kept)| is_kept.then_some(it)));
    parts.stats.count(Fate::DeadLetter, kept.len());
    if let (Some(topic), Some(broker)) = (&push.target.dead_letter_topic, state.broker(push.broker))
        && let Some(by) = subscription::admitted(parts, push)
        && !kept.is_empty()
    {
        let limits = (parts.settings)(state, broker);
        let copy =
            Envelope { topic, qos: limits.qos().min(QoS::AtLeastOnce), max_packet: limits.max_packet, ..envelope };
        send::publish(parts, &by, kept.into_iter().map(|it| copy.dead_letter(it).0).collect()).await;
    }
    let failure = outcomes.into_iter().find_map(Result::err);
    let failure = failure.map(|why| format!("a rejected message waits, because its dead letter cannot be kept: {why}"));
    Sent::DeadLetters(settled, failure)
}

/// The outcome of each letter, or why none counts as stored.
async fn store(parts: &Parts, push: &Push, letters: Vec<Publish>) -> Result<Vec<Result<(), String>>, String> {
    let by = admitted(parts, push).ok_or("the broker was deleted")?;
    let session = ClaimKey { broker: by.broker, client: by.client.clone() };
    let before = open(parts, push, &by).await?;
    if before.size.bytes >= MAX_BYTES {
        return Err(format!("the dead letters have {} MiB; retry or purge them", MAX_BYTES >> 20));
    }
    let worker = parts.local.node().worker(by.broker, &by.client).ok_or("this node serves no clients now")?;
    let outcomes = join_all(Vec::from_iter(letters.into_iter().map(|it| enqueue(&worker, &session, it)))).await;
    if has_kept_all(&before, head(parts, &session).await?.as_ref()) {
        Ok(outcomes)
    } else {
        Err("the broker's queues are full".to_owned())
    }
}

/// Creates the session if it is missing, and returns the state of its queue.
pub(super) async fn open(parts: &Parts, push: &Push, by: &Admitted) -> Result<BacklogHead, String> {
    let session = ClaimKey { broker: by.broker, client: by.client.clone() };
    if let Some(head) = head(parts, &session).await? {
        return Ok(head);
    }
    // Another lane may begin the session at the same time, and take this connection over.
    let refusal = parts.local.resume(by, &queue_topic(push)).await.err().map(|why| why.to_string());
    head(parts, &session).await?.ok_or_else(|| refusal.unwrap_or_else(|| "its session has ended".to_owned()))
}

async fn head(parts: &Parts, session: &ClaimKey) -> Result<Option<BacklogHead>, &'static str> {
    (parts.find_backlog)(session.clone()).await.ok_or("a shard has no leader that responds")
}

/// Whether a queue still exists, and has dropped nothing between two looks at it.
pub fn has_kept_all(before: &BacklogHead, after: Option<&BacklogHead>) -> bool {
    after.is_some_and(|after| {
        (after.queue, after.drops.map(|it| it.count)) == (before.queue, before.drops.map(|it| it.count))
    })
}

/// Returns when the session's shard has committed the message.
///
/// # Errors
/// Why it may not have. A full queue drops the message without an error.
pub async fn enqueue(worker: &Mailbox, session: &ClaimKey, message: Publish) -> Result<(), String> {
    let to = Addressees::Clients(vec![(session.client.clone(), message.qos as u8)]);
    let (message, mut packet) = (Publish { packet_id: Some(PacketId::MIN), ..message }, BytesMut::new());
    encode(&Packet::Publish(Box::new(message)), Version::V5, &mut packet)
        .map_err(|why| format!("it is invalid: {why}"))?;
    let (tell, told) = oneshot::channel();
    let answer = Box::new(|reason| _ = tell.send(reason));
    worker.post(Mail::Address { broker: session.broker, to, packet: packet.freeze(), answer });
    match told.await {
        Ok(ReasonCode::SUCCESS) => Ok(()),
        Ok(ReasonCode::QUOTA_EXCEEDED) => Err("the broker's queues, or a node's disk, are full".to_owned()),
        Ok(reason) => Err(format!("it cannot be queued now: {}", reason.name())),
        Err(_) => Err("a node has stopped, so it may have arrived".to_owned()),
    }
}
