//! P14: each connection has one `connected` and one `disconnected` event, in its client's order.
//!
//! An event is lost only if no subscriber got it. What a single subscriber loses with its queue is a matter of P5.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use crate::facts::Facts;
use crate::history::Event;

/// The clients whose IDs begin like this are those whose events somebody subscribes to.
const WATCHED: &str = "events-device-";

pub fn check(facts: &Facts<'_>, finding: &mut Finding) {
    // For each connection and kind of event, the epoch and the position of its first arrival.
    let mut arrived = BTreeMap::new();
    let (mut seen, mut newest) = (BTreeMap::new(), BTreeMap::new());
    for (position, event) in facts.events() {
        let &Event::ClientEvent { conn, ref client, epoch, connected, keep_alive, dup } = event else { continue };
        let Some(subscriber) = facts.connections.get(&conn).filter(|_| client.starts_with(WATCHED)) else { continue };
        let (other, first) = *arrived.entry((client.as_str(), keep_alive, connected)).or_insert((epoch, position));
        if other != epoch {
            finding.broken("two-epochs", [first, position], format!("one connection of {client} has two epochs"));
        }
        if subscriber.persistent || dup {
            continue;
        }
        // For one connection of the subscriber, nothing is repeated.
        let rank = (epoch, !connected);
        if let Some(earlier) = seen.insert((conn, client, rank), position) {
            finding.broken(
                "twice",
                [earlier, position],
                format!("{} got an event of {client} twice", subscriber.client),
            );
        } else if let Some((_, later)) = newest.insert((conn, client), (rank, position)).filter(|it| it.0 > rank) {
            let text = format!("{} got the events of {client} out of order", subscriber.client);
            finding.broken("reordered", [later, position], text);
        }
    }
    let mut known = BTreeSet::new();
    for connection in facts.connections.values().filter(|connection| connection.client.starts_with(WATCHED)) {
        let client = connection.client;
        known.insert((client, connection.keep_alive));
        let (Some(admitted), Some((closed, _))) = (connection.admitted(), connection.closed) else { continue };
        for (connected, name, cause) in [(true, "connected", admitted), (false, "disconnected", closed)] {
            finding.checked += 1;
            match facts.drained {
                _ if arrived.contains_key(&(client, connection.keep_alive, connected)) => {}
                None => finding.undecided += 1,
                Some(drained) => {
                    let text = format!("no subscriber got the `{name}` event of {client}");
                    finding.broken("lost", [connection.opened, cause, drained], text);
                }
            }
        }
    }
    for ((client, keep_alive, _), (_, position)) in arrived {
        if !known.contains(&(client, keep_alive)) {
            finding.broken(
                "invented",
                [position],
                format!("{client} has an event for a connection that it never made"),
            );
        }
    }
}
