//! The wall clocks of the peers, which nodes exchange when they compare retained messages.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::NodeId;
use rookery_base::limits;

/// The last reading of each live peer's wall clock.
#[derive(Debug, Default)]
pub(super) struct PeerClocks(BTreeMap<NodeId, Reading>);

#[derive(Debug)]
struct Reading {
    wall: UnixMillis,
    at: Moment,
    /// Whether it differed from this node's clock by more than `limits::CLOCKS_APART`.
    is_apart: bool,
}

impl PeerClocks {
    /// Notes that a peer's clock shows `theirs` while this node's shows `ours`.
    pub fn hear(&mut self, peer: NodeId, theirs: UnixMillis, ours: UnixMillis, now: Moment) {
        let difference = Duration::from_millis(ours.0.abs_diff(theirs.0));
        let is_apart = difference > limits::CLOCKS_APART;
        let before = self.0.insert(peer, Reading { wall: theirs, at: now, is_apart });
        if is_apart && !before.is_some_and(|reading| reading.is_apart) {
            let ahead = ours > theirs;
            tracing::warn!(%peer, ?difference, ahead, "the clocks of this node and a peer differ, so the two nodes disagree about which tokens have expired; set the clocks");
        }
    }

    pub fn retain(&mut self, is_live: impl Fn(NodeId) -> bool) {
        self.0.retain(|peer, _| is_live(*peer));
    }

    /// What the clocks show at `now`, unless they were set since their readings.
    pub fn walls(&self, now: Moment) -> impl Iterator<Item = (NodeId, UnixMillis)> {
        self.0.iter().map(move |(peer, reading)| {
            let passed = now.since(reading.at).as_millis() as u64;
            (*peer, UnixMillis(reading.wall.0.saturating_add(passed)))
        })
    }
}
