//! PURE. What the leader has done with one shared queue, and the shard has yet to commit.

use std::collections::{BTreeMap, VecDeque};

use rookery_base::ids::QueueId;
use rookery_base::shrink::Shrink;

use super::MemberKey;
use crate::worker_api::{JobCredit, JobId};
use crate::{Assignment, Attempts, FailedJobs, Settlement, StoredMessage};

/// Finished jobs that do not wait for the timed settlement.
const URGENT_FROM: usize = 1000;
/// Most finished jobs, assignments and histories in one settlement.
const AT_ONCE: usize = 4000;
/// No further job is read for the dead letters while so many bytes are on their way there.
const EXHAUSTED_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, Debug)]
pub(super) struct Assigning {
    pub assignment: Assignment,
    pub member: MemberKey,
    pub cost: JobCredit,
}

#[derive(Debug, Default)]
pub(super) struct Unsettled {
    pub finished: VecDeque<(MemberKey, JobId)>,
    /// The numbers of assignments that their members have not touched.
    pub withdrawn: Vec<u64>,
    pub assigning: Vec<Assigning>,
    pub attempts: BTreeMap<u64, Attempts>,
    /// The jobs for the dead letters.
    pub exhausted: Vec<StoredMessage>,
}

impl Unsettled {
    pub fn is_empty(&self) -> bool {
        self.finished.is_empty() && self.attempts.is_empty() && !self.is_urgent()
    }

    pub fn is_urgent(&self) -> bool {
        self.finished.len() >= URGENT_FROM
            || !self.withdrawn.is_empty()
            || !self.assigning.is_empty()
            || !self.exhausted.is_empty()
    }

    pub fn takes_exhausted(&self) -> bool {
        self.exhausted.iter().map(|message| message.body.len()).sum::<usize>() < EXHAUSTED_BYTES
    }

    /// The positions that are being assigned or moved.
    pub fn moving(&self) -> impl Iterator<Item = u64> {
        let assigned = self.assigning.iter().map(|it| it.assignment.position);
        assigned.chain(self.exhausted.iter().map(|message| message.position))
    }

    /// Takes as much as fits into one settlement.
    pub fn take_some(&mut self) -> Self {
        let taken = Self {
            finished: self.finished.drain(..self.finished.len().min(AT_ONCE)).collect(),
            withdrawn: std::mem::take(&mut self.withdrawn),
            assigning: self.assigning.drain(..self.assigning.len().min(AT_ONCE)).collect(),
            attempts: std::iter::from_fn(|| self.attempts.pop_first()).take(AT_ONCE).collect(),
            exhausted: std::mem::take(&mut self.exhausted),
        };
        self.finished.shrink();
        self.assigning.shrink();
        taken
    }

    /// Its size in a command, in units of about 16 bytes.
    pub fn items(&self) -> usize {
        let bodies: usize = self.exhausted.iter().map(|message| 1 + message.body.len() / 16).sum();
        1 + self.finished.len() + self.withdrawn.len() + self.assigning.len() + 2 * self.attempts.len() + bodies
    }

    pub fn settlement(&self, queue: QueueId, is_served: bool) -> Settlement {
        Settlement {
            queue,
            finished: self.finished.iter().map(|(_, job)| (job.position, job.bytes)).collect(),
            withdrawn: self.withdrawn.clone(),
            assigned: self.assigning.iter().map(|it| it.assignment).collect(),
            is_served,
        }
    }

    pub fn failed_jobs(&self, queue: QueueId) -> Option<FailedJobs> {
        if self.attempts.is_empty() && self.exhausted.is_empty() {
            return None;
        }
        let attempts = self.attempts.iter().map(|(position, attempts)| (*position, *attempts)).collect();
        Some(FailedJobs { queue, attempts, exhausted: self.exhausted.clone() })
    }
}
