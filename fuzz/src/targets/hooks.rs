//! The answers of on-publish hooks.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use rookery_broker::core::HookMessage;
use rookery_delivery::hooks::{Decision, body, decisions};
use serde_json::Value;

use super::{Accepted, ensure, texts};

/// The answer to a request with three messages. A message goes on only if the answer has it once, with its topic, and
/// then with the payload that the answer has.
pub fn run(input: &[u8]) -> Accepted {
    // The input is also a payload, which a hook that returns its request leaves alone.
    let echoed = message("t", input, false);
    let echo = decisions(&[&echoed], &body("host", &[&echoed]));
    ensure(echo == Ok(vec![Decision::Keep]), || format!("an echo gives {echo:?}"))?;

    let messages = messages();
    let Ok(decided) = decisions(&messages.each_ref(), input) else { return Ok(false) };
    ensure(decided.len() == messages.len(), || format!("{decided:?}"))?;
    // A member that nobody reads may have what a `Value` cannot hold.
    let Ok(entries) = serde_json::from_slice::<Vec<Value>>(input) else { return Ok(false) };
    for (mid, (message, decision)) in messages.iter().zip(&decided).enumerate() {
        let payload = match decision {
            Decision::Keep => &message.payload,
            Decision::Replace(payload) => payload,
            Decision::Drop | Decision::Invalid(_) => continue,
        };
        let is_it = |entry: &Value| {
            entry["mid"] == mid && entry["topic"] == *message.topic && has(&entry["payload"], payload, message)
        };
        let is_good = entries.iter().any(is_it) && (!message.is_text || str::from_utf8(payload).is_ok());
        ensure(is_good, || format!("message {mid} goes on with {payload:?}"))?;
    }
    Ok(decided.iter().any(|decision| *decision != Decision::Drop))
}

/// The request itself, and answers with each form of a payload.
pub fn seeds() -> Vec<Vec<u8>> {
    let mut all = texts(&[
        &[r#"[{"mid":2,"topic":"bin","payload":"AAEC"},{"mid":0,"topic":"text","payload":"off"},7]"#],
        &[r#"[{"mid":0,"topic":"text","payload":{"0":104,"1":105}},
              {"mid":1,"topic":"plain","payload":{"type":"Buffer","data":[0,255]}}]"#],
    ]);
    all.push(body("host", &messages().each_ref()));
    all
}

/// Whether `written` is one of the ways to write `payload`.
fn has(written: &Value, payload: &[u8], old: &HookMessage) -> bool {
    match written {
        Value::String(text) if str::from_utf8(&old.payload).is_ok() => text.as_bytes() == payload,
        Value::String(text) => *text == STANDARD.encode(payload),
        _ if written["data"] == Value::from(payload) => true,
        _ => !payload.is_empty() && payload.iter().enumerate().all(|(at, byte)| written[at.to_string()] == *byte),
    }
}

fn messages() -> [HookMessage; 3] {
    [message("text", b"on", true), message("plain", b"21.5", false), message("bin", b"\xff\x00", false)]
}

fn message(topic: &str, payload: &[u8], is_text: bool) -> HookMessage {
    HookMessage {
        token: 1,
        broker: BrokerId(1),
        client: "lamp".into(),
        jti: None,
        topic: topic.into(),
        payload: payload.to_vec().into(),
        content_type: None,
        is_text,
        received: UnixMillis(0),
    }
}
