//! Judges the history of a run with the checkers of the chaos suite.

use std::collections::BTreeMap;
use std::fmt::Write;

use rookery_check::history::Event;
use rookery_check::{Finding, Known, Outcome, Promise, Verdict};
use serde::{Deserialize, Serialize};

use crate::rng::hash;
use crate::world::World;

#[derive(Deserialize)]
struct KnownFile {
    #[serde(default)]
    violation: Vec<Known>,
}

/// What a run has done and found.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// A hash of every packet between nodes and every entry of the history, with their times.
    pub digest: u64,
    /// How often each promise was checked, each fault injected, and so on.
    pub counts: BTreeMap<String, u64>,
    pub failures: Vec<String>,
}

impl World {
    /// How many more things would be as promised if they arrived now.
    pub fn outstanding(&self) -> usize {
        rookery_check::check(&self.history.borrow()).iter().map(Finding::outstanding).sum()
    }

    /// Ends the history. Returns its verdict, and what the simulator's own checks and the checkers have found.
    fn verdict(&self, known: &[Known], excepted: &[Promise]) -> (Verdict, Vec<String>) {
        let mut failures = self.broken.borrow().clone();
        if failures.is_empty() {
            self.record(Event::Drained);
        }
        let history = self.history.borrow();
        let verdict = Verdict::of(&history, known);
        for Finding { promise, violations, .. } in verdict.findings.iter().filter(|it| !excepted.contains(&it.promise))
        {
            if let Some(first) = violations.iter().find(|violation| violation.known.is_none()) {
                let mut text = format!("{promise} {}: {}, during {:?}", first.kind, first.text, first.during);
                for entry in first.evidence.iter().map(|position| &history[*position]) {
                    let _ = write!(text, "\n    {:.6} {:?}", entry.at as f64 / 1e6, entry.event);
                }
                failures.push(text);
            }
        }
        (verdict, failures)
    }

    /// Judges a scenario. No violation counts as known.
    pub fn judge_except(&self, excepted: &[Promise]) -> Vec<String> {
        self.verdict(&[], excepted).1
    }

    /// Judges a random run.
    pub fn judge(&self) -> Summary {
        let known: KnownFile = toml::from_str(include_str!("../../jepsen/known.toml")).expect("the known violations");
        let (verdict, mut failures) = self.verdict(&known.violation, &[]);
        let (history, mut counts) = (self.history.borrow(), BTreeMap::new());
        let mut count = |what: String, count: u64| *counts.entry(what).or_default() += count;
        for Finding { promise, checked, violations, .. } in &verdict.findings {
            count(format!("checked {promise}"), *checked as u64);
            violations.iter().flat_map(|it| &it.known).for_each(|name| count(format!("known {name}"), 1));
        }
        if failures.is_empty() && verdict.outcome != Outcome::Ok {
            failures = verdict.reasons;
        }
        rookery_check::spans(&history).iter().for_each(|fault| count(format!("fault {}", fault.kind), 1));
        let (net, replicas) = (self.net.lock(), self.replicas.lock());
        for (what, number) in [
            ("packets", net.packets),
            ("seconds", self.now().as_secs()),
            ("snapshots installed", replicas.installed),
            ("entries truncated", replicas.truncated),
            ("unsynced entries lost", replicas.lost_unsynced),
        ] {
            count(what.to_owned(), number);
        }
        let digest = hash(net.digest, &serde_json::to_vec(&*history).expect("a history is JSON"));
        Summary { digest, counts, failures }
    }
}
