//! What the servers of tenants got: a hook (P11), a push subscription, PostgreSQL, and the store of an ingest.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use crate::facts::{Facts, matches};
use crate::history::{Event, Message, Request};

pub fn hook(facts: &Facts<'_>, finding: &mut Finding) {
    let (mut filters, mut passed) = (Vec::new(), BTreeSet::new());
    for (position, event) in facts.events() {
        match event {
            Event::HookSet { filter } => filters.push(filter),
            Event::HookPassed { message } => _ = passed.insert(message),
            Event::Receive { message, topic, hooked, .. } if filters.iter().any(|it| matches(it, topic)) => {
                finding.checked += 1;
                if !hooked || !passed.contains(message) {
                    let sent = facts.messages.get(message).map(|message| message.sent);
                    let text = format!("a subscriber got message {message}, which the hook did not return like that");
                    finding.broken("bypassed", sent.into_iter().chain([position]), text);
                }
            }
            _ => {}
        }
    }
}

pub fn push(facts: &Facts<'_>, finding: &mut Finding) {
    let (mut filters, mut pushed, mut newest) = (Vec::new(), BTreeSet::new(), BTreeMap::new());
    for (position, event) in facts.events() {
        match event {
            Event::PushSet { filter } => filters.push((position, filter)),
            Event::Pushed { message: id } if pushed.insert(*id) => {
                let Some(message) = facts.messages.get(id) else {
                    finding.broken("invented", [position], format!("nobody published the pushed message {id}"));
                    continue;
                };
                if !message.was_sent_again()
                    && let Some((later, at)) = newest.insert((message.conn, message.topic), (*id, position))
                    && later > *id
                {
                    let text = format!("message {id} was pushed after message {later}");
                    finding.broken("reordered", [message.sent, at, position], text);
                }
            }
            _ => {}
        }
    }
    for (id, message, acknowledged) in facts.acknowledged() {
        if filters.iter().any(|(since, filter)| *since < message.sent && matches(filter, message.topic)) {
            let text = || format!("message {id} was never pushed");
            must_arrive(facts, finding, pushed.contains(&id), [message.sent, acknowledged], text);
        }
    }
}

pub fn postgres(facts: &Facts<'_>, finding: &mut Finding) {
    let mut filters = Vec::new();
    let mut last_read: (usize, &[Message]) = (0, &[]);
    for (position, event) in facts.events() {
        match event {
            Event::TableSet { filter } => filters.push((position, filter)),
            Event::TableRead { messages } => last_read = (position, messages.as_slice()),
            _ => {}
        }
    }
    let (read, rows) = last_read;
    let mut stored = BTreeSet::new();
    for id in rows {
        let is_repeated = !stored.insert(*id);
        match facts.messages.get(id) {
            None => finding.broken("invented", [read], format!("nobody published message {id} of the table")),
            Some(message) if is_repeated => {
                finding.broken("twice", [message.sent, read], format!("the table has message {id} more than once"));
            }
            Some(_) => {}
        }
    }
    for (id, message, acknowledged) in facts.acknowledged() {
        if filters.iter().any(|(since, filter)| *since < message.sent && matches(filter, message.topic)) {
            let text = || format!("message {id} is not in the table");
            must_arrive(facts, finding, stored.contains(&id), [message.sent, acknowledged], text);
        }
    }
}

pub fn ingest(facts: &Facts<'_>, finding: &mut Finding) {
    let mut markers = BTreeMap::new();
    for (position, event) in facts.events() {
        if let Event::Stored { marker, messages } = event {
            markers.insert(marker, (position, messages));
        }
    }
    let mut stored: BTreeMap<Message, Vec<usize>> = BTreeMap::new();
    for (position, messages) in markers.into_values() {
        messages.iter().for_each(|message| stored.entry(*message).or_default().push(position));
    }
    for call in facts.calls.values() {
        let Request::Ingest { message } = call.request else { continue };
        let places = stored.remove(message).unwrap_or_default();
        let Some(accepted) = call.done() else { continue };
        let text = || format!("node {} accepted record {message}, which was never stored", call.node);
        must_arrive(facts, finding, !places.is_empty(), [call.asked, accepted], text);
        if places.len() > 1 {
            let text = format!("record {message} was sent once and stored {} times", places.len());
            finding.broken("twice", places.into_iter().chain([call.asked, accepted]), text);
        }
    }
    for (message, places) in stored {
        finding.broken("invented", places, format!("nobody sent the stored record {message}"));
    }
}

fn must_arrive(facts: &Facts<'_>, finding: &mut Finding, arrived: bool, cause: [usize; 2], text: impl Fn() -> String) {
    finding.checked += 1;
    match facts.drained {
        _ if arrived => {}
        Some(drained) => finding.broken("lost", cause.into_iter().chain([drained]), text()),
        None => finding.undecided += 1,
    }
}
