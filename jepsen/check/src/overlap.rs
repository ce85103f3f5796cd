//! Finds two things that must each have come before the other.
//!
//! A value of a register, or the connection of a client ID, holds for one stretch of time. A history shows a position
//! by which that stretch had begun, and one until which it had not ended. If each of two stretches had begun before the
//! other one ended, they overlap. For a register with unique values this is exactly the test for linearizability
//! (Gibbons and Korach, "Testing Shared Memories", 1997).

/// What a history shows of one stretch of time. `begun` may be after `lasted`: then it lay somewhere between the two.
#[derive(Clone, Copy, Debug)]
pub struct Stretch {
    pub begun: usize,
    pub lasted: usize,
}

/// Pairs of indexes of overlapping stretches. Each stretch that overlaps one that began earlier is in one pair, as the
/// second.
pub fn overlapping(stretches: &[Stretch]) -> Vec<(usize, usize)> {
    let mut order: Vec<usize> = (0..stretches.len()).collect();
    order.sort_by_key(|index| stretches[*index].begun);
    // For each prefix of `order`, the stretch that lasted longest.
    let mut longest: Vec<usize> = Vec::new();
    let mut pairs = Vec::new();
    for (place, &index) in order.iter().enumerate() {
        let this = stretches[index];
        let before = order[..place].partition_point(|other| stretches[*other].begun < this.lasted);
        if let Some(&other) = longest[..before].last().filter(|other| stretches[**other].lasted > this.begun) {
            pairs.push((other, index));
        }
        longest.push(longest.last().copied().filter(|last| stretches[*last].lasted > this.lasted).unwrap_or(index));
    }
    pairs
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_finds_an_overlap_if_comparing_all_pairs_does(ends in prop::collection::vec((0..40usize, 0..40usize), 0..6)) {
            let all: Vec<_> = ends.into_iter().map(|(begun, lasted)| Stretch { begun, lasted }).collect();
            let overlap = |a: usize, b: usize| a != b && all[a].begun < all[b].lasted && all[b].begun < all[a].lasted;
            let found = overlapping(&all);
            prop_assert!(found.iter().all(|(a, b)| overlap(*a, *b)));
            prop_assert_eq!(found.is_empty(), !(0..all.len()).any(|a| (0..a).any(|b| overlap(a, b))));
        }
    }
}
