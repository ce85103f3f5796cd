//! A connection lives until it is closed, and no longer. Each function returns the number of its checks.

use super::Finding;
use super::model::{Flag, Hub, NEVER, Seen};
use crate::history::hubs::{Action, NOT_FOUND, Protocol, Step};
use crate::history::{Effect, Reply};
use crate::{AFTERMATH, RECOVERY, bearable};

pub fn recoveries(hub: &Hub<'_>, finding: &mut Finding) -> usize {
    let mut checked = 0;
    for connection in hub.connections.values().filter(|it| it.protocol != Protocol::Plain) {
        let (mut served, mut failed) = (connection.began.position, None::<&Seen<'_>>);
        for seen in &connection.steps {
            let who = || hub.who(connection, seen.position);
            match seen.step {
                Step::Recovered => (served, failed, checked) = (seen.position, None, checked + 1),
                Step::Refused { why } if seen.position < connection.doomed => {
                    let kind = if connection.protocol.is_mqtt() { "session-ended" } else { "not-recovered" };
                    finding.broken(kind, [served, seen.position], format!("{} ended without cause: {why}", who()));
                }
                Step::Dropped { why, .. } | Step::Unreachable { why }
                    if seen.dialed > served && must_serve(hub, seen, seen.dialed) =>
                {
                    let first = failed.filter(|first| must_serve(hub, seen, first.dialed)).unwrap_or(seen);
                    failed = Some(first);
                    if hub.facts.time(seen.dialed) > hub.facts.time(first.dialed) + RECOVERY {
                        let since = hub.when(first.dialed);
                        let text = format!("nodes that are well have put off {} since {since}: {why}", who());
                        finding.broken("put-off", [first.dialed, seen.position], text);
                        failed = None;
                    }
                }
                _ => {}
            }
        }
    }
    checked
}

/// Whether the node of an attempt and a majority were well from this position until the attempt failed.
fn must_serve(hub: &Hub<'_>, attempt: &Seen<'_>, since: usize) -> bool {
    let (from, until, faults) = (hub.facts.time(since), hub.facts.time(attempt.position), &hub.facts.faults);
    let mut periods = faults.periods.iter().filter(|period| period.from <= until && from <= period.until);
    !faults.between(from.saturating_sub(AFTERMATH), until).any(|fault| fault.nodes.contains(&attempt.node))
        && periods.all(|period| period.affected(|it| it != Effect::None).len() <= bearable(period.members.len()))
}

pub fn closes(hub: &Hub<'_>, finding: &mut Finding) -> usize {
    let mut checked = 0;
    for connection in hub.connections.values().filter(|it| it.protocol != Protocol::Plain) {
        let Some(close) = connection.writes(Flag::Closed).iter().find(|close| close.done < NEVER) else { continue };
        checked += 1;
        if let Some(alive) = hub.sign_of_life(connection, close.done) {
            let (who, call) = (hub.who(connection, close.asked), hub.call(close.asked));
            let text = format!("{who} was still served at {}, after {call}", hub.when(alive));
            finding.broken("not-closed", [close.asked, close.done, alive], text);
        }
    }
    checked
}

/// The REST API knows each connection that lives. Later sends show the effect of a change of groups.
pub fn changes(hub: &Hub<'_>, finding: &mut Finding) -> usize {
    for (call, order) in &hub.orders {
        let Some((answered, Reply::Refused(why))) = call.answer else { continue };
        for connection in hub.candidates(order).take_while(|_| why == NOT_FOUND).map(|conn| &hub.connections[&conn]) {
            if connection.protocol != Protocol::Plain
                && (connection.began.position < call.asked && answered < connection.doomed)
                && let Some(alive) = hub.sign_of_life(connection, answered)
            {
                let text = format!("{} was unknown to {}", hub.who(connection, call.asked), hub.call(call.asked));
                finding.broken("not-found", [call.asked, answered, alive], text);
            }
        }
    }
    hub.orders.iter().filter(|(call, it)| matches!(it.action, Action::Group { .. }) && call.done().is_some()).count()
}

pub fn permissions(hub: &Hub<'_>, finding: &mut Finding) -> usize {
    let mut checked = 0;
    for connection in hub.connections.values().filter(|it| it.protocol != Protocol::Plain) {
        let mut request = None;
        for seen in connection.steps.iter().take_while(|seen| seen.position < connection.doomed) {
            if let Step::Asks { permission } = *seen.step {
                request = Some((permission, seen.position));
            }
            let (&Step::Answered { is_allowed }, Some((permission, asked))) = (seen.step, request) else { continue };
            let Some(may) = connection.flag(Flag::May(permission), asked, seen.position) else { continue };
            let change = connection.last_write(Flag::May(permission), asked).map(|write| write.asked);
            checked += usize::from(change.is_some());
            if may != is_allowed {
                let kind = if is_allowed { "allowed" } else { "forbidden" };
                let who = hub.who(connection, change.unwrap_or(asked));
                let cause = change.map_or("its token".to_owned(), |change| hub.call(change));
                let (node, when) = (seen.node, hub.when(asked));
                let text = format!("{who} was {kind} to {permission:?} by node {node} at {when}, despite {cause}");
                finding.broken(kind, [asked, seen.position].into_iter().chain(change), text);
            }
        }
    }
    checked
}
