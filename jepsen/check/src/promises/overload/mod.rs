//! P16: too much load slows a cluster down, and never brings it down.

#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use super::{Finding, RECOVERY};
use crate::facts::Facts;
use crate::faults::{Span, family};
use crate::history::overload::{FAMILY, HIGHEST, Level, Measurement, QUIET_PREFIX, Usage, confirmed};
use crate::history::{Effect, Entry, Event, SECOND, Time};

/// The share of the peak throughput that must remain at ten times the capacity.
const USEFUL_SHARE: f64 = 0.8;
/// How much longer an impatient fleet may take to return than a patient one.
const RETURN_FACTOR: f64 = 1.5;
/// The bound on the 99th percentile of the quiet tenant's PUBACK latency, and on each of its HTTP publishes.
const QUIET_LATENCY: Time = SECOND;
/// A client of another broker must get in before an impatient one would give up.
const QUIET_CONNECT: Time = 5 * SECOND;
/// The bound on a call to the administration API.
const ADMINISTRATION: Time = 5 * SECOND;
/// How soon after the load the latency must be as usual.
const BACK_TO_USUAL: Time = 5 * SECOND;
/// Usage is level if it grows by at most a tenth, plus so many MiB or files.
const USAGE_SLACK: u64 = 16;

/// One part of the promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bar {
    UsefulWork,
    Return,
    QuietDisconnects,
    QuietLatency,
    QuietConnects,
    QuietRequests,
    Administration,
    Bottleneck,
    Leases,
    Exits,
    Messages,
    Recovery,
    Memory,
    Files,
    Disk,
}

impl Bar {
    /// The kind of its violations.
    fn kind(self) -> &'static str {
        match self {
            Self::UsefulWork => "collapse",
            Self::Return => "slow-return",
            Self::QuietDisconnects => "quiet-disconnected",
            Self::QuietLatency => "quiet-slow",
            Self::QuietConnects => "quiet-locked-out",
            Self::QuietRequests => "quiet-slow-http",
            Self::Administration => "slow-administration",
            Self::Bottleneck => "bottleneck-unnamed",
            Self::Leases => "lease",
            Self::Exits => "exit",
            Self::Messages => "missing",
            Self::Recovery => "slow-recovery",
            Self::Memory => "memory-grows",
            Self::Files => "files-grow",
            Self::Disk => "disk-grows",
        }
    }

    /// What is measured, and its bound.
    pub fn title(self) -> &'static str {
        match self {
            Self::UsefulWork => "useful work at 10 times the capacity (at least 0.8 of the peak)",
            Self::Return => "return at once (at most 1.5 times as long as patient clients)",
            Self::QuietDisconnects => "disconnects of the quiet tenant (0)",
            Self::QuietLatency => "99% of the quiet tenant's PUBACKs (within 1 s)",
            Self::QuietConnects => "slowest connect to another broker (within 5 s)",
            Self::QuietRequests => "slowest HTTP publish to another broker (within 1 s)",
            Self::Administration => "slowest call of an administrator (within 5 s)",
            Self::Bottleneck => "bottleneck that the metrics name with the broker (a throttled one)",
            Self::Leases => "leases lost (0)",
            Self::Exits => "nodes ended (0)",
            Self::Messages => "acknowledged messages lost (0)",
            Self::Recovery => "back to usual latency (within 5 s)",
            Self::Memory => "MiB of memory in the second and last third (level)",
            Self::Files => "open files in the second and last third (level)",
            Self::Disk => "MiB on disk in the second and last third (level)",
        }
    }
}

/// What was measured for one bar.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Figure {
    pub bar: Bar,
    pub value: String,
    /// `None` if a fault of another family may be the cause.
    pub is_met: Option<bool>,
    /// The index of the entry that shows it.
    position: usize,
}

/// The results of one overload fault.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Trial {
    pub fault: String,
    pub levels: Vec<Level>,
    #[serde(skip)]
    usage: Vec<Usage>,
    pub figures: Vec<Figure>,
    /// The index of the fault's entry.
    position: usize,
}

/// The results of each overload fault in a history.
pub fn trials(entries: &[Entry]) -> Vec<Trial> {
    trials_of(&Facts::of(entries))
}

fn trials_of(facts: &Facts<'_>) -> Vec<Trial> {
    facts.faults.spans.iter().filter(|span| family(span.kind) == FAMILY).map(|span| Trial::of(facts, span)).collect()
}

pub fn check(facts: &Facts<'_>, finding: &mut Finding) {
    for trial in trials_of(facts) {
        for Figure { bar, value, is_met, position } in trial.figures {
            finding.checked += usize::from(is_met.is_some());
            if is_met == Some(false) {
                let text = format!("{}: {}: {value}", trial.fault, bar.title());
                finding.broken(bar.kind(), [trial.position, position], text);
            }
        }
    }
}

fn seconds(time: Time) -> f64 {
    time as f64 / SECOND as f64
}

impl Trial {
    fn of(facts: &Facts<'_>, span: &Span<'_>) -> Self {
        let mut trial = Self {
            fault: span.kind.to_owned(),
            levels: Vec::new(),
            usage: Vec::new(),
            figures: Vec::new(),
            position: span.position,
        };
        let mut exits = Vec::new();
        for (position, event) in facts.events().skip(span.position) {
            match event {
                Event::Measured { fault, measurement } if *fault == span.number => trial.measure(measurement, position),
                Event::Exited { .. } if facts.time(position) <= span.until => exits.push(position),
                _ => {}
            }
        }
        trial.add_count(Bar::Exits, &exits);
        trial.add_useful_work();
        trial.add_growth();
        trial.add_quiet_tenant(facts, span);
        trial.figures.sort_by_key(|figure| figure.bar);

        let nearby = facts.faults.between(span.from.saturating_sub(RECOVERY), span.until);
        for other in nearby.filter(|other| family(other.kind) != FAMILY) {
            for figure in &mut trial.figures {
                let still_holds =
                    figure.bar == Bar::Messages || (figure.bar == Bar::Exits && other.effect != Effect::Failing);
                if !still_holds {
                    figure.is_met = None;
                }
            }
        }
        trial
    }

    fn add(&mut self, bar: Bar, is_met: bool, value: String, position: usize) {
        self.figures.push(Figure { bar, value, is_met: Some(is_met), position });
    }

    /// Adds a bar that allows none of these entries.
    fn add_count(&mut self, bar: Bar, positions: &[usize]) {
        let first = positions.first().copied().unwrap_or(self.position);
        self.add(bar, positions.is_empty(), positions.len().to_string(), first);
    }

    fn measure(&mut self, measurement: &Measurement, position: usize) {
        match *measurement {
            Measurement::Level(level) => self.levels.push(level),
            Measurement::Repeated(level) => {
                if let Some(best) = self.levels.iter_mut().max_by(|a, b| a.useful.total_cmp(&b.useful)) {
                    *best = Level { useful: confirmed(best.useful, level.useful), ..level };
                }
            }
            Measurement::Return { devices, served, took, .. } if served < devices => {
                self.add(Bar::Return, false, format!("{served} of {devices} in {:.0} s", seconds(took)), position);
            }
            Measurement::Return { took, patient, .. } => {
                let factor = seconds(took) / seconds(patient);
                let value = format!("{factor:.2} of {:.0} s", seconds(patient));
                self.add(Bar::Return, factor <= RETURN_FACTOR, value, position);
            }
            Measurement::Recovery { took, gave_up } => {
                let value = format!("{}{:.1} s", if gave_up { "over " } else { "" }, seconds(took));
                self.add(Bar::Recovery, !gave_up && took <= BACK_TO_USUAL, value, position);
            }
            Measurement::Audit { acknowledged, missing } => {
                self.add(Bar::Messages, missing == 0, format!("{missing} of {acknowledged}"), position);
            }
            Measurement::QuietConnect(took) => {
                self.add(Bar::QuietConnects, took <= QUIET_CONNECT, format!("{:.1} s", seconds(took)), position);
            }
            Measurement::QuietRequest(took) => {
                self.add(Bar::QuietRequests, took <= QUIET_LATENCY, format!("{:.2} s", seconds(took)), position);
            }
            Measurement::Administration(took) => {
                self.add(Bar::Administration, took <= ADMINISTRATION, format!("{:.1} s", seconds(took)), position);
            }
            Measurement::Bottleneck(ref named) => {
                self.add(Bar::Bottleneck, named.is_some(), named.as_deref().unwrap_or("none").to_owned(), position);
            }
            Measurement::Usage(usage) => self.usage.push(usage),
            Measurement::LeasesLost(count) => self.add(Bar::Leases, count == 0, count.to_string(), position),
        }
    }

    fn add_useful_work(&mut self) {
        let Some((last, earlier)) = self.levels.split_last() else { return };
        let capacity = earlier.iter().map(|level| level.useful).fold(0.0, f64::max);
        // A run that ended early has not reached the highest load.
        if earlier.is_empty() || (last.offered / capacity).round() < HIGHEST {
            return;
        }
        let peak = capacity.max(last.useful);
        let share = if peak > 0.0 { last.useful / peak } else { 0.0 };
        self.add(Bar::UsefulWork, share >= USEFUL_SHARE, format!("{share:.2} of {peak:.0}/s"), self.position);
    }

    /// Compares peaks, because logs grow and are cut in turns. The first third is for caches and logs to fill.
    fn add_growth(&mut self) {
        let thirds = self.usage.rchunks_exact((self.usage.len() / 3).max(1));
        let peaks: Vec<Usage> =
            thirds.map(|third| third.iter().copied().fold(Usage::default(), Usage::highest)).collect();
        let [last, second, ..] = peaks[..] else { return };
        for (bar, before, after) in [
            (Bar::Memory, second.memory_mib, last.memory_mib),
            (Bar::Files, second.files, last.files),
            (Bar::Disk, second.disk_mib, last.disk_mib),
        ] {
            self.add(
                bar,
                after <= before + before / 10 + USAGE_SLACK,
                format!("{before}, then {after}"),
                self.position,
            );
        }
    }

    fn add_quiet_tenant(&mut self, facts: &Facts<'_>, span: &Span<'_>) {
        let is_during = |position: usize| (span.from..=span.until).contains(&facts.time(position));
        let disconnects: Vec<usize> = facts
            .connections
            .values()
            .filter(|it| it.client.starts_with(QUIET_PREFIX) && it.admitted().is_some() && it.disconnected.is_none())
            .filter_map(|it| it.closed.map(|(position, _)| position))
            .filter(|position| is_during(*position))
            .collect();
        self.add_count(Bar::QuietDisconnects, &disconnects);

        let mut latencies: Vec<(Time, usize)> = facts
            .messages
            .values()
            .filter(|it| is_during(it.sent) && facts.client(it.conn).starts_with(QUIET_PREFIX))
            .map(|it| (it.acknowledged.map_or(Time::MAX, |puback| facts.time(puback) - facts.time(it.sent)), it.sent))
            .collect();
        latencies.sort_unstable();
        match latencies.iter().rev().nth(latencies.len() / 100) {
            Some(&(Time::MAX, sent)) => self.add(Bar::QuietLatency, false, "never".to_owned(), sent),
            Some(&(latency, sent)) => {
                self.add(Bar::QuietLatency, latency <= QUIET_LATENCY, format!("{:.2} s", seconds(latency)), sent);
            }
            None if span.until - span.from > QUIET_LATENCY => {
                self.add(Bar::QuietLatency, false, "nothing sent".to_owned(), span.position);
            }
            None => {}
        }
    }
}
