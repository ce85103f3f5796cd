//! P4, P5 and P8: subscribers get each acknowledged message. P6: at QoS 2 they get it once.

use std::collections::BTreeMap;

use super::Finding;
use crate::facts::{Connection, Facts, Published, Subscribers, Subscription, matches, shared_filter};
use crate::history::{End, Event, Message, SECOND, Time};

/// A message that is published so soon after a SUBACK tests P8, and a later one P4.
const JUST_SUBSCRIBED: Time = SECOND;
/// MQTT does not order the messages of different publishers. So a later message shows that an earlier one is lost only
/// if it was published at least this long after the earlier one's acknowledgement.
const OUTLIVED: Time = SECOND;

pub fn connected(facts: &Facts<'_>, finding: &mut Finding) {
    without_session(facts, finding, |since_suback| since_suback > JUST_SUBSCRIBED);
    for (position, event) in facts.events() {
        match event {
            Event::Receive { message, topic, .. }
                if facts.messages.get(message).is_none_or(|it| it.topic != topic || it.sent > position) =>
            {
                finding.broken("invented", [position], format!("nobody published message {message} to {topic}"));
            }
            Event::Closed { end: End::Malformed(error), .. } => {
                finding.broken("malformed", [position], format!("a node sent a malformed packet: {error}"));
            }
            _ => {}
        }
    }
}

pub fn just_subscribed(facts: &Facts<'_>, finding: &mut Finding) {
    without_session(facts, finding, |since_suback| since_suback <= JUST_SUBSCRIBED);
}

/// The connection's subscriptions of QoS 1 and 2 that are not shared.
fn own_subscriptions<'a>(connection: &Connection<'a>) -> impl Iterator<Item = Subscription<'a>> {
    connection.subscriptions.iter().copied().filter(|it| it.qos > 0 && shared_filter(it.filter).is_none())
}

/// A subscriber without a session is owed a message only if its connection lasted long enough.
fn without_session(facts: &Facts<'_>, finding: &mut Finding, counts: fn(Time) -> bool) {
    let connections = facts.connections.values().filter(|connection| !connection.persistent);
    let subscribers: Subscribers<'_> = connections.flat_map(own_subscriptions).collect();
    for (id, message, acknowledged) in facts.acknowledged() {
        for subscription in subscribers.of(message) {
            if !counts(facts.time(message.sent).saturating_sub(facts.time(subscription.granted))) {
                continue;
            }
            let connection = &facts.connections[&subscription.conn];
            if message.live().any(|receipt| receipt.conn == subscription.conn) {
                finding.checked += 1;
            } else if let Some(witness) = outlived(facts, connection, message, acknowledged) {
                finding.checked += 1;
                let text = format!("{} at node {} never got message {id}", connection.client, connection.node);
                finding.broken("lost", [subscription.granted, message.sent, acknowledged, witness], text);
            }
        }
    }
}

/// An entry that shows that the connection lasted until the message was due.
fn outlived(
    facts: &Facts<'_>,
    connection: &Connection<'_>,
    message: &Published<'_>,
    acknowledged: usize,
) -> Option<usize> {
    let newer = connection.newest.filter(|newest| {
        let newest = &facts.messages[&newest.message];
        let is_ordered = (newest.conn, newest.topic, newest.qos) == (message.conn, message.topic, message.qos);
        !newest.is_will
            && newest.sent > acknowledged
            && (is_ordered || facts.time(newest.sent) > facts.time(acknowledged) + OUTLIVED)
    });
    newer.map(|receipt| receipt.position).or(facts.drained.filter(|drained| connection.is_open_at(*drained)))
}

/// Whether the message may have reached the cluster while the client did not have the subscription.
fn had_unsubscribed(facts: &Facts<'_>, subscription: &Subscription<'_>, sent: usize, acknowledged: usize) -> bool {
    let mut all = facts.unsubscriptions.get(facts.client(subscription.conn)).into_iter().flatten();
    all.any(|it| it.filter == subscription.filter && it.asked < acknowledged && it.renewed.is_none_or(|at| sent < at))
}

/// After UNSUBACK, a client gets no new message for that filter. Clients that unsubscribe have no other filter.
fn nothing_after_unsuback(facts: &Facts<'_>, finding: &mut Finding) {
    // An earlier copy of a message that was sent again may reach the cluster at any time.
    for (id, message, acknowledged) in facts.acknowledged().filter(|(_, it, _)| !it.was_sent_again()) {
        for receipt in message.live() {
            let client = facts.client(receipt.conn);
            for gap in facts.unsubscriptions.get(client).into_iter().flatten() {
                if let Some(confirmed) = gap.confirmed
                    && matches(gap.filter, message.topic)
                    && confirmed < message.sent
                    && gap.renewal_asked.is_none_or(|asked| acknowledged < asked)
                {
                    let text = format!("{client} got message {id}, which was published after it had unsubscribed");
                    finding.broken("unsubscribed", [confirmed, message.sent, acknowledged, receipt.position], text);
                }
            }
        }
    }
}

/// A client that keeps its session is owed every message since its first SUBACK, except while it has unsubscribed. Clients
/// never end such a session.
pub fn queued(facts: &Facts<'_>, finding: &mut Finding) {
    nothing_after_unsuback(facts, finding);
    let clients = facts.by_client();
    let mut first: BTreeMap<(&str, &str), Subscription<'_>> = BTreeMap::new();
    // For each client, the times in which it lost a session: from its last SUBACK until the next one.
    let mut gaps: BTreeMap<&str, Vec<(usize, usize)>> = BTreeMap::new();
    for (client, connections) in &clients {
        let (mut since, mut is_lost) = (None, false);
        for (_, connection) in connections.iter().filter(|(_, connection)| connection.persistent) {
            if let (Some(since), Some(admitted)) = (since, connection.admitted())
                && !connection.clean
                && !connection.session_present
            {
                is_lost = true;
                finding.broken(
                    "session-lost",
                    [since, connection.opened, admitted],
                    format!("{client} lost its session"),
                );
            }
            for subscription in own_subscriptions(connection) {
                let gap = since.replace(subscription.granted).zip(since).filter(|_| std::mem::take(&mut is_lost));
                gaps.entry(client).or_default().extend(gap);
                first.entry((client, subscription.filter)).or_insert(subscription);
            }
        }
    }
    let subscribers: Subscribers<'_> = first.into_values().collect();
    for (id, message, acknowledged) in facts.unexpired() {
        for subscription in subscribers.of(message) {
            if had_unsubscribed(facts, subscription, message.sent, acknowledged) {
                continue;
            }
            let client = facts.client(subscription.conn);
            let is_back = |drained: &usize| clients[client].iter().any(|(_, it)| it.is_open_at(*drained));
            if message.live().any(|receipt| facts.client(receipt.conn) == client) {
                finding.checked += 1;
            } else if let Some(drained) = facts.drained.filter(is_back) {
                finding.checked += 1;
                // The first connection that should have brought the message narrows down when it was lost.
                let due = clients[client].iter().find_map(|(_, it)| outlived(facts, it, message, acknowledged));
                let gap = gaps[client].iter().find(|(from, until)| (*from..*until).contains(&message.sent));
                let evidence =
                    [message.sent, acknowledged, due.unwrap_or(drained)].into_iter().chain(gap.map(|gap| gap.0));
                finding.broken("lost", evidence, format!("{client} never got message {id} to {}", message.topic));
            } else {
                finding.undecided += 1;
            }
        }
    }
}

pub fn once(facts: &Facts<'_>, finding: &mut Finding) {
    for (id, message) in facts.messages.iter().filter(|(_, message)| message.qos == 2) {
        once_for_each_client(facts, finding, *id, message);
    }
}

fn once_for_each_client(facts: &Facts<'_>, finding: &mut Finding, id: Message, message: &Published<'_>) {
    let mut first = BTreeMap::new();
    for receipt in message.live().filter(|receipt| receipt.qos == 2) {
        let client = facts.client(receipt.conn);
        // Each connection without a session is a new subscriber. It may get what the publisher sends again, and what
        // was still on its way when the client connected.
        let connection = &facts.connections[&receipt.conn];
        let was_on_its_way = (message.sent..message.acknowledged.unwrap_or(usize::MAX)).contains(&connection.opened);
        let is_new = !connection.persistent && (message.was_sent_again() || was_on_its_way);
        match first.insert((client, is_new.then_some(receipt.conn)), receipt.position) {
            None => finding.checked += 1,
            Some(earlier) => {
                let evidence = [message.sent, message.last_sent, earlier, receipt.position];
                finding.broken("twice", evidence, format!("{client} got the QoS 2 message {id} twice"));
            }
        }
    }
}
