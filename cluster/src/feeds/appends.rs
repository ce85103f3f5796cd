//! PURE. The publishes that one worker has sent to one shard, until the shard has committed them.
//!
//! Several commands are in flight. The shard takes only the next publish, so after any failure everything that is not
//! committed is simply proposed again, in a new *round*.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use rookery_base::backoff::Backoff;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, Incarnation, IncarnationNumber, NodeId, WorkerId};
use rookery_base::limits::FORWARD_BATCH_BYTES;
use rookery_shard::worker_api::Run;
use rookery_shard::{Append, AppendHead, Outcome, Total};

use super::pressure::BrokerRoom;

/// Commands of one round that may be unanswered. Further batches wait, and share a command.
const IN_FLIGHT: usize = 48;
/// What a command needs for a run besides its body, at most.
const RUN_BYTES: usize = 64;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));

#[derive(Debug)]
pub(super) struct AppendStream {
    from: (Incarnation, WorkerId),
    /// The batches that are not committed. The first `proposed` of them are in flight.
    batches: VecDeque<Batch>,
    proposed: usize,
    /// The number of publishes so far, and of those that are committed.
    end: u64,
    committed: u64,
    round: u64,
    in_flight: usize,
    /// Rounds in a row that have committed nothing.
    failures: u32,
    is_paused: bool,
    /// The version of [`Ended`] that the shard has.
    has_ended: u64,
}

/// The last incarnation of each node that has ended, as far as the resumed sessions of this node depend on it.
#[derive(Debug, Default)]
pub(super) struct Ended {
    last: BTreeMap<NodeId, IncarnationNumber>,
    version: u64,
}

impl Ended {
    pub(super) fn add(&mut self, Incarnation { node, number }: Incarnation) {
        if self.last.get(&node).is_none_or(|last| *last < number) {
            self.last.insert(node, number);
            self.version += 1;
        }
    }
}

#[derive(Debug)]
struct Batch {
    seq: u64,
    /// The numbers of its publishes.
    numbers: std::ops::Range<u64>,
    runs: Vec<Run>,
}

/// Names a command in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Proposed {
    round: u64,
    /// The number after that of its last publish.
    end: u64,
    has_ended: u64,
}

/// What follows from an answer.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Answered {
    /// The last batch that is committed now and was not before.
    pub(super) through: Option<u64>,
    /// Call [`AppendStream::resume`] after this time.
    pub(super) pause: Option<Duration>,
}

impl AppendStream {
    pub(super) fn new(incarnation: Incarnation, worker: WorkerId) -> Self {
        let (batches, proposed, end, committed, round, in_flight, failures, is_paused, has_ended) = Default::default();
        Self {
            from: (incarnation, worker),
            batches,
            proposed,
            end,
            committed,
            round,
            in_flight,
            failures,
            is_paused,
            has_ended,
        }
    }

    pub(super) fn push(&mut self, seq: u64, runs: Vec<Run>) {
        let first = self.end;
        self.end += runs.iter().map(|run| u64::from(run.count)).sum::<u64>();
        self.batches.push_back(Batch { seq, numbers: first..self.end, runs });
    }

    /// Whether [`AppendStream::next`] has a command.
    pub(super) fn is_due(&self) -> bool {
        self.proposed < self.batches.len() && self.in_flight < IN_FLIGHT && !self.is_paused
    }

    /// The brokers whose publishes are not proposed yet, with repetitions.
    pub(super) fn waiting_brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.batches.range(self.proposed..).flat_map(|batch| &batch.runs).map(|run| run.broker)
    }

    /// The next command to propose.
    pub(super) fn next(
        &mut self,
        (at, ended): (UnixMillis, &Ended),
        room_of: impl Fn(BrokerId) -> BrokerRoom,
    ) -> Option<(Proposed, Bytes)> {
        if !self.is_due() {
            return None;
        }
        let (from, mut bytes) = (self.proposed, 0);
        for batch in self.batches.range(from..) {
            bytes += batch.runs.iter().map(|run| run.body.len() + RUN_BYTES).sum::<usize>();
            if bytes > FORWARD_BATCH_BYTES && self.proposed > from {
                break;
            }
            self.proposed += 1;
        }
        self.in_flight += 1;
        let runs: Vec<&Run> = self.batches.range(from..self.proposed).flat_map(|batch| &batch.runs).collect();
        let ((incarnation, worker), first) = (self.from, self.batches[from].numbers.start);
        let news = ended.last.iter().filter(|_| self.has_ended < ended.version);
        let news = news.map(|(node, number)| Incarnation { node: *node, number: *number }).collect();
        let mut rooms = BTreeMap::new();
        for run in &runs {
            rooms.entry(run.broker).or_insert_with(|| room_of(run.broker));
        }
        let totals = rooms.iter().map(|(broker, room)| (*broker, room.total));
        let totals = totals.filter(|(_, total)| *total != Total::default()).collect();
        let head = AppendHead { incarnation, worker, first, at, ended: news, totals };
        let command = Append::join(&head, &runs, |broker| (rooms[&broker].each, rooms[&broker].fill));
        let end = self.batches[self.proposed - 1].numbers.end;
        Some((Proposed { round: self.round, end, has_ended: ended.version }, command))
    }

    /// Takes the outcome of a command. `None` if it is unknown.
    pub(super) fn answered(&mut self, command: Proposed, outcome: Option<&Outcome>) -> Answered {
        let (before, mut answered) = (self.committed, Answered::default());
        if let Some(Outcome::Appended { next }) = outcome {
            self.has_ended = self.has_ended.max(command.has_ended);
            self.committed = self.committed.max(*next);
        }
        let done = self.batches.partition_point(|batch| batch.numbers.end <= self.committed);
        answered.through = self.batches.drain(..done).next_back().map(|batch| batch.seq);
        self.proposed = self.proposed.saturating_sub(done);
        if self.committed > before {
            self.failures = 0;
        }
        if command.round == self.round {
            self.in_flight -= 1;
            if self.committed < command.end {
                (self.round, self.proposed, self.in_flight) = (self.round + 1, 0, 0);
                // A shard that has taken a part has only reached its bound for one entry.
                answered.pause = (self.committed == before).then(|| BACKOFF.fail(&mut self.failures));
                self.is_paused = answered.pause.is_some();
            }
        }
        answered
    }

    pub(super) fn resume(&mut self) {
        self.is_paused = false;
    }
}
