//! The runs of each suite, and what each must show.

use std::collections::BTreeMap;

use rookery_check::{Known, Outcome, Promise, family};

use crate::dice::Dice;
use crate::nemesis::{FAULTS, Fault, families};
use crate::overload::Load;
use crate::report::Summary;
use crate::workloads::Workload;

/// Each mutant, the promise that it breaks, and a run that shows it.
const MUTANTS: [(&str, Promise, &str); 6] = [
    ("skip-lease-check", Promise::P13, "--workload minority,takeover --faults partition-one --hold 10"),
    ("drop-barrier", Promise::P8, "--workload subscribe --faults network-delay --hold 4"),
    ("forget-revocation", Promise::P2, "--workload revoke --faults none"),
    ("pass-hook-on-timeout", Promise::P11, "--workload hook --faults server-slow --hold 14"),
    ("skip-sync", Promise::P9, "--workload retained --faults power-all --hold 0"),
    ("acknowledge-before-sync", Promise::P5, "--workload queue --faults power-all --hold 0"),
];
/// The mutant of P16. A slow disk limits a debug build as it does an optimized one, which a CPU quota would not.
const OVERLOAD_MUTANT: &str = "--mutant admit-everything --faults overload-bulk --nodes 1 --regions 1";
const MUTANT_SHAPE: &str = "--nodes 3 --regions 1 --start formed --sessions 10 --rate 40 --time 4 --seed 1";

/// Short runs with five nodes. The load is light and the shards are few, because CI runs them with a debug build on two cores.
const QUICK: [&str; 2] = [
    "--workload metadata,takeover,live,subscribe,will,link --faults kill-one,partition-one --regions 3 --start grown --hold 7 --seed 1",
    "--workload revoke,retained,hook,ingest,queue,qos2,shared,named,jobs --one-broker --faults power-all,members-replace --regions 1 --start formed --hold 1 --seed 2",
];

/// The runs of the workload `hubs`, which no sweep has.
const HUBS: [&str; 5] = [
    "--faults kill --regions 3 --sessions 300",
    "--faults stop --regions 1 --sessions 3000",
    "--faults pause --regions 1 --sessions 300",
    "--faults partition --regions 3 --sessions 300",
    "--faults kill,stop,pause,partition --regions 1 --sessions 1000",
];

/// Moves and restores of brokers, with kills and partitions.
const MOVES: [&str; 4] = [
    "--workload all --one-broker --faults move+kill-one,move+kill-all,move+partition-one --nodes 3 --regions 1",
    "--workload queue,qos2,order,retained,will,shared,named,jobs --one-broker --faults move+kill-one,move+partition-region \
        --nodes 8 --home serve",
    "--workload restore,queue --faults kill,partition,move --nodes 5 --regions 3",
    "--workload restore,queue --faults kill,partition,power --nodes 3 --regions 1 --home stop",
];

/// Crashes in one region, under a load that leaves the machine time to spare.
const FAILOVER: &str = "--workload live,queue,qos2,retained,will,subscribe --faults kill-one --failover-ms 500 --regions 1 \
    --start formed --sessions 100 --rate 20 --hold 3 --time 90";

/// Kills and partitions at the height of an overload.
const MIXED_OVERLOAD: [&str; 5] = [
    "--faults overload-storm+partition-one --tls --nodes 3 --regions 1",
    "--faults overload-storm+kill-one --nodes 3 --regions 1",
    "--faults overload-bulk+kill-all --nodes 3 --regions 1",
    "--faults overload-retained+partition-one --nodes 3 --regions 1",
    "--faults overload-queued+partition-region --nodes 5 --regions 3",
];
const OVERLOAD_SHAPE: &str = "--workload quiet --start formed --sessions 1 --time 1 --seed 1";

/// A sweep begins with five nodes in three regions, formed or grown. Each fault lasts long enough for the cluster to have
/// to serve again.
const FIRST_SHAPE: &str = "--nodes 5 --regions 3 --hold 22 --time 15";
/// The families of faults that every cluster meets. A sweep begins with them.
const EVERYDAY: [&str; 4] = ["kill", "stop", "partition", "members"];

/// What a run must show.
pub enum Expectation {
    /// Its outcome is `ok`.
    Ok,
    /// It breaks this promise.
    Broken(Promise),
    /// It has these known violations, and is `ok` otherwise.
    Known(Vec<(Promise, String)>),
}

pub struct Case {
    /// The arguments of `run`, with spaces between them.
    pub arguments: String,
    pub expectation: Expectation,
}

impl Case {
    fn ok(arguments: String) -> Self {
        Self { arguments, expectation: Expectation::Ok }
    }

    /// The outcome of the case, with the reasons if it is not `ok`.
    pub fn judge(&self, summary: &Summary) -> (Outcome, Vec<String>) {
        let own = (summary.outcome, summary.reasons.clone());
        let is_decided = matches!(summary.outcome, Outcome::Ok | Outcome::Failed);
        match &self.expectation {
            Expectation::Broken(promise)
                if summary.groups().any(|(it, group)| it == *promise && group.known.is_none()) =>
            {
                (Outcome::Ok, Vec::new())
            }
            Expectation::Broken(promise) if is_decided => {
                (Outcome::Failed, [vec![format!("the mutant was not caught breaking {promise}")], own.1].concat())
            }
            Expectation::Known(violations) if summary.outcome == Outcome::Ok => {
                let occurs = |(promise, kind): &&(Promise, String)| {
                    summary.groups().any(|(it, group)| it == *promise && group.kind == *kind)
                };
                let gone = |(promise, kind): &(Promise, String)| {
                    format!("{promise} {kind} no longer occurs; remove it from jepsen/known.toml")
                };
                let gone: Vec<String> = violations.iter().filter(|violation| !occurs(violation)).map(gone).collect();
                (if gone.is_empty() { Outcome::Ok } else { Outcome::Failed }, gone)
            }
            _ => own,
        }
    }
}

pub fn mutants() -> impl Iterator<Item = Case> {
    MUTANTS
        .into_iter()
        .map(|(name, promise, run)| Case {
            arguments: format!("--mutant {name} {run} {MUTANT_SHAPE}"),
            expectation: Expectation::Broken(promise),
        })
        .chain([Case {
            arguments: format!("{OVERLOAD_MUTANT} {OVERLOAD_SHAPE}"),
            expectation: Expectation::Broken(Promise::P16),
        }])
}

pub fn known(violations: Vec<Known>) -> impl Iterator<Item = Case> {
    let case = |known: Known| Some(Case { arguments: known.shown_by?, expectation: Expectation::Known(known.breaks) });
    violations.into_iter().filter_map(case)
}

pub fn quick() -> impl Iterator<Item = Case> {
    QUICK.into_iter().map(|run| Case::ok(format!("{run} --nodes 5 --shards 5 --sessions 20 --rate 4 --time 10")))
}

pub fn hubs(seed: u64) -> impl Iterator<Item = Case> {
    HUBS.into_iter().map(move |run| Case::ok(format!("--workload hubs {run} --nodes 5 --time 60 --seed {seed}")))
}

pub fn moves(seed: u64) -> impl Iterator<Item = Case> {
    MOVES.into_iter().map(move |run| Case::ok(format!("{run} --sessions 300 --time 90 --seed {seed}")))
}

/// The first run may lose no usage at all.
pub fn usage(seed: u64) -> impl Iterator<Item = Case> {
    let run = move |faults| {
        Case::ok(format!("--workload usage --faults {faults} --nodes 5 --sessions 1 --time 180 --seed {seed}"))
    };
    ["stop,partition", "kill-one,power-one,stop-one"].into_iter().map(run)
}

pub fn failover(seed: u64) -> impl Iterator<Item = Case> {
    [3, 5].into_iter().map(move |nodes| Case::ok(format!("{FAILOVER} --nodes {nodes} --seed {seed}")))
}

/// Each load on a new cluster, so that one collapse does not spoil the next measurement.
pub fn overload(loads: &[Load], options: &str) -> impl Iterator<Item = Case> {
    loads.iter().map(move |load| Case::ok(format!("--faults overload-{} {options} {OVERLOAD_SHAPE}", load.name())))
}

pub fn mixed_overload() -> impl Iterator<Item = Case> {
    MIXED_OVERLOAD
        .into_iter()
        .map(|run| Case::ok(format!("{run} --workload qos2,retained,will --hold 12 {OVERLOAD_SHAPE}")))
}

/// Runs without end. In each round, all workloads meet each fault alone. From the second round on, the seed chooses the
/// shape, and each run is followed by a mix of a few workloads and faults.
pub fn sweep(seed: u64) -> impl Iterator<Item = Case> {
    let dice = Dice::new(seed, "sweep");
    (0..).flat_map(move |round| {
        let mut cases = Vec::new();
        for fault in by_turns(&dice) {
            let shape = match (family(fault.name), round) {
                // Sessions must go on elsewhere, which gets harder with each session.
                ("stop" | "members", 0) => format!("{FIRST_SHAPE} --sessions 5000"),
                (_, 0) => format!("{FIRST_SHAPE} --sessions 300"),
                _ if dice.one_in(3) => format!("--time 40 --home {}", dice.choose(&["stop", "serve", "survive"])),
                _ => "--time 40".to_owned(),
            };
            cases.push(format!("--workload all --faults {} {shape}", fault.name));
            cases.extend((round > 0).then(|| mix(&dice)));
        }
        cases
            .into_iter()
            .map(|case| Case::ok(format!("{case} --seed {}", dice.number(0..1_000_000))))
            .collect::<Vec<_>>()
    })
}

/// All faults but overload. The families take turns, so that a short sweep meets many. The everyday ones have three turns first.
fn by_turns(dice: &Dice) -> Vec<Fault> {
    let mut turns: BTreeMap<&str, usize> = BTreeMap::new();
    let mut faults = dice.shuffled(FAULTS.into_iter().filter(|fault| !fault.is_overload()));
    faults.sort_by_cached_key(|fault| {
        let turn = *turns.entry(family(fault.name)).and_modify(|turn| *turn += 1).or_default();
        if EVERYDAY.contains(&family(fault.name)) { turn } else { turn + 3 }
    });
    faults
}

fn mix(dice: &Dice) -> String {
    let mut faults = dice.shuffled(families().into_iter().filter(|family| !["upgrade", "overload"].contains(family)));
    faults.truncate(dice.number(2..5) as usize);
    let mut workloads =
        dice.shuffled(Workload::each().filter(|it| *it != Workload::Ingest || !faults.contains(&"disk")));
    workloads.truncate(dice.number(1..5) as usize);
    if faults.contains(&"server") && !workloads.iter().any(|workload| workload.has_server()) {
        workloads.push(dice.choose(&[Workload::Hook, Workload::Push]));
    }
    let workloads: Vec<String> = workloads.into_iter().map(Workload::name).collect();
    let sharing = if dice.one_in(2) { " --one-broker" } else { "" };
    format!("--workload {}{sharing} --faults {} --time 60", workloads.join(","), faults.join(","))
}

#[cfg(test)]
mod tests {
    use clap::{Parser, ValueEnum};
    use rookery_check::Verdict;

    use super::*;
    use crate::commands::known_violations;
    use crate::options::RunOptions;

    #[test]
    fn every_case_is_a_valid_run() {
        let overloads = overload(Load::value_variants(), "").chain(mixed_overload());
        let fixed = quick().chain(mutants()).chain(hubs(1)).chain(usage(1)).chain(failover(1)).chain(overloads);
        for case in fixed.chain(moves(1)).chain(known(known_violations())).chain(sweep(1).take(500)) {
            let options =
                RunOptions::try_parse_from(["run"].into_iter().chain(case.arguments.split_whitespace())).unwrap();
            options
                .plan(options.seed.unwrap(), |_| Ok(()))
                .unwrap_or_else(|error| panic!("{}: {error}", case.arguments));
        }
    }

    #[test]
    fn known_violations_name_faults_that_exist() {
        for fault in known_violations().iter().flat_map(|known| &known.during) {
            assert!(families().contains(&fault.as_str()) || FAULTS.iter().any(|it| it.name == fault), "{fault}");
        }
    }

    #[test]
    fn a_known_violation_that_is_not_rare_has_a_run_that_shows_it() {
        assert!(known_violations().iter().all(|known| known.breaks.is_empty() == known.shown_by.is_none()));
    }

    #[test]
    fn a_run_without_violations_fails_a_mutant_and_a_known_violation() {
        let clean = Summary { outcome: Outcome::Ok, reasons: Vec::new(), ..Summary::of(&[], &Verdict::of(&[], &[])) };
        let outcome = |expectation| Case { arguments: String::new(), expectation }.judge(&clean).0;
        assert_eq!(outcome(Expectation::Ok), Outcome::Ok);
        assert_eq!(outcome(Expectation::Broken(Promise::P1)), Outcome::Failed);
        assert_eq!(outcome(Expectation::Known(vec![(Promise::P5, "lost".into())])), Outcome::Failed);
    }
}
