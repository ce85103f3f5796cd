//! What every run checks of the nodes' processes: their memory (P12), and that they neither panic nor end.

use super::{AFTERMATH, Finding};
use crate::facts::Facts;
use crate::history::{Effect, Event};

pub fn memory(facts: &Facts<'_>, finding: &mut Finding) {
    let mut limit = u64::MAX;
    for (position, event) in facts.events() {
        match event {
            Event::Begin(setup) => limit = setup.memory_mib,
            Event::Memory { node, mib } => {
                finding.checked += 1;
                if *mib > limit {
                    finding.broken("memory", [position], format!("node {node} uses {mib} MiB, more than {limit} MiB"));
                }
            }
            _ => {}
        }
    }
}

pub fn operation(facts: &Facts<'_>, finding: &mut Finding) {
    finding.checked = facts.faults.periods.len();
    for (position, event) in facts.events() {
        match event {
            Event::Panicked { node, line } => finding.broken("panic", [position], format!("node {node}: {line}")),
            Event::StepFailed { step, error } => finding.broken("step", [position], format!("{step}: {error}")),
            Event::Exited { node, status } => {
                let at = facts.time(position);
                let mut faults = facts.faults.between(at.saturating_sub(AFTERMATH), at);
                if !faults.any(|fault| fault.effect == Effect::Failing && fault.nodes.contains(node)) {
                    finding.broken("exit", [position], format!("node {node} ended by itself: {status}"));
                }
            }
            _ => {}
        }
    }
}
