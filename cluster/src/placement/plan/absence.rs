//! PURE. Decides when a node without a lease counts as dead.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::Incarnation;

use super::Candidate;

/// Why the missing nodes are probably cut off, and not dead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cut {
    /// All nodes of this region are missing.
    Region(String),
    /// More than a third of the nodes are missing.
    Many,
}

/// Whether the missing nodes look like one side of a cut. Nodes that are dead already do not count, so a cluster can
/// lose one node after another. A region of one node says nothing about the network.
pub fn suspected_cut(candidates: &[Candidate]) -> Option<Cut> {
    let expected = || candidates.iter().filter(|it| !it.dead && !it.leaving);
    let missing = || expected().filter(|it| !it.live);
    let is_gone = |region: &&String| {
        let its = || expected().filter(|it| it.region == **region);
        !region.is_empty() && its().count() > 1 && its().all(|it| !it.live)
    };
    let region = missing().map(|it| &it.region).find(is_gone).cloned().map(Cut::Region);
    region.or_else(|| (3 * missing().count() > expected().count()).then_some(Cut::Many))
}

/// Since when this node has known of each ended incarnation, by its monotonic clock.
#[derive(Debug, Default)]
pub struct Absences(BTreeMap<Incarnation, Moment>);

impl Absences {
    /// Takes the last incarnations of the nodes that are missing now, and returns those whose `grace` is over. It begins
    /// anew after a cut, because the nodes return one by one.
    pub fn overdue(&mut self, now: Moment, missing: &[Incarnation], is_cut: bool, grace: Duration) -> Vec<Incarnation> {
        let since = |it: &Incarnation| self.0.get(it).copied().filter(|_| !is_cut).unwrap_or(now);
        self.0 = missing.iter().map(|it| (*it, since(it))).collect();
        self.0.iter().filter(|(_, since)| now.since(**since) >= grace).map(|(it, _)| *it).collect()
    }
}
