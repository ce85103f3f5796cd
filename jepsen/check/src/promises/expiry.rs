//! A message is not delivered long after its Message Expiry Interval, and that interval does not run too fast.
//!
//! A message that is missing before its interval has ended breaks the promise of its subscription: P5, P17 or `Shared`.

use super::Finding;
use crate::facts::Facts;
use crate::history::{Event, SECOND, Time};

/// How long after its expiry a message may still be sent.
const LATE: Time = 5 * SECOND;
/// By how much the interval of a delivered message may be too short. Nodes round it to seconds.
const EARLY: Time = 2 * SECOND;

pub fn check(facts: &Facts<'_>, finding: &mut Finding) {
    // With a wrong clock, the interval may run out late, or be reported wrongly. The message must still not be lost.
    if facts.faults.spans.iter().any(|fault| fault.kind == "clock") {
        return;
    }
    not_early(facts, finding);
    not_late(facts, finding);
}

fn not_early(facts: &Facts<'_>, finding: &mut Finding) {
    for (position, event) in facts.events() {
        let &Event::ExpiryLeft { message: id, seconds: left, .. } = event else { continue };
        let Some(message) = facts.messages.get(&id) else { continue };
        let Some(interval) = message.expiry_s else { continue };
        finding.checked += 1;
        let waited = facts.time(position).saturating_sub(facts.time(message.sent));
        if Time::from(left) * SECOND + waited + EARLY < Time::from(interval) * SECOND {
            let text = format!("message {id} has {left} of {interval} seconds left after {} seconds", waited / SECOND);
            finding.broken("early", [message.sent, position], text);
        }
    }
}

fn not_late(facts: &Facts<'_>, finding: &mut Finding) {
    // Each copy of a message that was sent again has an interval of its own.
    for (id, message, acknowledged) in facts.acknowledged().filter(|(_, it, _)| !it.was_sent_again()) {
        let Some(interval) = message.expiry_s else { continue };
        finding.checked += 1;
        let latest = facts.time(acknowledged) + Time::from(interval) * SECOND + LATE;
        // A session finishes the deliveries that it has begun.
        for receipt in message.live().filter(|receipt| !receipt.dup) {
            // A fault may hold a message up in a connection, but not in one that was made later.
            let connection = &facts.connections[&receipt.conn];
            if facts.time(connection.opened) > latest {
                let text = format!("{} got message {id} long after it had expired", connection.client);
                finding.broken("late", [message.sent, acknowledged, connection.opened, receipt.position], text);
            }
        }
    }
}
