//! A broker that was deleted and restored has all that was acknowledged before its backup, and nothing later.

use std::collections::BTreeSet;
use std::ops::Range;

use super::Finding;
use crate::facts::Facts;
use crate::history::{Event, Message};

/// The beginning of that broker's topics.
const TOPICS: &str = "restore/";

pub fn check(facts: &Facts<'_>, finding: &mut Finding) {
    // A queued message is delivered after one restore, and a retained one after each.
    let mut delivered: BTreeSet<Message> = BTreeSet::new();
    // The times between a backup and its restore. Nobody publishes during the backup itself.
    let mut undone: Vec<Range<usize>> = Vec::new();
    for (restored, event) in facts.events() {
        let Event::BrokerRestored { call, messages } = event else { continue };
        let Some(backup) = facts.calls.get(call) else { continue };
        delivered.extend(messages);
        undone.push(backup.asked..restored);
        for (id, message) in facts.messages.iter().filter(|(_, it)| it.topic.starts_with(TOPICS) && it.sent < restored)
        {
            finding.checked += 1;
            let evidence = [message.sent, backup.asked, restored];
            if undone.iter().any(|time| time.contains(&message.sent)) {
                if messages.contains(id) {
                    let text = format!("the restored broker has message {id}, which was published after the backup");
                    finding.broken("not-backed-up", evidence, text);
                }
            } else if message.acknowledged.is_some() {
                if message.retain && !messages.contains(id) {
                    let text = format!("the restored broker lacks the retained message {id}");
                    finding.broken("retained-missing", evidence, text);
                } else if !delivered.contains(id) {
                    let text = format!("the restored broker lacks the queued message {id}");
                    finding.broken("queued-missing", evidence, text);
                }
            }
        }
    }
}
