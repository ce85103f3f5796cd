//! Publishes one message, which is the body, or several, which are lines of the body.

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use rookery_broker::mqtt::codec::{PayloadFormat, Publish, ReasonCode};
use rookery_edge::local::{BodyMemory, Checked, Published, Refused, read_body};
use serde_json::{Value, json};

use super::note::{Note, usual};
use super::{AdmittedRequest, code};
use crate::api::rest::body::BODY_DEADLINE;
use crate::api::rest::codes::{Failure, INVALID, MAYBE_PUBLISHED, NOT_JSON, TOO_LARGE, UNAVAILABLE};
use crate::api::rest::{Lane, envelope};

/// Largest body with several messages, bytes.
const MAX_LINES_BYTES: usize = 4 << 20;
/// Most bytes of the packets that these messages become. Each has its own copy of the URL's properties.
const MAX_PACKETS_BYTES: usize = 16 << 20;
/// Most messages in a body.
const MAX_LINES: usize = 10_000;
/// A batch waits for another turn after this many bytes of work. Both the lines and the packets made from them count.
const TURN_BYTES: usize = 64 << 10;
/// A small packet counts as this many bytes.
const LEAST_MESSAGE_BYTES: usize = 1 << 10;
/// Most refused messages that an answer lists.
const MAX_LISTED: usize = 100;

/// What `curl --data` sends if it is not told what the data is.
const FORM: &str = "application/x-www-form-urlencoded";

pub async fn publish(admitted: AdmittedRequest<'_>, body: Body) -> Result<Response, Failure> {
    let mut memory = admitted.messages.body_memory(admitted.by.broker, &admitted.by.client);
    if !admitted.topic.is_empty() {
        let message = message(&admitted, body, &mut memory).await?;
        let outcomes = admitted.messages.publish(&admitted.by, vec![message]).await.map_err(|(_, why)| why)?;
        return match outcomes.into_iter().next() {
            Some(Published::Taken(reason)) => Ok(envelope::result(outcome(reason))),
            Some(Published::Refused(refused)) => Err(refused.into()),
            Some(Published::Unknown) | None => Err(unknown()),
        };
    }
    let body = read_body(body, MAX_LINES_BYTES, BODY_DEADLINE, Some(&mut memory)).await?;
    let (broker, line_ends) = (admitted.by.broker, body.iter().filter(|byte| **byte == b'\n').count());
    let for_messages = admitted.messages.batch_memory(broker, MAX_LINES.min(line_ends + 1));
    let _for_messages = admitted.request.count_wait(broker, for_messages).await?;
    let (lines, packets) = lines(&admitted, &body, &mut memory).await?;
    drop(body);
    let outcomes = admitted.messages.publish_checked(&admitted.by, &packets).await;
    summary(&lines, outcomes)
}

/// The message that the body is the payload of. It is in `memory`.
pub async fn message(admitted: &AdmittedRequest<'_>, body: Body, memory: &mut BodyMemory) -> Result<Publish, Failure> {
    let payload = read_body(body, admitted.by.settings.max_packet, BODY_DEADLINE, Some(memory)).await?;
    let mut message = usual(&admitted.given, admitted.by.settings.qos());
    let content_type = admitted.request.header(CONTENT_TYPE.as_str()).filter(|kind| *kind != FORM);
    let says_text = content_type.is_some_and(|kind| kind.starts_with("text/") || kind.contains("json"));
    let is_text = says_text && std::str::from_utf8(&payload).is_ok();
    message.properties.payload_format = is_text.then_some(PayloadFormat::Utf8);
    message.properties.content_type = content_type.map(str::to_owned);
    Ok(Publish { topic: admitted.topic.clone(), payload, ..message })
}

/// The numbers of the lines, and their messages. Each message is checked, and counted in `memory`, before the
/// next line is read.
async fn lines(
    admitted: &AdmittedRequest<'_>,
    body: &[u8],
    memory: &mut BodyMemory,
) -> Result<(Vec<usize>, Vec<Checked>), Failure> {
    let usual = usual(&admitted.given, admitted.by.settings.qos());
    let (mut numbers, mut packets, mut bytes, mut parsed) = (Vec::new(), Vec::new(), 0, 0);
    for (number, line) in (1..).zip(body.split(|byte| *byte == b'\n')) {
        if parsed >= TURN_BYTES {
            parsed = 0;
            admitted.request.wait_for_turn(|| Lane::Batches(admitted.by.broker)).await;
        }
        parsed += line.len() + 1;
        if line.trim_ascii().is_empty() {
            continue;
        }
        if packets.len() == MAX_LINES {
            return Err(Failure::new(INVALID, format!("more than {MAX_LINES} messages; nothing was published")));
        }
        let wrong = |code, why: &str| Failure::new(code, format!("line {number}: {why}; nothing was published"));
        let note: Note = serde_json::from_slice(line).map_err(|error| wrong(NOT_JSON, &error.to_string()))?;
        let message = note.into_message(&usual).map_err(|why| wrong(NOT_JSON, &why))?;
        let packet =
            Checked::new(&admitted.by, message).map_err(|Refused { reason, what }| wrong(code(reason), &what))?;
        bytes += packet.bytes();
        if bytes > MAX_PACKETS_BYTES {
            let why = format!("with the properties of the URL, the messages have more than {MAX_PACKETS_BYTES} bytes");
            return Err(wrong(TOO_LARGE, &why));
        }
        // The packets take the place of the body.
        memory.hold(bytes).await?;
        parsed += packet.bytes().max(LEAST_MESSAGE_BYTES);
        numbers.push(number);
        packets.push(packet);
    }
    if packets.is_empty() {
        let why = "nothing to publish: the path must end with a topic, or each line of the body must be a JSON object with a topic";
        return Err(Failure::new(INVALID, why));
    }
    Ok((numbers, packets))
}

fn outcome(reason: ReasonCode) -> Value {
    json!({"reason_code": reason.value(), "reason": reason.name()})
}

fn unknown() -> Failure {
    Failure::new(MAYBE_PUBLISHED, "no response came in time: the message may have been published, or not")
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
