//! Who serves: every node of a majority, no node of a minority (P13), and each node that says it does.

use std::collections::BTreeMap;

use super::Finding;
use crate::facts::Facts;
use crate::faults::Period;
use crate::history::{Effect, Event, Node, SECOND, Time};

/// While a majority is well, a node that is well serves each client ID within this time. And for no longer may a node
/// say "ready" or "healthy" when that is not true.
pub const RECOVERY: Time = 15 * SECOND;
/// The same for a node that a fault has hit, while it says that it is not ready. It loads its saved sessions first.
const RETURN: Time = 45 * SECOND;
/// A node without a majority serves nobody after this time: its lease of 4 seconds, and the time to inject the fault.
const LEASE_END: Time = 6 * SECOND;
/// After this time, the clients of a node without a majority must have seen their connections close.
const CLOSED: Time = 9 * SECOND;

/// A time in which something held, with the entries that show its beginning and its end.
#[derive(Clone, Copy)]
struct Stretch {
    node: Node,
    from: Time,
    until: Time,
    evidence: [usize; 2],
}

impl Stretch {
    /// How long this and another time have in common.
    fn shared_with(&self, from: Time, until: Time) -> Time {
        self.until.min(until).saturating_sub(self.from.max(from))
    }
}

/// The times in which a node failed each attempt of one client ID, with that ID and the last failure.
fn outages<'a>(facts: &Facts<'a>) -> Vec<(Stretch, &'a str, &'a str)> {
    let (mut open, mut ended) = (BTreeMap::new(), Vec::new());
    for (position, event) in facts.events() {
        let &Event::Probe { ref client, node, began, ref failure } = event else { continue };
        // A probe stays at its node until it succeeds, or the node leaves the cluster.
        let earlier: Option<(Stretch, &str, &str)> = open.remove(client);
        let (continued, other) = match earlier {
            Some(outage) if outage.0.node == node && failure.is_some() => (Some(outage.0), None),
            other => (None, other),
        };
        ended.extend(other);
        if let Some(failure) = failure {
            let (from, first) = continued.map_or((began, position), |it| (it.from, it.evidence[0]));
            let stretch = Stretch { node, from, until: facts.time(position), evidence: [first, position] };
            open.insert(client, (stretch, client.as_str(), failure.as_str()));
        }
    }
    ended.into_iter().chain(open.into_values()).collect()
}

pub fn majority(facts: &Facts<'_>, finding: &mut Finding) {
    finding.checked = facts.events().filter(|(_, event)| matches!(event, Event::Probe { .. })).count();
    for (outage, client, failure) in outages(facts) {
        let was_hit = facts.faults.between(outage.from, outage.until).any(|fault| fault.nodes.contains(&outage.node));
        let limit = if was_hit { RETURN } else { RECOVERY };
        let is_too_long =
            |it: &&Period<'_>| it.must_serve(outage.node) && outage.shared_with(it.from, it.until) > limit;
        for period in facts.faults.periods.iter().filter(is_too_long) {
            let failed = period.affected(|effect| effect != Effect::None).len();
            let kind = if failed < 2 { "refused" } else { "refused-after-two-failures" };
            let text = format!(
                "node {} did not serve {client} for {} s while {} of {} nodes were well: {failure}",
                outage.node,
                outage.shared_with(period.from, period.until) / SECOND,
                period.members.len() - failed,
                period.members.len(),
            );
            finding.broken(kind, outage.evidence.into_iter().chain([period.position]), text);
        }
    }
}

pub fn minority(facts: &Facts<'_>, finding: &mut Finding) {
    for period in &facts.faults.periods {
        let refusing: Vec<Node> = period.members.iter().copied().filter(|node| period.must_refuse(*node)).collect();
        if refusing.is_empty() {
            continue;
        }
        let is_late = |at: Time| at > period.from + LEASE_END;
        for (position, event) in facts.events().filter(|(position, _)| facts.time(*position) < period.until) {
            let (node, began, served) = match event {
                Event::Probe { node, began, failure, .. } => (*node, *began, failure.is_none()),
                Event::Connack { conn, code, .. } => {
                    let Some(connection) = facts.connections.get(conn) else { continue };
                    (connection.node, facts.time(connection.opened), *code == 0)
                }
                Event::Puback { conn, message, code } => {
                    let Some((connection, message)) = facts.connections.get(conn).zip(facts.messages.get(message))
                    else {
                        continue;
                    };
                    (connection.node, facts.time(message.sent), *code < 0x80)
                }
                _ => continue,
            };
            if refusing.contains(&node) && is_late(began) {
                finding.checked += 1;
                if served {
                    let text = format!("node {node} served a client without a majority");
                    finding.broken("served", [period.position, position], text);
                }
            }
        }
        let due = facts.entries.partition_point(|entry| entry.at < period.from + CLOSED);
        let connections = facts.connections.values().filter(|it| refusing.contains(&it.node));
        for connection in connections.filter(|it| period.from + CLOSED < period.until && it.is_open_at(period.position))
        {
            finding.checked += 1;
            if connection.is_open_at(due) {
                let text =
                    format!("node {} kept the connection of {} without a majority", connection.node, connection.client);
                finding.broken("kept-open", [connection.opened, period.position], text);
            }
        }
    }
}

/// The times in which nodes made a claim, such as being ready.
fn claims(facts: &Facts<'_>, claim: impl Fn(&Event) -> Option<(Node, bool)>) -> Vec<Stretch> {
    let end = facts.entries.last().map_or(0, |entry| entry.at);
    let (mut open, mut ended) = (BTreeMap::new(), Vec::new());
    for (position, event) in facts.events() {
        let at = facts.time(position);
        match claim(event) {
            Some((node, true)) => {
                open.entry(node).or_insert(Stretch { node, from: at, until: end, evidence: [position; 2] });
            }
            Some((node, false)) => ended.extend(open.remove(&node).map(|it: Stretch| Stretch { until: at, ..it })),
            None => {}
        }
    }
    ended.into_iter().chain(open.into_values()).collect()
}

pub fn health(facts: &Facts<'_>, finding: &mut Finding) {
    let ready =
        claims(facts, |event| if let Event::Ready { node, ready, .. } = event { Some((*node, *ready)) } else { None });
    let healthy =
        claims(
            facts,
            |event| if let Event::Status { node, healthy, .. } = event { Some((*node, *healthy)) } else { None },
        );
    finding.checked = ready.len() + healthy.len();
    for (outage, client, failure) in outages(facts) {
        let is_false = |claim: &&Stretch| claim.shared_with(outage.from, outage.until) > RECOVERY;
        let mut report = |kind, word, claim: &Stretch| {
            let text =
                format!("node {} said {word} while node {} did not serve {client}: {failure}", claim.node, outage.node);
            finding.broken(kind, claim.evidence.into_iter().chain(outage.evidence), text);
        };
        if let Some(claim) = ready.iter().filter(|claim| claim.node == outage.node).find(is_false) {
            report("false-ready", "\"ready\"", claim);
        }
        if let Some(claim) = healthy.iter().find(is_false) {
            report("false-healthy", "\"healthy\"", claim);
        }
    }
    for fault in facts.faults.spans.iter().filter(|fault| matches!(fault.effect, Effect::Down | Effect::CutOff)) {
        if let Some(claim) = healthy.iter().find(|claim| claim.shared_with(fault.from, fault.until) > RECOVERY) {
            let text = format!("node {} said \"healthy\" while nodes {:?} were out", claim.node, fault.nodes);
            finding.broken("false-healthy", [claim.evidence[0], fault.position], text);
        }
    }
}
