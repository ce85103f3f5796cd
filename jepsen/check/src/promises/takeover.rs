//! P3: two connections of one client ID are never served at the same time, and no identity gets the session of another.

use super::Finding;
use crate::facts::Facts;
use crate::history::Event;
use crate::overlap::{Stretch, overlapping};

pub fn check(facts: &Facts<'_>, finding: &mut Finding) {
    for (at, event) in facts.events() {
        let Event::Intrusion { client, node, is_admitted } = event else { continue };
        finding.checked += 1;
        if *is_admitted {
            finding.broken(
                "other-owner",
                [at],
                format!("node {node} gave the session of {client} to another identity"),
            );
        }
    }
    for (client, connections) in facts.by_client() {
        let served = connections.iter().filter_map(|(_, it)| Some((it, it.admitted()?)));
        let (served, stretches): (Vec<_>, Vec<_>) =
            served.map(|(it, begun)| (*it, Stretch { begun, lasted: it.last_served })).unzip();
        finding.checked += served.len().saturating_sub(1);
        for (a, b) in overlapping(&stretches) {
            let evidence =
                [a, b].into_iter().flat_map(|it| [served[it].opened, stretches[it].begun, stretches[it].lasted]);
            let text = format!("nodes {} and {} served {client} at the same time", served[a].node, served[b].node);
            finding.broken("two-connections", evidence, text);
        }
    }
}
