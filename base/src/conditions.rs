//! PURE. Sums up log lines that repeat: the first one is written, then one a minute with the number of repetitions, and
//! one when the condition is over.
//!
//! A condition is what one callsite reports about one subject (a peer, a group, a client). It is over when it has not
//! been reported for a while, or when the code logs a line with the target [`ENDED`].

use std::collections::BTreeMap;
use std::time::Duration;

use crate::clock::Moment;

/// Target of a line that ends a condition: all that its module reported about the same subject. The line is written
/// only if there was such a condition.
pub const ENDED: &str = "rookery::ended";
/// A condition that lasts is written this often.
pub const SUMMARY_EVERY: Duration = Duration::from_secs(60);
/// Lines of level info that are written one by one, per minute. Warnings and errors are written once.
const INFO_LINES: u64 = 4;
/// A condition that has not happened for this long is over.
const QUIET: Duration = Duration::from_secs(30);
/// Subjects that one callsite reports separately; all further subjects share one condition. The code has a fixed number
/// of callsites, so this bounds memory.
pub const MAX_SUBJECTS: usize = 32;

/// The statement that logs a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Callsite {
    /// File and line.
    pub at: &'static str,
    /// The module.
    pub module: &'static str,
}

/// The level of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    Error,
    Warn,
    Info,
}

/// A line that sums up a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The level of the condition; [`Severity::Info`] for a line about its end.
    pub severity: Severity,
    /// The line.
    pub text: String,
}

/// Conditions that last, or ended in the last minute.
#[derive(Debug, Default)]
pub struct Conditions(BTreeMap<&'static str, Reported>);

#[derive(Debug)]
struct Reported {
    module: &'static str,
    about: BTreeMap<String, Condition>,
}

#[derive(Debug)]
struct Condition {
    severity: Severity,
    /// The text of its latest report.
    text: String,
    begun: Moment,
    /// When it was last reported.
    last: Moment,
    /// When the last line was written.
    told: Moment,
    /// Reports since that line that were not written.
    times: u64,
    /// Unwritten reports before that line.
    before: u64,
    /// Reports that were written one by one.
    written: u64,
    /// The code logged its end, and it has not been reported since.
    over: bool,
    /// A line about its end was written since the last summary.
    told_over: bool,
}

impl Conditions {
    /// No conditions.
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Takes a report of `callsite` about the subject `about`. Gives whether to write its line.
    pub fn happened(
        &mut self,
        now: Moment,
        callsite: Callsite,
        severity: Severity,
        about: String,
        text: String,
    ) -> bool {
        let reported =
            self.0.entry(callsite.at).or_insert_with(|| Reported { module: callsite.module, about: BTreeMap::new() });
        let apart = reported.about.contains_key(&about) || reported.about.len() < MAX_SUBJECTS;
        // No subject has this name.
        let about = if apart { about } else { "\0others".to_owned() };
        if let Some(known) = reported.about.get_mut(&about) {
            (known.last, known.text, known.over) = (now, text, false);
            let write = severity == Severity::Info && known.written < INFO_LINES;
            *(if write { &mut known.written } else { &mut known.times }) += 1;
            return write;
        }
        let new = Condition {
            severity,
            text,
            begun: now,
            last: now,
            told: now,
            times: 0,
            before: 0,
            written: 1,
            over: false,
            told_over: false,
        };
        reported.about.insert(about, new);
        true
    }

    /// Ends what `module` reported about a subject. Gives whether to write the line that says so.
    pub fn ended(&mut self, module: &str, about: &str) -> bool {
        let reported = self.0.values_mut().filter(|reported| reported.module == module);
        let mut tell = false;
        for known in reported.filter_map(|reported| reported.about.get_mut(about)).filter(|known| !known.over) {
            known.over = true;
            if !std::mem::replace(&mut known.told_over, true) {
                // The line that says so covers these reports, too.
                known.before += std::mem::take(&mut known.times);
                tell = true;
            }
        }
        tell
    }

    /// The summaries that are due. Forgets conditions that are over.
    pub fn due(&mut self, now: Moment) -> Vec<Summary> {
        self.sum_up(now, |known| now.since(known.told) >= SUMMARY_EVERY)
    }

    /// All summaries with unwritten reports, for a process that ends.
    pub fn rest(&mut self, now: Moment) -> Vec<Summary> {
        self.sum_up(now, |known| known.times > 0)
    }

    fn sum_up(&mut self, now: Moment, due: impl Fn(&Condition) -> bool) -> Vec<Summary> {
        let mut lines = Vec::new();
        for reported in self.0.values_mut() {
            reported.about.retain(|_, known| {
                if !due(known) {
                    return true;
                }
                let over = known.over || now.since(known.last) >= QUIET;
                lines.extend(if over { known.end() } else { Some(known.last(now)) });
                !over
            });
        }
        self.0.retain(|_, reported| !reported.about.is_empty());
        lines
    }

    /// When the next summary is due.
    pub fn next(&self) -> Option<Moment> {
        let told = self.0.values().flat_map(|reported| reported.about.values()).map(|known| known.told);
        told.min().map(|told| told + SUMMARY_EVERY)
    }
}

impl Condition {
    fn last(&mut self, now: Moment) -> Summary {
        let within = now.since(self.told).as_secs().max(1);
        let within = if within == SUMMARY_EVERY.as_secs() { "minute".to_owned() } else { format!("{within} s") };
        let text = format!("still, {} in the last {within}: {}", times(self.times), self.text);
        let line = Summary { severity: self.severity, text };
        self.before += std::mem::take(&mut self.times);
        (self.told, self.told_over) = (now, false);
        line
    }

    /// No summary if every report was written, or if a line about the end was.
    fn end(&self) -> Option<Summary> {
        let all = self.written + self.before + self.times;
        let told = self.times == 0 && (self.before == 0 || self.told_over);
        (!told).then(|| {
            let seconds = self.last.since(self.begun).as_secs();
            let text = format!("over after {} in {seconds} s: {}", times(all), self.text);
            Summary { severity: Severity::Info, text }
        })
    }
}

fn times(n: u64) -> String {
    if n == 1 { "once".to_owned() } else { format!("{n} times") }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIAL: Callsite = Callsite { at: "dial.rs:1", module: "net" };

    fn at(seconds: u64) -> Moment {
        Moment(Duration::from_secs(seconds))
    }

    fn happens(all: &mut Conditions, now: u64, about: &str) -> bool {
        all.happened(at(now), DIAL, Severity::Warn, about.to_owned(), format!("{about} is away"))
    }

    fn due(all: &mut Conditions, now: u64) -> Vec<String> {
        all.due(at(now)).into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn it_is_told_when_it_begins_once_a_minute_and_when_it_is_over() {
        let mut all = Conditions::default();
        let written = (0..150).filter(|now| happens(&mut all, *now, "c")).count();
        assert_eq!(written, 1);
        assert!(happens(&mut all, 149, "b"), "another thing is another condition");
        let mut all = Conditions::default();
        let mut lines = Vec::new();
        for now in 0..400 {
            if now < 150 && happens(&mut all, now, "c") {
                lines.push((now, "begins".to_owned()));
            }
            lines.extend(due(&mut all, now).into_iter().map(|line| (now, line)));
        }
        let expected = [
            (0, "begins"),
            (60, "still, 60 times in the last minute: c is away"),
            (120, "still, 60 times in the last minute: c is away"),
            (180, "over after 150 times in 149 s: c is away"),
        ];
        assert_eq!(lines, expected.map(|(now, line)| (now, line.to_owned())));
        assert_eq!(all.next(), None, "it is forgotten");
    }

    #[test]
    fn what_happens_once_has_one_line() {
        let mut all = Conditions::default();
        assert!(happens(&mut all, 0, "c"));
        assert_eq!(all.next(), Some(at(60)));
        assert_eq!(due(&mut all, 60), [""; 0]);
        assert!(happens(&mut all, 61, "c"));
    }

    #[test]
    fn an_end_that_is_told_is_told_once_a_minute() {
        let mut all = Conditions::default();
        assert!(!all.ended("net", "c"), "nothing was wrong");
        assert!(happens(&mut all, 0, "c"));
        assert!(!all.ended("net", "b") && !all.ended("swim", "c"));
        assert!(all.ended("net", "c"));
        // It ends and begins again, every second.
        for now in 1..50 {
            assert!(!happens(&mut all, now, "c") && !all.ended("net", "c"));
        }
        assert_eq!(due(&mut all, 60), ["over after 50 times in 49 s: c is away"]);
        assert!(happens(&mut all, 61, "c") && !happens(&mut all, 62, "c") && all.ended("net", "c"));
        assert_eq!(due(&mut all, 121), [""; 0], "its end was told");
    }

    #[test]
    fn what_a_node_does_is_written_a_few_times() {
        let mut all = Conditions::default();
        let mut does =
            |now: u64| all.happened(at(now), DIAL, Severity::Info, String::new(), "a group moves".to_owned());
        assert_eq!((0..10).filter(|now| does(*now)).count(), 4);
        assert_eq!(due(&mut all, 60), ["over after 10 times in 9 s: a group moves"]);
        let mut does =
            |now: u64| all.happened(at(now), DIAL, Severity::Info, String::new(), "a group moves".to_owned());
        assert!(does(61) && does(62));
        assert_eq!(due(&mut all, 121), [""; 0]);
    }

    #[test]
    fn things_beyond_the_bound_are_one_condition() {
        let mut all = Conditions::default();
        let written = (0..1000).filter(|client| happens(&mut all, 0, &client.to_string())).count();
        assert_eq!(written, MAX_SUBJECTS + 1);
        let lines = all.rest(at(1));
        assert_eq!(lines.len(), 1);
        assert_eq!(lines[0].text, "still, 967 times in the last 1 s: 999 is away");
    }
}
