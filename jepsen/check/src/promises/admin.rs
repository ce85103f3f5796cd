//! P1: each key of the metadata is a linearizable register. P2: no node serves a client after its revocation.

use std::collections::BTreeMap;

use super::Finding;
use crate::facts::Facts;
use crate::history::{Event, Message, Reply, Request};
use crate::overlap::{Stretch, overlapping};

/// One value of a key.
struct Value {
    written: usize,
    refused: Option<usize>,
    stretch: Stretch,
}

pub fn changes_last(facts: &Facts<'_>, finding: &mut Finding) {
    registers(facts, finding);
    watches(facts, finding);
}

/// Watchers get each revision once, and it is the same change at every node.
fn watches(facts: &Facts<'_>, finding: &mut Finding) {
    let mut first = BTreeMap::new();
    for (position, event) in facts.events() {
        let Event::Change { node, after, revision, change } = event else { continue };
        finding.checked += 1;
        let (earlier, known) = *first.entry(revision).or_insert((position, change));
        if *revision != after + 1 {
            finding.broken(
                "watch-gap",
                [position],
                format!("node {node} sent revision {revision} after {after}: {change}"),
            );
        } else if known != change {
            finding.broken(
                "watch-differs",
                [earlier, position],
                format!("revision {revision} is both {known} and {change}"),
            );
        }
    }
}

fn registers(facts: &Facts<'_>, finding: &mut Finding) {
    let mut keys: BTreeMap<&str, BTreeMap<Message, Value>> = BTreeMap::new();
    let initial =
        || BTreeMap::from([(0, Value { written: 0, refused: None, stretch: Stretch { begun: 0, lasted: 0 } })]);
    for call in facts.calls.values() {
        if let Request::Write { key, value } = call.request {
            let refused = call.answer.filter(|(_, reply)| matches!(reply, Reply::Refused(_))).map(|(at, _)| at);
            // A write without a confirmation may take effect at any later time, or never.
            let stretch = Stretch { begun: call.done().unwrap_or(usize::MAX), lasted: call.asked };
            keys.entry(key).or_insert_with(initial).insert(*value, Value { written: call.asked, refused, stretch });
        }
    }
    for call in facts.calls.values() {
        let (Request::Read { key }, Some((answered, read))) = (call.request, call.value()) else { continue };
        finding.checked += 1;
        let Some(value) = keys.entry(key).or_insert_with(initial).get_mut(&read).filter(|it| it.written < answered)
        else {
            finding.broken(
                "invented",
                [call.asked, answered],
                format!("{key} has the value {read}, which nobody wrote"),
            );
            continue;
        };
        if let Some(refused) = value.refused.take() {
            let text = format!("{key} has the value {read}, although the write was refused");
            finding.broken("refused", [value.written, refused, call.asked, answered], text);
        }
        value.stretch =
            Stretch { begun: value.stretch.begun.min(answered), lasted: value.stretch.lasted.max(call.asked) };
    }
    let answers: BTreeMap<_, _> = facts.calls.values().filter_map(|call| Some((call.asked, call.answer?.0))).collect();
    for (key, values) in keys {
        let (numbers, stretches): (Vec<Message>, Vec<Stretch>) =
            values.iter().map(|(number, it)| (*number, it.stretch)).unzip();
        for (a, b) in overlapping(&stretches) {
            let ends = [stretches[a], stretches[b]].into_iter().flat_map(|it| [it.begun, it.lasted]);
            let evidence = ends.flat_map(|position| [Some(position), answers.get(&position).copied()]).flatten();
            let text = format!("{key} had the value {} again after the value {}", numbers[a], numbers[b]);
            finding.broken("stale", evidence, text);
        }
    }
}

pub fn revocations(facts: &Facts<'_>, finding: &mut Finding) {
    let clients = facts.by_client();
    for call in facts.calls.values() {
        let (Request::Revoke { client }, Some(revoked)) = (call.request, call.done()) else { continue };
        for (_, connection) in clients.get(client.as_str()).into_iter().flatten() {
            let Some((answered, code)) = connection.answered else { continue };
            finding.checked += usize::from(connection.opened > revoked || connection.is_open_at(call.asked));
            if code == 0 && connection.last_served > revoked {
                let text = format!("node {} served {client} after its revocation", connection.node);
                finding.broken(
                    "served",
                    [call.asked, revoked, connection.opened, answered, connection.last_served],
                    text,
                );
            }
        }
    }
}
