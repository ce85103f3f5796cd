//! Paces the releases of lost connections (R21). When a fleet is disconnected at once, its releases would otherwise fill
//! every shard's log, and the commits of other brokers would wait behind them.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::limits::ADMISSION_DELAY;
use rookery_base::quota::{RoundRobin, Ticket, Window};
use rookery_shard::{ClaimKey, Proposal};

/// Releases that a stream may always send together.
const FLOOR: usize = 8;

/// The releases of one stream that wait for their turn. The registry bounds their number.
#[derive(Debug)]
pub(super) struct PacedReleases<W> {
    waiting: BTreeMap<ClaimKey, (Proposal, W)>,
    /// May also name releases that were taken out of turn.
    turns: RoundRobin<BrokerId, ClaimKey>,
    window: Window,
    /// The releases that were admitted last, until they are committed.
    admitted: Option<Ticket>,
}

impl<W> Default for PacedReleases<W> {
    fn default() -> Self {
        Self { waiting: BTreeMap::new(), turns: RoundRobin::default(), window: Window::new(FLOOR), admitted: None }
    }
}

impl<W> PacedReleases<W> {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn has(&self, key: &ClaimKey) -> bool {
        self.waiting.contains_key(key)
    }

    /// Adds the release of a client that has none waiting.
    pub fn add(&mut self, key: ClaimKey, release: Proposal, waiter: W) {
        self.turns.push(key.broker, key.clone());
        self.waiting.insert(key, (release, waiter));
    }

    /// Takes a client's release out of turn.
    pub fn take(&mut self, key: &ClaimKey) -> Option<(Proposal, W)> {
        let taken = self.waiting.remove(key)?;
        if self.waiting.is_empty() {
            self.turns = RoundRobin::default();
        }
        Some(taken)
    }

    /// Takes as many releases as the shard commits within the target delay, up to `most`.
    pub fn admit(&mut self, now: Moment, round_trip: Duration, most: usize) -> Vec<(Proposal, W)> {
        self.window.expire(now, ADMISSION_DELAY + 2 * round_trip);
        let mut admitted = Vec::new();
        while admitted.len() < most.min(self.window.size())
            && let Some(key) = self.turns.pop()
        {
            admitted.extend(self.take(&key));
        }
        let ticket = Ticket::new(now, admitted.len());
        self.window.begin(ticket);
        self.admitted = Some(ticket);
        admitted
    }

    /// Everything that the stream has sent is committed.
    pub fn committed(&mut self, now: Moment) {
        if let Some(ticket) = self.admitted.take() {
            self.window.finish(now, ticket);
        }
    }

    /// Drops all releases, and returns their waiters.
    pub fn give_up_all(&mut self) -> impl Iterator<Item = W> + use<W> {
        std::mem::take(self).waiting.into_values().map(|(_, waiter)| waiter)
    }
}
