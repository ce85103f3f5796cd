//! Sends one batch of a push subscription: to its URL, or to its dead-letter topic.

use rookery_broker::mqtt::codec::{QoS, ReasonCode};
use rookery_cluster::metadata::{Push, State};

use super::Parts;
use super::backlog::Failure;
use super::letters::{self, Envelope, Taken};
use super::stats::Fate;
use super::subscription::admitted;
use crate::auth::signing_key;
use crate::hooks::{Outcome, signed};
use crate::messages::Published;

/// Most bytes of an answer that are read. After a longer one, the next request may need a new connection.
const ANSWER_BYTES: usize = 1 << 20;

/// How the sending of a batch ended.
pub enum Sent {
    /// The URL has taken so many messages.
    Delivered(usize),
    /// The URL has taken none, with the error for people.
    Failed(Failure, String),
    /// So many of the first messages went to the dead-letter topic. If there are others, the error says why they did
    /// not.
    DeadLetters(usize, Option<String>),
}

/// Sends `messages` to the subscription's URL.
pub async fn to_url(parts: &Parts, state: &State, push: &Push, messages: &[Taken]) -> Sent {
    let (outcome, sent) = match request(parts, state, push, messages).await {
        Ok(status) => match Failure::of(status) {
            None => (Outcome::Answered, Sent::Delivered(messages.len())),
            Some(why) => {
                (Outcome::Status, Sent::Failed(why, format!("the URL answered with the HTTP status {status}")))
            }
        },
        Err((outcome, error)) => (outcome, Sent::Failed(Failure::Unavailable, error)),
    };
    parts.stats.ended(outcome);
    if let Sent::Delivered(count) = sent {
        parts.stats.count(Fate::Delivered, count);
    }
    sent
}

async fn request(parts: &Parts, state: &State, push: &Push, messages: &[Taken]) -> Result<u16, (Outcome, String)> {
    let signer = state.broker(push.broker).and_then(|broker| {
        let host = signed::host_name(broker, state.namespace(broker.namespace)?, &parts.domain);
        Some((host, signing_key(&parts.sealer, broker.active_key()?).ok()?))
    });
    let (host, key) = signer.ok_or_else(|| (Outcome::NoKey, signed::NO_KEY.to_owned()))?;
    let body = letters::body(&host, push.name.as_str(), messages);
    let request = signed::request(&key, parts.clock.wall(), &push.target.url, body, ANSWER_BYTES);
    parts.outbound.notify(request).await.map_err(|error| (Outcome::of(&error), error.to_string()))
}

/// Publishes `messages` to the subscription's dead-letter topic. `error` is why the URL did not take them.
pub async fn to_dead_letters(parts: &Parts, push: &Push, messages: Vec<Taken>, error: &str) -> Sent {
    let refused = |count, why: &str| {
        Sent::DeadLetters(count, Some(format!("{error}, and the dead letter cannot be published: {why}")))
    };
    let (Some(by), Some(topic)) = (admitted(parts, push), &push.target.dead_letter_topic) else {
        return refused(0, "the subscription has no dead-letter topic any more");
    };
    let envelope =
        Envelope { topic, qos: by.settings.qos().min(QoS::AtLeastOnce), subscription: push.name.as_str(), error };
    let (letters, whole): (Vec<_>, Vec<_>) = messages.into_iter().map(|it| envelope.dead_letter(it.message)).unzip();
    let mut outcomes = match parts.messages.publish(&by, letters).await {
        Ok(outcomes) => outcomes.into_iter(),
        Err((_, why)) => return refused(0, &why.what),
    };
    for (count, whole) in whole.iter().enumerate() {
        let fate = match outcomes.next() {
            Some(Published::Taken(ReasonCode::NO_MATCHING_SUBSCRIBERS)) => Fate::DeadLetterUnheard,
            Some(Published::Taken(_)) if *whole => Fate::DeadLetter,
            Some(Published::Taken(_)) => Fate::DeadLetterCut,
            Some(Published::Refused(why)) => return refused(count, &why.what),
            Some(Published::Unknown) | None => return refused(count, "another node does not answer"),
        };
        parts.stats.count(fate, 1);
    }
    Sent::DeadLetters(whole.len(), None)
}
