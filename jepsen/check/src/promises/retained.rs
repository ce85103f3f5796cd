//! P9: a subscriber gets the last acknowledged retained message or a newer one, and in the end all nodes agree.

use std::collections::BTreeMap;

use super::Finding;
use crate::facts::{Facts, Published};
use crate::history::{Message, Request};

pub fn check(facts: &Facts<'_>, finding: &mut Finding) {
    let mut writes: BTreeMap<&str, Vec<(Message, &Published<'_>, usize)>> = BTreeMap::new();
    for write in facts.acknowledged().filter(|(_, message, _)| message.retain) {
        writes.entry(write.1.topic).or_default().push(write);
    }
    let mut agreed = BTreeMap::new();
    for call in facts.calls.values() {
        let (Request::ReadRetained { topic, last }, Some((answered, value))) = (call.request, call.value()) else {
            continue;
        };
        finding.checked += 1;
        let read = facts.messages.get(&value).filter(|message| message.topic == topic && message.retain);
        if value != 0 && read.is_none() {
            finding.broken("invented", [call.asked, answered], format!("nobody retained message {value} at {topic}"));
            continue;
        }
        // A message without an acknowledgement may take effect at any later time.
        let finished = read.map_or(0, |message| message.acknowledged.unwrap_or(usize::MAX));
        let is_newer = |(_, message, acknowledged): &&(Message, &Published<'_>, usize)| {
            message.sent > finished && *acknowledged < call.asked
        };
        if let Some((id, newer, acknowledged)) = writes.get(topic.as_str()).into_iter().flatten().rfind(is_newer) {
            let found = if value == 0 { "nothing".to_owned() } else { format!("message {value}") };
            let text = format!("node {} retains {found} at {topic}, although {id} was acknowledged", call.node);
            finding.broken("stale", [newer.sent, *acknowledged, call.asked, answered], text);
        } else if *last
            && let Some((node, other, asked, position)) = agreed.insert(topic, (call.node, value, call.asked, answered))
            && other != value
        {
            let text =
                format!("at {topic}, node {node} retains message {other} and node {} message {value}", call.node);
            finding.broken("diverged", [asked, position, call.asked, answered], text);
        }
    }
}
