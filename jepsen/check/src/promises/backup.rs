//! A restored cluster has all that was acknowledged before its backup began.

use std::collections::BTreeSet;

use super::Finding;
use crate::facts::Facts;
use crate::history::{Event, Message, Request};

/// The beginning of the topics and keys that a restored cluster is asked for. Each retained message has its own topic.
const BACKED_UP: &str = "backup";

pub fn check(facts: &Facts<'_>, finding: &mut Finding) {
    for (restored, event) in facts.events() {
        let Event::Restored { call, messages, values } = event else { continue };
        let Some(backup) = facts.calls.get(call) else { continue };
        let messages: BTreeSet<&Message> = messages.iter().collect();
        let due = facts.acknowledged().filter(|(_, it, at)| it.topic.starts_with(BACKED_UP) && *at < backup.asked);
        for (id, message, acknowledged) in due {
            finding.checked += 1;
            if !messages.contains(&id) {
                let (kind, what) =
                    if message.retain { ("retained-missing", "retained") } else { ("queued-missing", "queued") };
                let evidence = [message.sent, acknowledged, backup.asked].into_iter().chain(backup.done());
                finding.broken(kind, evidence, format!("the restored cluster lacks the {what} message {id}"));
            }
        }
        for (key, value) in values {
            finding.checked += 1;
            let writes = || {
                facts.calls.values().filter_map(|call| match call.request {
                    Request::Write { key: written, value } if written == key => Some((*value, call)),
                    _ => None,
                })
            };
            let finished =
                writes().find(|(it, _)| it == value).map_or(0, |(_, call)| call.done().unwrap_or(usize::MAX));
            let mut newer = writes().filter(|(_, call)| call.asked > finished);
            if let Some((newer, call)) = newer.find(|(_, call)| call.done().is_some_and(|done| done < backup.asked)) {
                let text = format!("in the restored cluster {key} has the value {value}, which {newer} had replaced");
                finding.broken("stale", [call.asked, backup.asked, restored], text);
            }
        }
    }
}
