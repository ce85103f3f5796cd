//! The sequence of faults for a seed. It does not depend on what the cluster does.

use std::time::Duration;

use super::kinds::{Choice, Fault};
use crate::dice::Dice;

/// One fault, perhaps with a second one in its middle, and the quiet time after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub fault: Fault,
    pub second: Option<Fault>,
    pub hold: Duration,
    pub rest: Duration,
    /// Whether each word of `--faults` has had a turn with this step.
    pub may_end: bool,
}

/// Steps without end. The words of `--faults` take turns, and so do the faults of each word.
pub fn steps(choices: &[Choice], hold: Option<Duration>, seed: u64) -> impl Iterator<Item = Step> + use<> {
    let dice = Dice::new(seed, "plan");
    let shuffled = |it: &Choice| {
        if it.is_pair { it.clone() } else { Choice { faults: dice.shuffled(it.faults.clone()), ..it.clone() } }
    };
    let turns = dice.shuffled(choices.iter().filter(|it| !it.faults.is_empty()).map(shuffled));
    let count = if turns.is_empty() { 0 } else { usize::MAX };
    (0..count).map(move |number| {
        let (word, round) = (number % turns.len(), number / turns.len());
        let Choice { faults, is_pair, .. } = &turns[word];
        let fault = faults[if *is_pair { 0 } else { round % faults.len() }];
        let others: Vec<Fault> =
            turns.iter().flat_map(|it| it.faults.clone()).filter(|it| fault.goes_with(*it)).collect();
        let by_chance = (turns.len() > 1 && !others.is_empty() && dice.one_in(3)).then(|| dice.choose(&others));
        // Shorter than a lease, longer than a lease, or long enough to show that the cluster serves again.
        let drawn = dice.millis(dice.choose(&[300..3500, 5000..9000, 5000..9000, 21_000..24_000]));
        Step {
            fault,
            second: if *is_pair { faults.get(1).copied() } else { by_chance },
            hold: hold.unwrap_or(drawn),
            rest: dice.millis(1000..8000),
            may_end: number + 1 >= turns.len(),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(words: &str, seed: u64) -> Vec<Step> {
        let choices: Vec<Choice> = words.split(',').map(|word| word.parse().unwrap()).collect();
        steps(&choices, None, seed).take(60).collect()
    }

    #[test]
    fn a_seed_has_one_plan() {
        assert_eq!(plan("kill,partition", 1), plan("kill,partition", 1));
        assert_ne!(plan("kill,partition", 1), plan("kill,partition", 2));
        assert_eq!(plan("none", 1), []);
    }

    #[test]
    fn a_pair_always_goes_together() {
        let names = |step: &Step| (step.fault.name, step.second.map(|second| second.name));
        assert!(plan("loss+kill-one", 1).iter().all(|step| names(step) == ("network-loss", Some("kill-one"))));
        assert!(["kill+loss", "loss+delay", "loss+"].iter().all(|word| word.parse::<Choice>().is_err()));
    }

    #[test]
    fn each_word_has_a_turn_before_the_run_may_end() {
        for seed in 0..20 {
            let plan = plan("kill,delay,members", seed);
            let mut first: Vec<_> = plan[..3].iter().map(|step| rookery_check::family(step.fault.name)).collect();
            first.sort();
            assert_eq!(first, ["kill", "members", "network"]);
            assert_eq!(plan.iter().position(|step| step.may_end), Some(2));
            assert!(plan.iter().any(|step| step.second.is_some()));
        }
    }
}
