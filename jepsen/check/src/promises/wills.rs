//! P10: the will of a lost client is published once, before what its next connection publishes.
//!
//! Subscribers without a session may miss a will. So clients retain their wills, and somebody reads them at the end.

use std::collections::BTreeMap;

use super::Finding;
use crate::facts::{Connection, Facts, Published};
use crate::history::{Conn, Effect, End, Message, SECOND, Time};

/// A fault within this time of a DISCONNECT may keep the other nodes from hearing of it.
const NEAR: Time = 10 * SECOND;

pub fn check(facts: &Facts<'_>, finding: &mut Finding) {
    let mut first_message: BTreeMap<Conn, &Published<'_>> = BTreeMap::new();
    for message in facts.messages.values().filter(|message| !message.is_will) {
        first_message.entry(message.conn).or_insert(message);
    }
    for connections in facts.by_client().values() {
        for (place, (_, connection)) in connections.iter().enumerate() {
            let Some(id) = connection.will else { continue };
            let next = connections[place + 1..].iter().find_map(|(conn, _)| first_message.get(conn).copied());
            // A CONNECT that was never answered may take effect after a later one.
            let next = next.filter(|_| connection.admitted().is_some());
            published_if_due(facts, finding, connection, id);
            published_once(facts, finding, connection, id, next);
        }
    }
}

fn published_if_due(facts: &Facts<'_>, finding: &mut Finding, connection: &Connection<'_>, id: Message) {
    let (Some(admitted), Some((closed, end))) = (connection.admitted(), connection.closed) else { return };
    let (client, first) = (connection.client, facts.messages[&id].receipts.first());
    finding.checked += 1;
    match (connection.disconnected, first) {
        (_, Some(first)) if first.position < connection.last_served => {
            let text = format!("the will of {client} was published while the client was served");
            finding.broken("early", [admitted, first.position, connection.last_served], text);
        }
        (None, None) => match facts.drained {
            Some(drained) => {
                finding.broken(
                    "lost",
                    [admitted, closed, drained],
                    format!("the will of {client} was never published"),
                );
            }
            None => finding.undecided += 1,
        },
        (Some(disconnected), Some(first)) if *end == End::Closed => {
            let at = facts.time(disconnected);
            let mut faults = facts.faults.between(at.saturating_sub(NEAR), at + NEAR);
            if faults.all(|fault| fault.effect == Effect::None) {
                let text = format!("the will of {client} was published after its DISCONNECT");
                finding.broken("after-disconnect", [admitted, disconnected, closed, first.position], text);
            }
        }
        _ => {}
    }
}

fn published_once(
    facts: &Facts<'_>,
    finding: &mut Finding,
    connection: &Connection<'_>,
    id: Message,
    next: Option<&Published<'_>>,
) {
    let (client, will) = (connection.client, &facts.messages[&id]);
    let mut seen = BTreeMap::new();
    for receipt in will.live() {
        let subscriber = facts.client(receipt.conn);
        let overtaker = next.and_then(|next| next.live().find(|it| it.conn == receipt.conn));
        if let Some(earlier) = seen.insert(receipt.conn, receipt.position) {
            finding.broken(
                "twice",
                [will.sent, earlier, receipt.position],
                format!("{subscriber} got the will of {client} twice"),
            );
        } else if let Some(overtaker) = overtaker.filter(|it| it.position < receipt.position) {
            let text = format!("{subscriber} got the will of {client} after a message of its next connection");
            finding.broken("late", [will.sent, overtaker.position, receipt.position], text);
        }
    }
}
