//! The charts of a report.

use std::collections::{BTreeMap, BTreeSet};

use rookery_check::history::hubs::Step;
use rookery_check::history::{Entry, Event, Node, SECOND, Time};
use rookery_check::{Span, spans};

use super::chart::{Chart, describe};
use super::nodes;
use super::summary::Summary;
use crate::monitor::{NO_ANSWER, NO_MEMBER};

const ROW: f64 = 20.0;
const HEIGHT: f64 = 140.0;

pub struct Plots<'a> {
    entries: &'a [Entry],
    faults: Vec<Span<'a>>,
    end: Time,
}

impl<'a> Plots<'a> {
    pub fn of(entries: &'a [Entry]) -> Self {
        Self { entries, faults: spans(entries), end: entries.last().map_or(0, |last| last.at) }
    }

    fn chart(&self, height: f64) -> Chart {
        Chart::new(self.end, height, &self.faults)
    }

    /// A row for each kind of fault, and one for each kind of violation with the entries of its example.
    pub fn timeline(&self, summary: &Summary) -> String {
        let kinds: BTreeSet<&str> = self.faults.iter().map(|fault| fault.kind).collect();
        let mut chart = self.chart(ROW * (kinds.len() + summary.groups().count()).max(1) as f64);
        let mut rows = (0..).map(|row| ROW * f64::from(row));
        for (kind, y) in kinds.into_iter().zip(&mut rows) {
            chart.label(y + ROW / 2.0, kind);
            for fault in self.faults.iter().filter(|fault| fault.kind == kind) {
                chart.bar(fault.from, fault.until, y + 2.0, ROW - 4.0, "fault", &describe(fault));
                let text = nodes(fault.nodes);
                if chart.x(fault.until) - chart.x(fault.from) > 6.5 * text.len() as f64 {
                    chart.text(fault.from, y + ROW / 2.0, &text);
                }
            }
        }
        for ((promise, group), y) in summary.groups().zip(rows) {
            chart.label(y + ROW / 2.0, &format!("{promise} {}", group.kind.split('-').next().unwrap_or_default()));
            let times: Vec<Time> = group.lines.iter().map(|line| self.entries[line - 1].at).collect();
            let (from, until) = (times.first().copied().unwrap_or(0), times.last().copied().unwrap_or(0));
            let class = if group.known.is_some() { "warn" } else { "bad" };
            chart.bar(from, until.max(from + self.end / 300), y + 6.0, ROW - 12.0, class, &group.example);
        }
        chart.finish(
            "Faults",
            &[("fault", "fault"), ("bad", "smallest violation"), ("warn", "smallest known violation")],
        )
    }

    /// What each node says of itself, and who leads the metadata.
    pub fn members(&self) -> String {
        let mut states: BTreeMap<Node, Vec<(Time, &str)>> = BTreeMap::new();
        let (mut leaders, mut views) = (Vec::new(), BTreeMap::new());
        for Entry { at, event } in self.entries {
            match event {
                Event::Ready { node, said, .. } => states.entry(*node).or_default().push((*at, said)),
                Event::Status { node, leader, .. } => {
                    states.entry(*node).or_default();
                    views.insert(*node, *leader);
                    let agreed = most_named(views.values().copied());
                    if leaders.last().is_none_or(|(_, last)| *last != agreed) {
                        leaders.push((*at, agreed));
                    }
                }
                _ => {}
            }
        }
        let mut chart = self.chart(ROW * states.len().max(1) as f64);
        for (row, (node, states)) in (0..).zip(&states) {
            let y = ROW * f64::from(row);
            chart.label(y + ROW / 2.0, &format!("node {node}"));
            for (from, until, said) in self.lasting(states) {
                let class = match said {
                    NO_MEMBER => continue,
                    "ready" => "good",
                    NO_ANSWER => "silent",
                    _ if said.starts_with("ready") => "warn",
                    _ => "bad",
                };
                chart.bar(from, until, y + 2.0, ROW - 4.0, class, said);
            }
            for (from, until, _) in self.lasting(&leaders).filter(|(.., leader)| *leader == Some(*node)) {
                chart.bar(from, until, y + ROW / 2.0 - 2.0, 4.0, "leader", "leads the metadata");
            }
        }
        let legend =
            [("good", "ready"), ("warn", "serves some client IDs"), ("bad", "not ready"), ("silent", "no answer")];
        chart.finish("Members", &[&legend[..], &[("leader", "metadata leader")]].concat())
    }

    /// Each state with the time until the next one.
    fn lasting<T: Copy>(&self, states: &[(Time, T)]) -> impl Iterator<Item = (Time, Time, T)> {
        let ends = states.iter().skip(1).map(|(at, _)| *at).chain([self.end]);
        states.iter().zip(ends).map(|((from, state), until)| (*from, until, *state))
    }

    /// How many shards each node leads, by its own word.
    pub fn shards(&self) -> String {
        let led = |event: &Event| match event {
            Event::Status { node, shards, .. } => {
                Some((*node, shards.iter().filter(|it| **it == Some(*node)).count() as u64))
            }
            _ => None,
        };
        self.per_node("Shards that each node leads", "", led)
    }

    pub fn memory(&self) -> String {
        self.per_node("Memory", " MiB", |event| {
            if let Event::Memory { node, mib } = event { Some((*node, *mib)) } else { None }
        })
    }

    fn per_node(&self, heading: &str, unit: &str, value: impl Fn(&Event) -> Option<(Node, u64)>) -> String {
        let mut series: BTreeMap<Node, Vec<(Time, u64)>> = BTreeMap::new();
        for Entry { at, event } in self.entries {
            value(event).into_iter().for_each(|(node, value)| series.entry(node).or_default().push((*at, value)));
        }
        let Some(most) = series.values().flatten().map(|(_, value)| *value).max() else { return String::new() };
        let (mut chart, top) = self.scaled(HEIGHT * 0.6, most, unit);
        let names: Vec<_> = series.keys().map(|node| (format!("n{}", node % 8), format!("node {node}"))).collect();
        for (values, (class, _)) in series.values().zip(&names) {
            let steps =
                self.lasting(values).flat_map(|(from, until, value)| [from, until].map(|at| (at, value as f64 / top)));
            chart.line(class, steps);
        }
        chart.finish(heading, &names.iter().map(|(class, name)| (class.as_str(), name.as_str())).collect::<Vec<_>>())
    }

    /// A chart from 0 to a round number above `most`, and that number.
    fn scaled(&self, height: f64, most: u64, unit: &str) -> (Chart, f64) {
        let mut rounds = (0..19).flat_map(|power| [2, 4, 6, 10].map(|it| it * 10u64.pow(power)));
        let (top, mut chart) = (rounds.find(|top| *top >= most).unwrap_or(most), self.chart(height));
        [0, 1, 2].into_iter().for_each(|half| chart.grid(half as f64 / 2.0, &format!("{}{unit}", top * half / 2)));
        (chart, top as f64)
    }

    /// How long each publish, call and probe took, from 0.1 ms to 100 s.
    pub fn latency(&self) -> String {
        let (mut began, mut dots) = (BTreeMap::new(), [const { Vec::new() }; 3]);
        for Entry { at, event } in self.entries {
            let (from, class) = match event {
                Event::Publish { message: number, .. } | Event::Call { call: number, .. } => {
                    began.entry(*number).or_insert(*at);
                    continue;
                }
                Event::Puback { message: number, .. } | Event::Answer { call: number, .. } => {
                    (began.remove(number).unwrap_or(*at), if event.is_success() { 1 } else { 2 })
                }
                Event::Probe { began, failure, .. } => (*began, if failure.is_none() { 0 } else { 2 }),
                _ => continue,
            };
            dots[class].push((from, ((at.saturating_sub(from).max(1) as f64).log10() - 2.0) / 6.0));
        }
        let mut chart = self.chart(HEIGHT * 1.3);
        for (step, label) in (0..).zip(["0.1 ms", "1 ms", "10 ms", "100 ms", "1 s", "10 s", "100 s"]) {
            chart.grid(f64::from(step) / 6.0, label);
        }
        let legend = [("n1", "probe"), ("good", "publish or call"), ("bad", "failed")];
        legend.iter().zip(dots).for_each(|((class, _), dots)| chart.dots(class, dots));
        chart.finish("Latency", &legend)
    }

    pub fn rate(&self) -> String {
        let mut counts = vec![[0; 3]; (self.end / SECOND + 1).min(100_000) as usize];
        for Entry { at, event } in self.entries {
            let class = match event {
                _ if event.is_success() => 0,
                Event::Receive { .. } | Event::Pushed { .. } | Event::Hub { step: Step::Got { .. }, .. } => 1,
                Event::Puback { .. } | Event::Answer { .. } | Event::Probe { failure: Some(_), .. } => 2,
                Event::Connack { code: 1.., .. } => 2,
                _ => continue,
            };
            counts.get_mut((at / SECOND) as usize).into_iter().for_each(|counts| counts[class] += 1);
        }
        // Deliveries come in bursts at the end, which would flatten the rest.
        let mut peaks: Vec<u64> = counts.iter().map(|counts| counts.iter().copied().max().unwrap_or(0)).collect();
        peaks.sort_unstable();
        let (mut chart, top) = self.scaled(HEIGHT, peaks[peaks.len() * 9 / 10], "/s");
        let legend = [("good", "acknowledged"), ("n1", "delivered"), ("bad", "refused or failed")];
        for (place, (class, _)) in legend.iter().enumerate() {
            chart.line(class, (0..).zip(&counts).map(|(second, counts)| (second * SECOND, counts[place] as f64 / top)));
        }
        chart.finish("Rate", &legend)
    }
}

/// The node that most views name.
fn most_named(views: impl Iterator<Item = Option<Node>>) -> Option<Node> {
    let mut counts: BTreeMap<Node, usize> = BTreeMap::new();
    views.flatten().for_each(|node| *counts.entry(node).or_default() += 1);
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(node, _)| node)
}
