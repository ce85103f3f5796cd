//! Publishes one message, which is the body, or several, which are lines of the body.

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use rookery_broker::mqtt::codec::{PayloadFormat, Publish, ReasonCode};
use serde_json::{Value, json};

use super::super::codes::{Failure, INVALID, MAYBE_PUBLISHED, NOT_JSON, UNAVAILABLE};
use super::super::{envelope, text};
use super::body::read;
use super::note::{Note, usual};
use super::{Visit, code};
use crate::messages::{Published, Refused, Room};

/// Largest body with several messages, bytes.
const MAX_LINES_BYTES: usize = 4 << 20;
/// Most messages in a body.
const MAX_LINES: usize = 10_000;
/// Most refused messages that an answer lists.
const MAX_LISTED: usize = 100;

/// What `curl --data` sends if it is not told what the data is.
const FORM: &str = "application/x-www-form-urlencoded";

pub async fn publish(visit: Visit<'_>, body: Body) -> Result<Response, Failure> {
    let mut room = visit.service.messages().room(visit.by.broker, &visit.by.client);
    if !visit.topic.is_empty() {
        let message = message(&visit, body, &mut room).await?;
        let outcomes = visit.service.messages().publish(&visit.by, vec![message]).await.map_err(|(_, why)| why)?;
        return match outcomes.into_iter().next() {
            Some(Published::Taken(reason)) => Ok(envelope::result(outcome(reason))),
            Some(Published::Refused(refused)) => Err(refused.into()),
            Some(Published::Unknown) | None => Err(unknown()),
        };
    }
    let body = read(body, MAX_LINES_BYTES, &mut room).await?;
    let (lines, messages): (Vec<usize>, Vec<Publish>) = lines(&visit, &body)?.into_iter().unzip();
    drop(body);
    let outcomes = visit.service.messages().publish(&visit.by, messages).await.map_err(|(at, refused)| {
        let Refused { reason, what } = refused;
        Failure::new(code(reason), format!("line {}: {what}; nothing was published", lines[at]))
    })?;
    summary(&lines, outcomes)
}

/// The message that the body is the payload of. It is in `room`.
pub async fn message(visit: &Visit<'_>, body: Body, room: &mut Room) -> Result<Publish, Failure> {
    let payload = read(body, visit.by.settings.max_packet, room).await?;
    let mut message = usual(&visit.given, visit.by.settings.qos());
    let content_type = text(&visit.parts.headers, CONTENT_TYPE.as_str()).filter(|kind| *kind != FORM);
    let says_text = content_type.is_some_and(|kind| kind.starts_with("text/") || kind.contains("json"));
    let is_text = says_text && std::str::from_utf8(&payload).is_ok();
    message.properties.payload_format = is_text.then_some(PayloadFormat::Utf8);
    message.properties.content_type = content_type.map(str::to_owned);
    Ok(Publish { topic: visit.topic.clone(), payload, ..message })
}

/// The messages with the numbers of their lines.
fn lines(visit: &Visit<'_>, body: &[u8]) -> Result<Vec<(usize, Publish)>, Failure> {
    let usual = usual(&visit.given, visit.by.settings.qos());
    let lines = body.split(|byte| *byte == b'\n').enumerate().filter(|(_, line)| !line.trim_ascii().is_empty());
    let read = |(at, line): (usize, &[u8])| {
        let wrong = |why: String| Failure::new(NOT_JSON, format!("line {}: {why}; nothing was published", at + 1));
        let note: Note = serde_json::from_slice(line).map_err(|error| wrong(error.to_string()))?;
        Ok((at + 1, note.into_message(&usual).map_err(wrong)?))
    };
    let messages: Vec<_> = lines.take(MAX_LINES + 1).map(read).collect::<Result<_, Failure>>()?;
    match messages.len() {
        0 => Err(Failure::new(
            INVALID,
            "nothing to publish: the path must end with a topic, or each line of the body must be a JSON object with a topic",
        )),
        1..=MAX_LINES => Ok(messages),
        _ => Err(Failure::new(INVALID, format!("more than {MAX_LINES} messages; nothing was published"))),
    }
}

fn outcome(reason: ReasonCode) -> Value {
    json!({"reason_code": reason.value(), "reason": reason.name()})
}

fn unknown() -> Failure {
    Failure::new(MAYBE_PUBLISHED, "no answer came in time: the message may have been published, or not")
}

/// The answer for several messages. It succeeds if all of them were published. Those behind `outcomes` were not.
fn summary(lines: &[usize], outcomes: Vec<Published>) -> Result<Response, Failure> {
    let (tried, mut published) = (outcomes.len(), 0);
    let mut failures = Vec::new();
    for (line, outcome) in lines.iter().zip(outcomes) {
        let failure = match outcome {
            Published::Taken(_) => {
                published += 1;
                continue;
            }
            Published::Refused(refused) => refused.into(),
            Published::Unknown => unknown(),
        };
        failures.push((*line, failure));
    }
    let Some((_, first)) = failures.first().cloned() else {
        return Ok(envelope::result(json!({"published": published})));
    };
    let listed = failures.iter().take(MAX_LISTED);
    let mut all: Vec<Failure> =
        listed.map(|(line, why)| Failure::new(why.code, format!("line {line}: {}", why.message))).collect();
    if tried < lines.len()
        && let (Some(last), Some((_, why))) = (lines[..tried].last(), failures.last())
    {
        let uncertain = failures.iter().any(|(_, why)| why.code == MAYBE_PUBLISHED);
        let code = if uncertain { UNAVAILABLE } else { why.code };
        all.push(Failure::new(code, format!("the lines after {last} were not published")));
    }
    Ok(envelope::partial(&first, &all, json!({"published": published})))
}
