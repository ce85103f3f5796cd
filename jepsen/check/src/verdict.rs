//! The outcome of a run.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::history::{Entry, Event, Setup};
use crate::known::Known;
use crate::promises::{Finding, check};

/// A promise counts as tested after so many checks, and a run after so many successes since its last fault began.
const ENOUGH: usize = 5;

/// How a run ended. Later variants outweigh earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// Each promise held, but for known violations.
    Ok,
    /// No promise was broken, but a fault was skipped, or the history does not decide everything.
    Unknown,
    /// The suite could not do its work.
    HarnessFailure,
    /// A promise was broken, or too little succeeded to test it.
    Failed,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ok => "ok",
            Self::Unknown => "unknown",
            Self::HarnessFailure => "harness failure",
            Self::Failed => "failed",
        })
    }
}

/// What a history shows.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    /// The outcome.
    pub outcome: Outcome,
    /// Why the outcome is not `ok`.
    pub reasons: Vec<String>,
    /// What the run was asked to do.
    pub setup: Setup,
    /// The kinds of faults that were injected.
    pub faults: BTreeSet<String>,
    /// The findings for each promise.
    pub findings: Vec<Finding>,
}

impl Verdict {
    /// Judges a history. The violations that `known` explains are marked, and do not fail the run.
    pub fn of(entries: &[Entry], known: &[Known]) -> Self {
        let mut findings = check(entries);
        for Finding { promise, violations, .. } in &mut findings {
            for violation in violations {
                violation.known = known.iter().find(|it| it.explains(*promise, violation)).map(|it| it.name.clone());
            }
        }
        let events = || entries.iter().map(|entry| &entry.event);
        let setup = events().find_map(|event| if let Event::Begin(it) = event { Some(*it.clone()) } else { None });
        let faults = crate::spans(entries).iter().map(|span| span.kind.to_owned()).collect();
        let (outcome, reasons, setup) = (Outcome::Ok, Vec::new(), setup.unwrap_or_default());
        let mut verdict = Self { outcome, reasons, setup, faults, findings };
        let mut reasons = verdict.broken();
        match events().find_map(|event| if let Event::HarnessFailed { error } = event { Some(error) } else { None }) {
            Some(error) => reasons.push((Outcome::HarnessFailure, error.clone())),
            None if events().any(|event| *event == Event::Drained) => reasons.extend(verdict.untested(entries)),
            None => reasons.push((Outcome::Unknown, "the run ended before its clients were done".to_owned())),
        }
        let skipped = |(fault, why): &(String, String)| (Outcome::Unknown, format!("{fault} was skipped: {why}"));
        reasons.extend(verdict.setup.skipped.iter().map(skipped));
        verdict.outcome = reasons.iter().map(|(outcome, _)| *outcome).max().unwrap_or(Outcome::Ok);
        verdict.reasons = reasons.into_iter().map(|(_, reason)| reason).collect();
        verdict
    }

    fn broken(&self) -> Vec<(Outcome, String)> {
        let first = |finding: &Finding| {
            let violation = finding.violations.iter().find(|violation| violation.known.is_none())?;
            Some((Outcome::Failed, format!("{}: {}", finding.promise, violation.text)))
        };
        self.findings.iter().filter_map(first).collect()
    }

    fn untested(&self, entries: &[Entry]) -> Vec<(Outcome, String)> {
        let mut reasons = Vec::new();
        for Finding { promise, checked, undecided, .. } in &self.findings {
            if self.setup.promises.contains(promise) && *checked < ENOUGH {
                reasons.push((Outcome::Failed, format!("{promise}: too little succeeded, only {checked} checks")));
            } else if *undecided > 0 {
                reasons.push((Outcome::Unknown, format!("{promise}: {undecided} cases could not be decided")));
            }
        }
        let last = entries.iter().rev().take_while(|entry| !matches!(entry.event, Event::Fault { .. }));
        let successes = last.filter(|entry| entry.event.is_success()).count();
        if successes < ENOUGH {
            reasons
                .push((Outcome::Failed, format!("only {successes} operations succeeded after the last fault began")));
        }
        reasons
    }
}
