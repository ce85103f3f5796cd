//! P7: each subscriber gets the messages of one publisher, topic and QoS in order.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use crate::facts::{Connection, Facts, Receipt, shared_filter};
use crate::faults::family;

/// Whether the publisher's node has ended while the message was on its way to a node that a fault had hit too.
fn ended_with_both_hit(facts: &Facts<'_>, publisher: &Connection<'_>, receipt: &Receipt, sent: usize) -> bool {
    let faults_at = |node| {
        facts.faults.between(facts.time(sent), facts.time(receipt.position)).filter(move |it| it.nodes.contains(&node))
    };
    faults_at(publisher.node).any(|it| matches!(family(it.kind), "kill" | "stop" | "power"))
        && faults_at(facts.connections[&receipt.conn].node).next().is_some()
}

pub fn check(facts: &Facts<'_>, finding: &mut Finding) {
    let is_shared = |filter: &str| shared_filter(filter).is_some() || filter.starts_with("$queue/");
    let shares = |it: &&Connection<'_>| it.subscriptions.iter().any(|it| is_shared(it.filter));
    let members: BTreeSet<&str> = facts.connections.values().filter(shares).map(|it| it.client).collect();
    // Messages are numbered in the order of sending. Going backwards, keep the earliest arrival of a later message.
    let mut earliest: BTreeMap<_, Receipt> = BTreeMap::new();
    for (id, message) in facts.messages.iter().rev().filter(|(_, it)| !it.is_will && !it.was_sent_again()) {
        let publisher = &facts.connections[&message.conn];
        let mut seen = BTreeSet::new();
        for receipt in message.live() {
            let subscriber = facts.client(receipt.conn);
            if !seen.insert(subscriber) || receipt.dup || members.contains(subscriber) {
                continue;
            }
            // Without a session, each connection is a new subscriber.
            let persistent = facts.connections[&receipt.conn].persistent;
            let stream = (
                subscriber,
                (!persistent).then_some(receipt.conn),
                publisher.client,
                message.topic,
                message.qos,
                receipt.qos,
            );
            let Some(later) = earliest.get(&stream).copied().filter(|later| later.position < receipt.position) else {
                finding.checked += usize::from(earliest.insert(stream, *receipt).is_some());
                continue;
            };
            let overtaker = &facts.messages[&later.message];
            // A PUBACK does not wait for subscribers with QoS 0.
            let is_finished =
                receipt.qos > 0 && message.acknowledged.is_some_and(|acknowledged| acknowledged < overtaker.sent);
            let kind = match () {
                () if overtaker.conn == message.conn || is_finished => {
                    if persistent {
                        "reordered-in-session"
                    } else {
                        "reordered"
                    }
                }
                () if ended_with_both_hit(facts, publisher, receipt, message.sent) => continue,
                () if publisher.disconnected.is_some() => "overtaken-after-reconnect",
                // Its connection broke before an acknowledgement, so the publisher cannot know where the message is.
                () => continue,
            };
            finding.checked += 1;
            let text = format!("{subscriber} got message {id} of {} after message {}", publisher.client, later.message);
            finding.broken(kind, [message.sent, overtaker.sent, later.position, receipt.position], text);
        }
    }
}
