//! A send reaches the connections that it selects and no others, in order, under one `sequenceId`.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use super::model::{Connection, Flag, Hub, NEVER, Sent};
use crate::history::hubs::{Protocol, Step, Target};

/// Finds lost messages. Returns how many were due at reliable clients, and how many at MQTT clients.
pub fn arrivals(hub: &Hub<'_>, finding: &mut Finding) -> [usize; 2] {
    let (mut arrived, mut newest) = (BTreeSet::new(), BTreeMap::new());
    for (conn, connection) in &hub.connections {
        for seen in &connection.steps {
            let Step::Got { message, .. } = *seen.step else { continue };
            arrived.insert((*conn, message));
            if let Some(sent) = hub.sent.get(&message).filter(|it| it.done < NEVER && seen.position < connection.doomed)
            {
                let newest = newest.entry((*conn, sent.caller)).or_insert((0, 0));
                *newest = (message, seen.position).max(*newest);
            }
        }
    }
    let mut checked = [0; 2];
    for (&message, sent) in hub.sent.iter().filter(|(_, sent)| sent.done < NEVER) {
        for conn in hub.candidates(sent.order) {
            let connection = &hub.connections[&conn];
            if connection.protocol == Protocol::Plain
                || connection.doomed < sent.done
                || connection.is_selected(sent.order, sent.asked, sent.done) != Some(true)
            {
                continue;
            }
            // A connection that ends may miss the last messages of a caller, but none before one that it got.
            let later = newest.get(&(conn, sent.caller)).filter(|(later, _)| *later > message).map(|(_, at)| *at);
            match later.or(hub.facts.drained) {
                _ if arrived.contains(&(conn, message)) => {}
                _ if later.is_none() && !connection.lives_on() => continue,
                None => finding.undecided += 1,
                Some(proof) => {
                    let text = format!("{} never got {}", hub.who(connection, sent.asked), hub.call(sent.asked));
                    // The run waits at its end only for what is `lost`.
                    let kind = if later.is_some() { "skipped" } else { "lost" };
                    finding.broken(kind, [sent.asked, sent.done, proof], text + &last_change(hub, connection, sent));
                }
            }
            checked[usize::from(connection.protocol.is_mqtt())] += 1;
        }
    }
    checked
}

/// Names the call that last added the connection to the message's group, or removed it. That call may be at fault.
fn last_change<'a>(hub: &Hub<'a>, connection: &Connection<'a>, sent: &Sent<'a>) -> String {
    let change = sent.order.only.iter().chain([&sent.order.to]).find_map(|target| match target {
        Target::Group(group) => connection.last_write(Flag::Member(group), sent.asked),
        _ => None,
    });
    change.map(|change| format!("; before it came {}", hub.call(change.asked))).unwrap_or_default()
}

/// Judges what the clients got.
pub fn receipts(hub: &Hub<'_>, finding: &mut Finding) {
    for connection in hub.connections.values().filter(|it| it.protocol != Protocol::Plain) {
        selection_and_order(hub, connection, finding);
        if connection.protocol == Protocol::Reliable {
            sequences(hub, connection, finding);
        }
    }
}

fn selection_and_order<'a>(hub: &Hub<'a>, connection: &Connection<'a>, finding: &mut Finding) {
    let (mut arrived, mut newest) = (BTreeSet::new(), BTreeMap::new());
    for seen in &connection.steps {
        let Step::Got { message, .. } = seen.step else { continue };
        if !arrived.insert(message) {
            continue;
        }
        let got = |around| format!("at {}, {} got", hub.when(seen.position), hub.who(connection, around));
        let Some(sent) = hub.sent.get(message) else {
            let text = format!("{} message {message}, which nobody sent", got(seen.position));
            finding.broken("invented", [seen.position], text);
            continue;
        };
        if connection.is_selected(sent.order, sent.asked, sent.done.min(seen.position)) == Some(false) {
            let text = format!("{} {}, which does not select it", got(sent.asked), hub.call(sent.asked));
            finding.broken("not-selected", [sent.asked, seen.position], text + &last_change(hub, connection, sent));
        }
        if sent.done < NEVER
            && let Some((later, at)) = newest.insert(sent.caller, (sent.asked, seen.position))
            && later > sent.asked
        {
            let text = format!("{} {} after {}", got(sent.asked), hub.call(sent.asked), hub.call(later));
            finding.broken("reordered", [sent.asked, later, at, seen.position], text);
        }
    }
}

fn sequences(hub: &Hub<'_>, connection: &Connection<'_>, finding: &mut Finding) {
    let (mut by_sequence, mut by_message) = (BTreeMap::new(), BTreeMap::new());
    for seen in &connection.steps {
        let Step::Got { message, sequence } = *seen.step else { continue };
        let this = (sequence.unwrap_or(0), message, seen.position);
        let highest = by_sequence.last_key_value().map_or(this, |(_, highest)| *highest);
        let same_sequence = *by_sequence.entry(this.0).or_insert(this);
        let same_message = *by_message.entry(message).or_insert(this);
        let (kind, other) = match () {
            () if this.0 == 0 => ("sequence-missing", highest),
            () if same_sequence.1 != message => ("sequence-reused", same_sequence),
            () if same_message.0 != this.0 => ("sequence-changed", same_message),
            // Azure's clients would take this new message for a repeated one, and drop it.
            () if same_sequence == this && highest.0 > this.0 => ("sequence-falls", highest),
            () => continue,
        };
        let [first, second] = [other, this]
            .map(|(id, message, at)| format!("message {message} with sequenceId {id} at {}", hub.when(at)));
        let text = format!("{} got {first}, and {second}", hub.who(connection, seen.position));
        finding.broken(kind, [other.2, seen.position], text);
    }
}
