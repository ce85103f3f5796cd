//! The handler gets one `disconnected` for each connection that has ended, and none for one that lives.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use super::model::{Connection, Hub};
use crate::AFTERMATH;
use crate::history::Event;
use crate::history::hubs::Step;

/// The first events of one connection ID: for each `ce-sessionId`, the position and the `ce-id`.
#[derive(Default)]
struct Events<'a> {
    connected: BTreeMap<&'a str, (usize, &'a str)>,
    disconnected: BTreeMap<&'a str, (usize, &'a str)>,
}

/// Returns the number of connections that have ended.
pub fn check(hub: &Hub<'_>, finding: &mut Finding) -> usize {
    let facts = hub.facts;
    let mut ids: BTreeMap<_, _> = hub.connections.values().map(|it| (it.id, (Some(it), Events::default()))).collect();
    for (position, event) in facts.events().take(facts.drained.unwrap_or(usize::MAX)) {
        let Event::HubEvent { id, session, connected, event_id, .. } = event else { continue };
        let (connection, events) = ids.entry(id).or_default();
        let (name, firsts) =
            if *connected { ("connected", &mut events.connected) } else { ("disconnected", &mut events.disconnected) };
        let (first, first_id) = *firsts.entry(session).or_insert((position, event_id));
        let mut faults = facts.faults.between(facts.time(first).saturating_sub(AFTERMATH), facts.time(position));
        if first != position && (first_id != event_id || faults.next().is_none()) {
            let (who, then, now) = (who(hub, id, *connection, position), hub.when(first), hub.when(position));
            let text = format!("{who} had `{name}` with ce-id {first_id} at {then}, and with {event_id} at {now}");
            finding.broken(if *connected { "connected-twice" } else { "disconnected-twice" }, [first, position], text);
        }
    }
    let mut checked = 0;
    for (id, (connection, events)) in &ids {
        if let Some(connection) = connection {
            while_alive(hub, connection, events, finding);
        }
        if connection.is_none_or(|it| it.ended.is_some()) {
            checked += 1;
            after_end(hub, id, *connection, events, finding);
        }
    }
    checked
}

fn who(hub: &Hub<'_>, id: &str, connection: Option<&Connection<'_>>, position: usize) -> String {
    connection.map_or_else(|| format!("connection {id}, which no client saw begin,"), |it| hub.who(it, position))
}

fn while_alive(hub: &Hub<'_>, connection: &Connection<'_>, events: &Events<'_>, finding: &mut Finding) {
    let beginnings: BTreeSet<usize> = events.connected.values().map(|(position, _)| *position).collect();
    for (kind, what, position) in [
        ("disconnected-early", "`disconnected`", events.disconnected.values().map(|(position, _)| *position).min()),
        ("connected-twice", "`connected` for a second session", beginnings.into_iter().nth(1)),
    ] {
        let Some((position, alive)) = position.and_then(|it| Some((it, hub.sign_of_life(connection, it)?))) else {
            continue;
        };
        let (who, then, now) = (hub.who(connection, position), hub.when(position), hub.when(alive));
        finding.broken(kind, [position, alive], format!("{who} had {what} at {then}, but was served at {now}"));
    }
}

fn after_end(hub: &Hub<'_>, id: &str, connection: Option<&Connection<'_>>, events: &Events<'_>, finding: &mut Finding) {
    let ended = connection.and_then(|it| it.ended);
    // A CONNACK without Session Present has begun a second session, which the client ends at once.
    let has_second =
        connection.is_some_and(|it| it.protocol.is_mqtt()) && ended.is_some_and(|it| *it.step != Step::Quits);
    let (seen, got) = (usize::from(ended.is_some()) + usize::from(has_second), events.disconnected.len());
    let open = events.connected.iter().find(|(session, _)| !events.disconnected.contains_key(*session));
    let (position, detail) = match (open, ended) {
        (Some((_, &(position, _))), _) => (position, format!("the `connected` at {}", hub.when(position))),
        (None, Some(ended)) if got < seen => (ended.position, format!("{} of its {seen} session(s)", seen - got)),
        _ => return,
    };
    let Some(drained) = hub.facts.drained else {
        finding.undecided += 1;
        return;
    };
    let last = ended.map_or(position, |it| it.position);
    let text = format!("{} has no `disconnected` for {detail}", who(hub, id, connection, last));
    finding.broken("lost-disconnected", [position, last, drained], text);
}
