//! Sums up many runs: what was tested under which faults, and what was found.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use rookery_check::{Outcome, Promise, Trial, family};

use super::cases::{Case, Expectation};
use crate::nemesis::families;
use crate::report::{Summary, overload, plain};

/// One kind of violation in all runs.
#[derive(Default)]
struct Found {
    runs: usize,
    /// Each fault that was the only one active when this violation occurred.
    alone: BTreeSet<String>,
    example: String,
}

#[derive(Default)]
pub struct Tally {
    outcomes: BTreeMap<Outcome, usize>,
    seconds: u64,
    /// In how many runs each promise was checked under each family of faults.
    tested: BTreeMap<Promise, BTreeMap<String, usize>>,
    /// By the name of the known violation, the promise and the kind.
    found: BTreeMap<(Option<String>, Promise, String), Found>,
    trials: Vec<Trial>,
}

impl Tally {
    pub fn add(&mut self, case: &Case, outcome: Outcome, summary: Option<Summary>, folder: &Path) {
        *self.outcomes.entry(outcome).or_default() += 1;
        let Some(summary) = summary.filter(|_| !matches!(case.expectation, Expectation::Broken(_))) else { return };
        self.trials.extend_from_slice(&summary.overload);
        self.seconds += summary.seconds;
        let families: BTreeSet<&str> = summary.faults.iter().map(|fault| family(fault)).collect();
        for row in summary.results.iter().filter(|row| row.checked > 0) {
            let tested = self.tested.entry(row.promise).or_default();
            families.iter().for_each(|family| *tested.entry((*family).to_owned()).or_default() += 1);
        }
        for (promise, group) in summary.groups() {
            let new = || Found { example: format!("{}: {}", folder.display(), group.example), ..Found::default() };
            let found = self.found.entry((group.known.clone(), promise, group.kind.clone())).or_insert_with(new);
            found.runs += 1;
            match group.during.len() {
                0 => _ = found.alone.insert("no fault".to_owned()),
                1 => found.alone.extend(group.during.iter().cloned()),
                _ => {}
            }
        }
    }

    pub fn outcome(&self) -> Outcome {
        self.outcomes.keys().max().copied().unwrap_or(Outcome::Unknown)
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.tested.is_empty() {
            writeln!(f, "\nRuns that checked each promise under each family of faults:")?;
            writeln!(f, "{:13}{}", "", families().iter().map(|family| format!("{family:>10}")).collect::<String>())?;
        }
        for (promise, runs) in &self.tested {
            let cell = |family: &&str| format!("{:>10}", runs.get(*family).map_or("-".to_owned(), usize::to_string));
            writeln!(f, "{promise:13}{}", families().iter().map(cell).collect::<String>())?;
        }
        for ((known, promise, kind), found) in &self.found {
            let name = known.as_ref().map_or("NEW".to_owned(), |name| format!("known as {name}"));
            writeln!(f, "\n{promise} {kind}, in {} run(s): {name}", found.runs)?;
            if !found.alone.is_empty() {
                writeln!(f, "  under {}", Vec::from_iter(found.alone.iter().cloned()).join(", "))?;
            }
            writeln!(f, "  {}", plain(&found.example))?;
        }
        if !self.trials.is_empty() {
            write!(f, "\n{}", overload::table(&self.trials))?;
        }
        let counts: Vec<String> = self.outcomes.iter().map(|(outcome, runs)| format!("{runs} {outcome}")).collect();
        writeln!(
            f,
            "\n{}: {}; {} minutes of runs without a mutant",
            self.outcome(),
            counts.join(", "),
            self.seconds / 60
        )
    }
}
