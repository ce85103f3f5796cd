//! Whole nodes on simulated machines, in one thread, from one seed: docs/internals/simulator.md.

mod client;
mod judge;
mod machine;
mod moves;
mod nemesis;
mod net;
mod operator;
mod process;
mod random;
mod replicas;
mod rng;
mod scenarios;
mod tasks;
mod time;
mod trace;
mod workloads;
mod world;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::judge::Summary;
use crate::process::{number, own_seed, this_test};
use crate::random::Plan;
use crate::world::World;

/// How many seeds run unless `SIM_SEEDS` says otherwise.
const SEEDS: u64 = 10;
/// The process of a run prints its summary after this word.
const SUMMARY: &str = "summary ";

/// If this is the process of a run, plays its seed and returns `true`.
fn plays_own_seed() -> bool {
    let Some(seed) = own_seed() else { return false };
    let plan = Plan::of(seed);
    eprintln!("{plan:?}");
    let summary = plan.play(&World::new(seed, plan.shape.clone()));
    println!("\n{SUMMARY}{}", serde_json::to_string(&summary).expect("a summary is JSON"));
    true
}

/// Plays a seed in a new process. Returns its summary, and what it has printed.
fn play(test: &str, seed: u64, environment: &[(&str, &str)]) -> (Summary, String) {
    let ran = process::run(test, seed, environment);
    let line = ran.stdout.lines().find_map(|line| line.strip_prefix(SUMMARY)).filter(|_| ran.passed);
    let crashed = || Summary { failures: vec!["the run's process has failed".to_owned()], ..Summary::default() };
    (line.map_or_else(crashed, |line| serde_json::from_str(line).expect("a summary")), ran.stderr)
}

#[test]
#[ignore = "cluster: plays ten seeds"]
fn random_runs() {
    if plays_own_seed() {
        return;
    }
    let (test, one) = (this_test(), number("SIM_SEED"));
    let first = one.or(number("SIM_FIRST")).unwrap_or(0);
    let seeds = if one.is_some() { 1 } else { number("SIM_SEEDS").unwrap_or(SEEDS) };
    let (next, step) = (AtomicU64::new(first), number("SIM_STEP").unwrap_or(1));
    let play_next = || {
        let seed = Some(next.fetch_add(step, Ordering::Relaxed)).filter(|seed| *seed < first + seeds * step)?;
        let (summary, printed) = play(&test, seed, &[]);
        if one.is_some() || !summary.failures.is_empty() {
            eprintln!("seed {seed}: {printed}  {}", summary.failures.join("\n  "));
        }
        Some((seed, summary))
    };
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
    let runs: BTreeMap<u64, Summary> = std::thread::scope(|scope| {
        let start = |_| scope.spawn(|| std::iter::from_fn(play_next).collect::<Vec<_>>());
        let threads: Vec<_> = (0..number("SIM_THREADS").unwrap_or(cores)).map(start).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("a thread only starts processes")).collect()
    });
    let mut counts = BTreeMap::<&str, u64>::new();
    for (what, count) in runs.values().flat_map(|summary| &summary.counts).filter(|(_, count)| **count > 0) {
        *counts.entry(what).or_default() += count;
    }
    eprintln!("{seeds} seeds from {first}: {counts:?}");
    let failed: Vec<_> = runs.iter().filter(|(_, run)| !run.failures.is_empty()).map(|(seed, _)| seed).collect();
    assert!(
        failed.is_empty(),
        "seeds {failed:?} failed; again: SIM_SEED={} SIM_TRACE=info cargo test --test sim random_runs -- --ignored",
        failed[0]
    );
    if seeds >= SEEDS && step == 1 {
        let promises = "P1 P2 P3 P4 P5 P6 P7 P8 P9 P10 P14 Shared Availability Health";
        let events = ["snapshots installed", "fault members-grow", "fault move"];
        for what in promises.split(' ').map(|promise| format!("checked {promise}")).chain(events.map(str::to_owned)) {
            assert!(counts.contains_key(what.as_str()), "no run has counted `{what}`");
        }
        assert!(counts.keys().any(|what| what.starts_with("fault power-")), "no run has cut the power");
    }
}

/// The second run prints a trace, which must change nothing either.
#[test]
#[ignore = "long: slow"]
fn the_same_seed_is_the_same_run() {
    if plays_own_seed() {
        return;
    }
    let is_rich = |plan: Plan| plan.changes_members && plan.shape.nodes == 3 && plan.faults.contains(&"power-one");
    let rich = (0..).find(|seed| is_rich(Plan::of(*seed))).expect("some seed is");
    let mut digests = Vec::new();
    for seed in number("SIM_SEED").map_or(vec![rich, rich + 1], |seed| vec![seed]) {
        let ((one, _), (two, _)) = (play(&this_test(), seed, &[]), play(&this_test(), seed, &[("SIM_TRACE", "debug")]));
        assert!(one.counts.get("seconds") > Some(&10), "seed {seed} has ended early: {:?}", one.failures);
        assert_eq!(one, two, "seed {seed}");
        assert!(!digests.contains(&one.digest), "two seeds have one digest");
        digests.push(one.digest);
    }
}
