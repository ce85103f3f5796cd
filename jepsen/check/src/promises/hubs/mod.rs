//! P15: a hub keeps what it accepts.

mod connections;
mod events;
mod model;
mod sends;

#[cfg(test)]
mod tests;

use self::model::Hub;
use super::{Finding, Promise};
use crate::facts::Facts;
use crate::history::Event;

/// Each part of the promise counts as tested after so many checks.
const ENOUGH: usize = 3;

pub fn check(facts: &Facts<'_>, finding: &mut Finding) {
    let hub = Hub::of(facts);
    sends::receipts(&hub, finding);
    let [reliable, mqtt] = sends::arrivals(&hub, finding);
    let parts = [
        ("sends to reliable clients", reliable),
        ("sends to MQTT clients", mqtt),
        ("recoveries", connections::recoveries(&hub, finding)),
        ("closes", connections::closes(&hub, finding)),
        ("changes of groups", connections::changes(&hub, finding)),
        ("requests after a change of permissions", connections::permissions(&hub, finding)),
        ("ends of connections", events::check(&hub, finding)),
    ];
    let is_asked = matches!(facts.events().next(), Some((_, Event::Begin(it))) if it.promises.contains(&Promise::P15));
    for (part, checked) in parts {
        finding.checked += checked;
        if is_asked && facts.drained.is_some() && checked < ENOUGH {
            finding.broken("untested", facts.drained, format!("too little succeeded, only {checked} {part}"));
        }
    }
}
