//! Runs all stored inputs again, and a few new ones. `scripts/fuzz` runs many new ones.

use rookery_fuzz::corpus::{load, to_hex};
use rookery_fuzz::run::{Failure, check, mutations};
use rookery_fuzz::targets::{Run, TARGETS, Target};

/// New inputs for each target.
const INPUTS: usize = 1000;
/// Of these, a parser must accept so many. With fewer, its target would test little more than its first check.
const ACCEPTED: usize = INPUTS / 50;
/// The seed of the new inputs.
const SEED: u64 = 1;

fn explained(target: &Target, name: &str, failure: &Failure) -> String {
    format!("{}, {name}: {}\n{}", target.name, failure.why, to_hex(&failure.input))
}

#[test]
fn the_corpora_are_read_without_harm() {
    let mut wrong = Vec::new();
    for target in TARGETS {
        let kept = load(target).expect("the corpus is readable");
        assert!(!kept.is_empty(), "{} has no input", target.name);
        let failures = kept.iter().filter_map(|(name, input)| Some((name, check(target, input).err()?)));
        wrong.extend(failures.map(|(name, failure)| explained(target, name, &failure)));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn parsers_accept_their_seeds() {
    for target in TARGETS {
        let Run::Parser(run) = target.run else { continue };
        for seed in (target.seeds)() {
            assert_eq!(run(&seed), Ok(true), "{}: {}", target.name, String::from_utf8_lossy(&seed));
        }
    }
}

#[test]
#[ignore = "cluster: slow"]
fn new_inputs_are_read_without_harm() {
    let mut wrong = Vec::new();
    for target in TARGETS {
        let inputs: Vec<_> = load(target).expect("the corpus is readable").into_iter().map(|kept| kept.1).collect();
        match mutations(target, &inputs, SEED, INPUTS, |_| {}) {
            Err(failure) => wrong.push(explained(target, &format!("seed {SEED}"), &failure)),
            Ok(passed) if matches!(target.run, Run::Parser(_)) && passed.accepted < ACCEPTED => {
                wrong.push(format!("{}: only {} of {INPUTS} inputs were accepted", target.name, passed.accepted));
            }
            Ok(_) => {}
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}
