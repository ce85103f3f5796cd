//! Shared subscriptions: one member of a group gets each message. Another one gets it too only if the first has left,
//! or a node has failed. The workers of a named queue are such a group, and so is each of its replays.

use std::collections::{BTreeMap, BTreeSet};

use super::{AFTERMATH, Finding};
use crate::facts::{Facts, Receipt, matches, reads_named_queue, shared_filter};
use crate::history::Effect;

/// The members of a group.
#[derive(Default)]
struct Group<'a> {
    members: BTreeSet<&'a str>,
    /// The first SUBACK of a member with a session. From then on, the group is owed each message.
    kept_since: Option<usize>,
}

pub fn check(facts: &Facts<'_>, finding: &mut Finding) {
    let mut groups: BTreeMap<(&str, &str), Group<'_>> = BTreeMap::new();
    for connection in facts.connections.values() {
        for subscription in &connection.subscriptions {
            let Some(filter) = shared_filter(subscription.filter) else { continue };
            let group = groups.entry((subscription.filter, filter)).or_default();
            group.members.insert(connection.client);
            if reads_named_queue(subscription.filter) {
                group.kept_since = Some(0);
            }
            group.kept_since = group.kept_since.or(connection.persistent.then_some(subscription.granted));
        }
    }
    for ((name, filter), group) in groups {
        for (id, message, acknowledged) in facts.unexpired().filter(|(_, it, _)| matches(filter, it.topic)) {
            let got: Vec<&Receipt> =
                message.live().filter(|it| group.members.contains(facts.client(it.conn))).collect();
            finding.checked += 1;
            if got.is_empty() && group.kept_since.is_some_and(|since| since < message.sent) {
                match facts.drained {
                    None => finding.undecided += 1,
                    Some(drained) => {
                        let text = format!("no member of {name} got message {id}");
                        finding.broken("lost", [message.sent, acknowledged, drained], text);
                    }
                }
            }
            // A member that later got a message which was published after both deliveries had not left.
            let stayed = |receipt: &Receipt, until: usize| {
                let newest = facts.connections[&receipt.conn].newest;
                newest.is_some_and(|newest| facts.messages[&newest.message].sent > until)
            };
            // A message for a node that fails goes to a member elsewhere. That node may have delivered or kept it.
            // When it is back, shards change their leaders, which lend unfinished messages again.
            let may_have_failed = |until: usize| {
                let mut faults =
                    facts.faults.between(facts.time(message.sent).saturating_sub(AFTERMATH), facts.time(until));
                faults.any(|fault| fault.effect != Effect::None)
            };
            if let [first, second, ..] = got[..]
                && !message.was_sent_again()
                && !may_have_failed(second.position)
                && stayed(first, second.position)
                && stayed(second, second.position)
            {
                let text = format!("{name} got message {id} twice, although no member left");
                finding.broken("twice", [message.sent, first.position, second.position], text);
            }
        }
    }
}
