//! How long the clients of the other nodes wait after one node was killed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Finding;
use crate::facts::Facts;
use crate::faults::Span;
use crate::history::{Conn, Entry, Event, Message, SECOND, Time};

/// Requests that are made up to this long after a kill count for it.
const AFTER_KILL: Time = 2 * SECOND;

/// The longest wait of a client after one kill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    /// From the request or the kill, whichever is later, until the answer or the end of the connection.
    pub time: Time,
    /// The packet that the client has sent.
    pub request: String,
    /// The entries of the kill, the request and its end.
    evidence: [usize; 3],
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Request<'a> {
    Connect,
    Subscribe(&'a str),
    Publish(Message),
}

/// Lists each request with its connection, and the positions in the history at which it began and ended.
fn requests<'a>(facts: &Facts<'a>) -> Vec<(Conn, Request<'a>, usize, usize)> {
    let (mut open, mut ended) = (BTreeMap::new(), Vec::new());
    for (position, event) in facts.events() {
        let (key, is_answer) = match event {
            Event::Connect { conn, .. } => ((*conn, Request::Connect), false),
            Event::Connack { conn, .. } => ((*conn, Request::Connect), true),
            Event::Subscribe { conn, filter } => ((*conn, Request::Subscribe(filter)), false),
            Event::Suback { conn, filter, .. } => ((*conn, Request::Subscribe(filter)), true),
            Event::Publish { conn, message, qos: 1.., .. } => ((*conn, Request::Publish(*message)), false),
            Event::Puback { conn, message, .. } => ((*conn, Request::Publish(*message)), true),
            _ => continue,
        };
        if is_answer {
            ended.extend(open.remove(&key).map(|asked| (key.0, key.1, asked, position)));
        } else {
            open.entry(key).or_insert(position);
        }
    }
    let last = facts.entries.len().saturating_sub(1);
    ended.extend(open.into_iter().map(|((conn, request), asked)| {
        let closed = facts.connections.get(&conn).and_then(|it| it.disconnected.or(Some(it.closed?.0)));
        (conn, request, asked, closed.unwrap_or(last))
    }));
    ended
}

fn waits(facts: &Facts<'_>) -> Vec<Wait> {
    let is_alone = |kill: &Span<'_>| facts.faults.between(kill.from, kill.from + AFTER_KILL).count() == 1;
    let kills = Vec::from_iter(facts.faults.spans.iter().filter(|it| it.kind == "kill-one" && is_alone(it)));
    let requests = if kills.is_empty() { Vec::new() } else { requests(facts) };
    let longest = |kill: &Span<'_>| {
        let waits = requests.iter().filter_map(|&(conn, request, asked, ended)| {
            let is_elsewhere = !kill.nodes.contains(&facts.connections.get(&conn)?.node);
            let counts = is_elsewhere && ended > kill.position && facts.time(asked) < kill.from + AFTER_KILL;
            counts.then(|| (facts.time(ended).saturating_sub(facts.time(asked).max(kill.from)), request, asked, ended))
        });
        let (time, request, asked, ended) = waits.max()?;
        let request = match request {
            Request::Connect => "CONNECT",
            Request::Subscribe(_) => "SUBSCRIBE",
            Request::Publish(_) => "PUBLISH",
        };
        Some(Wait { time, request: request.to_owned(), evidence: [kill.position, asked, ended] })
    };
    kills.into_iter().filter_map(longest).collect()
}

/// The longest wait after each `kill-one` that no other fault overlaps.
pub fn longest_waits(entries: &[Entry]) -> Vec<Wait> {
    waits(&Facts::of(entries))
}

pub fn check(facts: &Facts<'_>, finding: &mut Finding) {
    let Some(Event::Begin(setup)) = facts.entries.first().map(|entry| &entry.event) else { return };
    let Some(most_ms) = setup.failover_ms else { return };
    for Wait { time, request, evidence } in waits(facts) {
        finding.checked += 1;
        if time > most_ms * 1000 {
            let text = format!("a {request} at another node waited {} ms after a node was killed", time / 1000);
            finding.broken("slow", evidence, text);
        }
    }
}
