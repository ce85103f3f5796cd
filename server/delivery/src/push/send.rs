//! Sends one batch of a push subscription: to its URL, or to its dead-letter topic.

use std::sync::Arc;

use rookery_base::quota::{Holder, Limits};
use rookery_broker::core::Admitted;
use rookery_broker::mqtt::codec::{Publish, QoS, ReasonCode};
use rookery_edge::auth::{signing_key, unseal_headers};
use rookery_edge::local::Published;
use rookery_edge::outbound::BodyMemory;
use rookery_metadata::{Broker, Push, State};

use super::Parts;
use super::backlog::Failure;
use super::encode::{self, Envelope};
use super::lanes::Sent;
use super::message::Taken;
use super::stats::Fate;
use super::subscription::admitted;
use crate::hooks::{Outcome, signed};

/// Most bytes of an answer that are read. After a longer one, the next request may need a new connection.
const ANSWER_BYTES: usize = 1 << 20;

/// Bodies up to this size do not count, and never wait. Their number is bounded, because each lane has one
/// request at a time.
pub(super) const SMALL_BODY_BYTES: usize = 128 << 10;
/// Bytes of larger bodies in memory. Further requests wait. Within a namespace, the oldest is sent first.
pub const BODY_BYTES: Limits = Limits { node: 128 << 20, account: 64 << 20, ..Limits::NONE };

/// Sends `messages` to the subscription's URL.
pub async fn to_url(parts: &Parts, state: &State, push: &Push, messages: &[Arc<Taken>]) -> Sent {
    let owner = state.broker(push.broker).and_then(|broker| Some((broker, state.namespace(broker.namespace)?)));
    let answer = match owner {
        Some((broker, namespace)) => {
            let host = signed::host_name(broker, namespace, &parts.domain);
            let bytes = encode::most_body_bytes(&host, push.name.as_str(), messages);
            let holder = Holder::namespace(namespace.account, namespace.id);
            let Some(memory) = wait_for_memory(parts, push, holder, bytes).await else { return Sent::Withdrawn };
            request(parts, broker, &host, push, messages, memory).await
        }
        None => Err(no_key()),
    };
    let (outcome, sent) = match answer {
        Ok(status) => match Failure::of(status) {
            None => (Outcome::Answered, Sent::Delivered(messages.len())),
            Some(why) => (Outcome::Status, Sent::Failed(why, status_error(status))),
        },
        Err((outcome, error)) => (outcome, Sent::Failed(Failure::Unavailable, error)),
    };
    parts.stats.ended(outcome);
    sent
}

/// Sends a request without messages.
pub async fn try_url(parts: &Parts, state: &State, push: &Push) -> Result<(), String> {
    let broker = state.broker(push.broker).ok_or("the broker was deleted")?;
    let memory = parts.bodies.memory(state.namespace_holder(push.broker));
    let status = request(parts, broker, "", push, &[], memory).await.map_err(|(_, error)| error)?;
    if Failure::of(status).is_some() { Err(status_error(status)) } else { Ok(()) }
}

fn status_error(status: u16) -> String {
    format!("the URL responded with the HTTP status {status}")
}

/// `None` if the request must not begin any more. The wait may be long, and no request begins after `push pause`.
async fn wait_for_memory(parts: &Parts, push: &Push, holder: Holder, bytes: usize) -> Option<BodyMemory> {
    let mut views = parts.state.clone();
    let is_same = |state: &State| state.push(push.broker, push.id).is_some_and(|it| it.modified_on == push.modified_on);
    let take = async {
        let mut memory = parts.bodies.memory(holder);
        if let bytes @ 1.. = counted(bytes) {
            memory.reserve(bytes, bytes).await;
        }
        memory
    };
    let memory = tokio::select! {
        biased;
        true = async { views.wait_for(|state| !is_same(state)).await.is_ok() } => return None,
        memory = take => memory,
    };
    parts.local.node().worker(push.broker, &push.client_id()).map(|_| memory)
}

/// What a body counts for in [`BODY_BYTES`].
fn counted(bytes: usize) -> u64 {
    if bytes <= SMALL_BODY_BYTES { 0 } else { bytes as u64 }
}

async fn request(
    parts: &Parts,
    broker: &Broker,
    host: &str,
    push: &Push,
    messages: &[Arc<Taken>],
    mut memory: BodyMemory,
) -> Result<u16, (Outcome, String)> {
    let key = broker.active_key().and_then(|key| signing_key(&parts.sealer, key).ok()).ok_or_else(no_key)?;
    let mut body = encode::body(host, push.name.as_str(), messages);
    body.shrink_to_fit();
    memory.shrink_to(counted(body.len()));
    let headers = unseal_headers(broker.id, push.target.headers.as_ref(), &parts.sealer).map_err(|_| no_key())?;
    let request = signed::request(&key, parts.clock.wall(), &push.target.url, headers, body, ANSWER_BYTES);
    parts.notifier.notify(request).await.map_err(|error| (Outcome::of(&error), error.to_string()))
}

fn no_key() -> (Outcome, String) {
    (Outcome::NoKey, signed::NO_KEY.to_owned())
}

/// Publishes `messages` to the subscription's dead-letter topic. `error` is why the destination did not take them.
pub async fn to_dead_letters(parts: &Parts, state: &State, push: &Push, messages: &[Arc<Taken>], error: &str) -> Sent {
    let kept = |why: &str| format!("{error}, and the dead letter cannot be published: {why}");
    let (Some(by), Some(broker), Some(topic)) =
        (admitted(parts, push), state.broker(push.broker), &push.target.dead_letter_topic)
    else {
        return Sent::DeadLetters(Vec::new(), Some(kept("the subscription has no dead-letter topic any more")));
    };
    // The worker checks a dead letter against the broker's limits, without the exemptions of `by`.
    let limits = (parts.settings)(state, broker);
    let (qos, max_packet) = (limits.qos().min(QoS::AtLeastOnce), limits.max_packet);
    let envelope = Envelope { topic, qos, subscription: push.name.as_str(), error, names_origin: false, max_packet };
    let (letters, whole): (Vec<_>, Vec<_>) = messages.iter().map(|it| envelope.dead_letter(it)).unzip();
    let (mut settled, mut failure) = (Vec::new(), None);
    // A refusal does not stop the letters behind it, so each outcome counts.
    for (outcome, whole) in publish(parts, &by, letters).await.into_iter().zip(whole) {
        let fate = fate_of(&outcome, whole);
        settled.push(fate.is_ok());
        match fate {
            Ok(fate) => parts.stats.count(fate, 1),
            Err(why) => failure = failure.or_else(|| Some(kept(why))),
        }
    }
    Sent::DeadLetters(settled, failure)
}

/// The outcomes of the first letters, at least one. The others were not published.
pub(super) async fn publish(parts: &Parts, by: &Admitted, mut letters: Vec<Publish>) -> Vec<Published> {
    loop {
        match parts.local.publish(by, letters.clone()).await {
            Ok(outcomes) => return outcomes,
            Err((0, why)) => return vec![Published::Refused(why)],
            Err((invalid, _)) => letters.truncate(invalid),
        }
    }
}

/// What became of a dead letter, or why it stays for another try.
fn fate_of(outcome: &Published, whole: bool) -> Result<Fate, &str> {
    match outcome {
        Published::Taken(ReasonCode::NO_MATCHING_SUBSCRIBERS) => Ok(Fate::DeadLetterUnheard),
        Published::Taken(_) if whole => Ok(Fate::DeadLetter),
        Published::Taken(_) => Ok(Fate::DeadLetterCut),
        Published::Unknown => Err("another node does not respond"),
        Published::Refused(why) => match why.reason {
            // The hook has made the letter too large. That would happen again.
            ReasonCode::IMPLEMENTATION_SPECIFIC => Ok(Fate::DeadLetterRefused),
            // The broker's limits were lowered. That is no fault of this letter, and an administrator can mend it.
            ReasonCode::TOPIC_NAME_INVALID => Err("its topic exceeds the broker's topic_bytes or topic_slashes"),
            // The same, but the next try has the lower QoS.
            ReasonCode::QOS_NOT_SUPPORTED => Err(&why.what),
            _ if why.is_temporary() => Err(&why.what),
            _ => Ok(Fate::DeadLetterRefused),
        },
    }
}
