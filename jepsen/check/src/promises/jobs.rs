//! P17: a job stays in its named queue until a consumer acknowledges it, and a job that keeps failing stops no other job.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use crate::facts::Facts;
use crate::history::jobs::{Kind, Queue, parse};
use crate::history::{Event, Message, SECOND, Time};

/// How long a good job may wait without a fault. It is retried with delays if its consumer crashes on another job, or leaves.
const LONGEST_WAIT: Time = 60 * SECOND;

/// What the queues hold at the end.
struct Left {
    position: usize,
    waiting: BTreeSet<Message>,
    dead_letters: BTreeSet<Message>,
}

/// Whether consumers acknowledge such a job. By default, a PUBACK with an error code counts too.
fn is_good(queue: Queue, kind: Kind) -> bool {
    kind == Kind::Good || (queue, kind) == (Queue::Plain, Kind::Error)
}

pub fn check(facts: &Facts<'_>, finding: &mut Finding) {
    let mut answered = BTreeMap::new();
    let mut left = None;
    for (position, event) in facts.events() {
        match event {
            Event::JobAnswered { message, .. } => _ = answered.entry(*message).or_insert(position),
            Event::JobsLeft { waiting, dead_letters } => {
                let waiting = waiting.iter().copied().collect();
                left = Some(Left { position, waiting, dead_letters: dead_letters.iter().copied().collect() });
            }
            _ => {}
        }
    }
    if let Some(left) = &left {
        dead_letters(facts, finding, left);
    }
    for (id, job, acknowledged) in facts.unexpired() {
        let Some((queue, kind)) = parse(job.topic) else { continue };
        let waits = left.as_ref().is_some_and(|left| left.waiting.contains(&id));
        let is_dead = left.as_ref().is_some_and(|left| left.dead_letters.contains(&id));
        let last_delivery = job.receipts.last().map(|receipt| receipt.position);
        let evidence = |end| [job.sent, acknowledged, end].into_iter().chain(last_delivery);
        if !is_good(queue, kind) {
            let Some(left) = &left else { continue };
            finding.checked += 1;
            if !waits && !is_dead {
                let text = format!("the failing job {id} to {} neither waits nor is a dead letter", job.topic);
                finding.broken("vanished", evidence(left.position), text);
            }
        } else if let Some(&done) = answered.get(&id) {
            finding.checked += 1;
            let waited = time_without_faults(facts, acknowledged, done);
            if waited > LONGEST_WAIT {
                let text = format!("the job {id} to {} waited for {} seconds", job.topic, waited / SECOND);
                finding.broken("held-up", [job.sent, acknowledged, done], text);
            }
        } else if is_dead {
            finding.checked += 1;
        } else if let Some(drained) = facts.drained {
            finding.checked += 1;
            let text = format!("no consumer did the job {id} to {}", job.topic);
            finding.broken(if waits { "stuck" } else { "lost" }, evidence(drained), text);
        } else {
            finding.undecided += 1;
        }
    }
}

/// The time between two entries, as far as it follows the last fault.
fn time_without_faults(facts: &Facts<'_>, from: usize, until: usize) -> Time {
    let (from, until) = (facts.time(from), facts.time(until));
    let healed = facts.faults.between(from, until).map(|fault| fault.until).max();
    until.saturating_sub(healed.unwrap_or(from))
}

/// Only a failing job becomes a dead letter, and only in a queue with a maximum of deliveries.
fn dead_letters(facts: &Facts<'_>, finding: &mut Finding, left: &Left) {
    for id in &left.dead_letters {
        let Some(job) = facts.messages.get(id) else {
            finding.broken("invented", [left.position], format!("nobody published the dead letter {id}"));
            continue;
        };
        if parse(job.topic).is_none_or(|(queue, kind)| queue == Queue::Plain || kind == Kind::Good) {
            let deliveries = job.receipts.iter().map(|receipt| receipt.position);
            let text = format!("the job {id} to {} is a dead letter", job.topic);
            finding.broken("condemned", deliveries.chain([job.sent, left.position]), text);
        }
    }
}
