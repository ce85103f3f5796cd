//! A verdict in which violations of one kind are counted, with the smallest one as their example.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use rookery_check::history::{Entry, SECOND, Setup};
use rookery_check::{Finding, Outcome, Promise, Trial, Verdict, Violation, Wait, longest_waits, trials};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Summary {
    pub outcome: Outcome,
    pub reasons: Vec<String>,
    #[serde(flatten)]
    pub setup: Setup,
    pub seconds: u64,
    pub faults: BTreeSet<String>,
    pub results: Vec<Row>,
    #[serde(default)]
    pub overload: Vec<Trial>,
    #[serde(default)]
    pub failovers: Vec<Wait>,
}

/// The result for one promise.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Row {
    pub promise: Promise,
    pub checked: usize,
    pub undecided: usize,
    pub violations: Vec<Group>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Group {
    pub kind: String,
    /// The name of the known violation.
    pub known: Option<String>,
    pub count: usize,
    /// Of the example: what is wrong, the faults at the time, and the lines of the history that show it.
    pub example: String,
    pub during: BTreeSet<String>,
    pub lines: Vec<usize>,
}

impl Summary {
    pub fn of(entries: &[Entry], verdict: &Verdict) -> Self {
        let Verdict { outcome, reasons, setup, faults, findings } = verdict.clone();
        let seconds = entries.last().map_or(0, |last| last.at / SECOND);
        Self {
            outcome,
            reasons,
            setup,
            seconds,
            faults,
            results: findings.iter().map(Row::of).collect(),
            overload: trials(entries),
            failovers: longest_waits(entries),
        }
    }

    pub fn groups(&self) -> impl Iterator<Item = (Promise, &Group)> {
        self.results.iter().flat_map(|row| row.violations.iter().map(|group| (row.promise, group)))
    }
}

impl Row {
    fn of(finding: &Finding) -> Self {
        let mut kinds: BTreeMap<_, Vec<&Violation>> = BTreeMap::new();
        for violation in &finding.violations {
            kinds.entry((violation.known.clone(), violation.kind)).or_default().push(violation);
        }
        let size =
            |it: &&&Violation| (it.during.len(), it.evidence.last().zip(it.evidence.first()).map(|(a, b)| a - b));
        let group = |((known, kind), all): ((_, &str), Vec<&Violation>)| {
            let smallest = all.iter().min_by_key(size)?;
            let lines = smallest.evidence.iter().map(|index| index + 1).collect();
            let (example, during) = (smallest.text.clone(), smallest.during.clone());
            Some(Group { kind: kind.to_owned(), known, count: all.len(), example, during, lines })
        };
        let violations = kinds.into_iter().filter_map(group).collect();
        Self { promise: finding.promise, checked: finding.checked, undecided: finding.undecided, violations }
    }

    /// `BROKEN`, `known`, `unknown`, `held` or `not tested`.
    pub fn state(&self) -> &'static str {
        match self {
            _ if self.violations.iter().any(|group| group.known.is_none()) => "BROKEN",
            _ if !self.violations.is_empty() => "known",
            Self { undecided: 1.., .. } => "unknown",
            Self { checked: 1.., .. } => "held",
            _ => "not tested",
        }
    }
}

/// Text for a terminal. What nodes have said may contain control characters.
pub fn plain(text: &str) -> String {
    text.chars().map(|it| if it.is_control() { it.escape_default().to_string() } else { it.to_string() }).collect()
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for row in self.results.iter().filter(|row| row.checked > 0 || row.state() != "not tested") {
            writeln!(f, "{:13}{:8}{:>8} checks  {}", row.promise, row.state(), row.checked, row.promise.title())?;
            for group in &row.violations {
                let known = group.known.as_ref().map(|name| format!(" (known: {name})")).unwrap_or_default();
                writeln!(f, "{:13}{} x {}{known}: {}", "", group.count, group.kind, plain(&group.example))?;
            }
        }
        for line in super::overload::table(&self.overload).lines() {
            writeln!(f, "{}", plain(line))?;
        }
        if !self.failovers.is_empty() {
            let waits = Vec::from_iter(self.failovers.iter().map(|wait| (wait.time / 1000).to_string()));
            writeln!(f, "longest wait at the other nodes after each kill-one, ms: {}", waits.join(" "))?;
        }
        writeln!(f, "{}", self.outcome)?;
        self.reasons.iter().try_for_each(|reason| writeln!(f, "  {}", plain(reason)))
    }
}
