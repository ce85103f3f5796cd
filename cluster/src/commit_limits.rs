//! PURE. Limits how many shards commit this node's proposals at a time, while their commits are slow (R21).
//!
//! Inside Raft, all entries share the threads evenly, so a quiet broker's entry is as late as those of a flood. In front
//! of Raft, brokers can take turns, and the proposals that wait for one shard grow into one entry.
//!
//! Each leader has its own limit, so a failed or distant one holds up only its own shards. A late commit halves the
//! limit, and each round of timely ones raises it by one.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, GroupId, NodeId};
use rookery_base::mutants::Mutant;
use rookery_base::quota::RoundRobin;

/// A limit this high is lifted.
const UNLIMITED: usize = 32;
/// A limit is also lifted after so long without a commit.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);
/// A commit is late if it exceeds its shard's fastest commit by this margin, plus what the disks and the network may add
/// without load.
const SLACK: Duration = Duration::from_millis(50);
/// Without load, the time on the network varies by up to one part in so many.
const JITTER_PARTS: u32 = 4;
/// A broker's commit in flight keeps its next one from exceeding the limit for so long. Over a distance, even a quiet
/// broker's commits overlap.
const BUSY_FOR: Duration = Duration::from_millis(500);
/// The remembered time of the fastest commit grows by 4 ms a second, so that it adapts when the network gets slower.
const SHORTEST_RISES: f64 = 0.004;
/// A commit that is late by this much probably has no majority. It no longer holds up other shards.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// How often a busy shard's leader is looked up.
const LOOK_UP_EVERY: Duration = Duration::from_secs(1);
/// While shards wait, call [`CommitLimits::next`] at least this often.
pub const RECHECK: Duration = Duration::from_millis(250);

/// The limits of one kind of proposals.
#[derive(Debug, Default)]
pub struct CommitLimits {
    shards: BTreeMap<GroupId, Shard>,
    leaders: BTreeMap<NodeId, Leader>,
}

/// Where a shard's proposals go.
#[derive(Clone, Copy, Debug, Default)]
pub struct Destination {
    /// The shard's leader, if it is known.
    pub leader: Option<NodeId>,
    /// The longest round trip to another node, without waits in queues.
    pub round_trip: Duration,
}

#[derive(Debug, Default)]
struct Shard {
    /// It does not change while the shard waits.
    to: Destination,
    look_up_at: Moment,
    /// Of the commits by this leader, as of `last_commit`.
    shortest: Option<Duration>,
    last_commit: Moment,
    /// The brokers for which it waits.
    brokers: BTreeSet<BrokerId>,
}

#[derive(Debug)]
struct Leader {
    limit: usize,
    /// The commits that were in flight then do not lower the limit again.
    lowered_at: Moment,
    /// The commits that were in flight then do not raise the limit.
    changed_at: Moment,
    last_commit: Moment,
    /// The oldest commit in flight of each shard. Further commits of the same shard do not count.
    commits: BTreeMap<GroupId, Commit>,
    /// While there is a limit: the shard and the start of each broker's newest commit in flight.
    newest: BTreeMap<BrokerId, (GroupId, Moment)>,
    /// A waiting shard stands here once for each of its brokers.
    turns: RoundRobin<BrokerId, GroupId>,
}

#[derive(Clone, Copy, Debug)]
struct Commit {
    began: Moment,
    /// How long it counts towards the limit.
    counts_for: Duration,
}

impl CommitLimits {
    /// Returns whether the proposals of these brokers may go to the shard now. Otherwise the shard waits until
    /// [`CommitLimits::next`] names it. Call it again when another broker has a proposal for a waiting shard.
    pub fn begin(
        &mut self,
        now: Moment,
        group: GroupId,
        brokers: impl Iterator<Item = BrokerId>,
        look_up: impl FnOnce() -> Destination,
    ) -> bool {
        let shard = self.shards.entry(group).or_default();
        if shard.brokers.is_empty() && now >= shard.look_up_at {
            let former = mem::replace(&mut shard.to, look_up()).leader;
            shard.look_up_at = now + LOOK_UP_EVERY;
            if let Some(former) = former.filter(|_| former != shard.to.leader).and_then(|it| self.leaders.get_mut(&it))
            {
                former.end(group);
                shard.shortest = None;
            }
        }
        let Some(node) = shard.to.leader else { return true };
        let leader = self.leaders.entry(node).or_insert_with(|| Leader::new(now));
        if now.since(leader.last_commit) >= FORGOTTEN_AFTER || Mutant::AdmitEverything.is_on() {
            leader.limit = UNLIMITED;
        }
        let has_room = leader.turns.is_empty() && leader.has_room(now);
        if !has_room {
            if leader.queue(now, group, shard, brokers) {
                return false;
            }
        } else if leader.limit < UNLIMITED {
            leader.note_busy(now, group, brokers);
        }
        // If extra commits took room, a few brokers could keep the waiting shards from their turns.
        let counts_for = if has_room { shard.stalled_after() } else { Duration::ZERO };
        leader.begin(group, shard, Commit { began: now, counts_for });
        true
    }

    /// Whether a shard waits.
    pub fn has_waiters(&self) -> bool {
        self.leaders.values().any(|leader| !leader.turns.is_empty())
    }

    /// The next waiting shard to which proposals may go now.
    pub fn next(&mut self, now: Moment) -> Option<GroupId> {
        let leader = self.leaders.values_mut().find(|leader| !leader.turns.is_empty() && leader.has_room(now))?;
        let group = leader.turns.pop()?;
        let shard = self.shards.get_mut(&group)?;
        leader.begin(group, shard, Commit { began: now, counts_for: shard.stalled_after() });
        Some(group)
    }

    /// The shard has committed a proposal that was sent at `sent`.
    pub fn finish(&mut self, now: Moment, group: GroupId, sent: Moment) {
        let Some(shard) = self.shards.get_mut(&group) else { return };
        let Some(leader) = shard.to.leader.and_then(|node| self.leaders.get_mut(&node)) else { return };
        // Between distant nodes, the answers to earlier proposals are still coming in.
        if leader.commits.get(&group).is_none_or(|commit| sent < commit.began) {
            return;
        }
        leader.end(group);
        let is_late = shard.measure(now, now.since(sent));
        leader.adjust(now, sent, is_late);
    }

    /// The shard's proposal has failed, or there was none. That says nothing about the load.
    pub fn cancel(&mut self, group: GroupId) {
        let node = self.shards.get(&group).and_then(|shard| shard.to.leader);
        if let Some(leader) = node.and_then(|node| self.leaders.get_mut(&node)) {
            leader.end(group);
        }
    }
}

impl Shard {
    /// Returns whether the commit was late.
    fn measure(&mut self, now: Moment, took: Duration) -> bool {
        let rise = now.since(mem::replace(&mut self.last_commit, now)).mul_f64(SHORTEST_RISES);
        self.shortest = Some(self.shortest.map_or(took, |shortest| took.min(shortest + rise)));
        took > self.late_after()
    }

    /// A commit takes up to two round trips. The rest of its time may double, because it may wait for a running sync.
    fn late_after(&self) -> Duration {
        let shortest = self.shortest.unwrap_or_default();
        let on_network = shortest.min(2 * self.to.round_trip);
        on_network + on_network / JITTER_PARTS + 2 * (shortest - on_network) + SLACK
    }

    fn stalled_after(&self) -> Duration {
        self.late_after() + STALLED_AFTER
    }
}

impl Leader {
    fn new(now: Moment) -> Self {
        let (commits, newest, turns) = Default::default();
        Self { limit: UNLIMITED, lowered_at: now, changed_at: now, last_commit: now, commits, newest, turns }
    }

    fn adjust(&mut self, now: Moment, sent: Moment, is_late: bool) {
        self.last_commit = now;
        if is_late && sent >= self.lowered_at {
            self.limit = (self.limit / 2).max(1);
            (self.lowered_at, self.changed_at) = (now, now);
        } else if !is_late && sent >= self.changed_at {
            self.limit = UNLIMITED.min(self.limit + 1);
            self.changed_at = now;
        }
    }

    fn has_room(&self, now: Moment) -> bool {
        let counts = |commit: &&Commit| now.since(commit.began) < commit.counts_for;
        self.limit >= UNLIMITED || self.commits.values().filter(counts).count() < self.limit
    }

    fn is_quiet(&self, now: Moment, broker: BrokerId) -> bool {
        !self.turns.has_items(broker) && self.newest.get(&broker).is_none_or(|(_, began)| now.since(*began) >= BUSY_FOR)
    }

    fn note_busy(&mut self, now: Moment, group: GroupId, brokers: impl IntoIterator<Item = BrokerId>) {
        self.newest.extend(brokers.into_iter().map(|broker| (broker, (group, now))));
    }

    /// Returns whether the shard has to wait. A quiet broker skips the queue, and exceeds the limit.
    fn queue(
        &mut self,
        now: Moment,
        group: GroupId,
        shard: &mut Shard,
        brokers: impl Iterator<Item = BrokerId>,
    ) -> bool {
        for broker in brokers {
            if self.is_quiet(now, broker) {
                self.note_busy(now, group, [broker]);
                return false;
            }
            if shard.brokers.insert(broker) {
                self.turns.push(broker, group);
            }
        }
        !shard.brokers.is_empty()
    }

    fn begin(&mut self, group: GroupId, shard: &mut Shard, commit: Commit) {
        if !shard.brokers.is_empty() {
            self.note_busy(commit.began, group, mem::take(&mut shard.brokers));
            self.turns.retain(|waiting| *waiting != group);
        }
        self.commits.entry(group).or_insert(commit);
    }

    fn end(&mut self, group: GroupId) {
        self.newest.retain(|_, (its, _)| *its != group);
        self.commits.remove(&group);
    }
}
