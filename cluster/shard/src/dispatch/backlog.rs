//! PURE. The jobs of one shared queue that the leader has read and that no consumer has: they were given back, or could not
//! go to a consumer when their turn came. The leader goes on with later jobs meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::clock::UnixMillis;

use super::MemberKey;
use crate::Attempts;

/// What the leader remembers of a job. The body stays in the store.
#[derive(Clone, Debug, Default)]
pub(super) struct Known {
    /// See [`JobTerms::key`](crate::worker_api::JobTerms::key).
    pub key: u32,
    pub attempts: Attempts,
    /// The members that cannot get it.
    pub declined_by: Vec<MemberKey>,
}

/// What a job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wait {
    /// For its move to the dead letters.
    DeadLetters,
    /// For room at any member.
    AnyMember,
    /// For room at this member.
    Member(MemberKey),
    /// For the end of its delay.
    Time(UnixMillis),
    /// Until the leader has read the queue up to this position.
    Others(u64),
    /// For earlier jobs with its key, or for a member that can get it.
    Blocked,
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    jobs: BTreeMap<u64, (Known, Wait)>,
    by_wait: BTreeSet<(Wait, u64)>,
    /// Only jobs with a key.
    by_key: BTreeSet<(u32, u64)>,
}

impl Backlog {
    pub fn len(&self) -> usize {
        self.jobs.len()
    }

    pub fn positions(&self) -> impl Iterator<Item = u64> {
        self.jobs.keys().copied()
    }

    pub fn get(&self, position: u64) -> Option<&(Known, Wait)> {
        self.jobs.get(&position)
    }

    pub fn insert(&mut self, position: u64, job: Known, wait: Wait) {
        self.remove(position);
        if job.key > 0 {
            self.by_key.insert((job.key, position));
        }
        self.by_wait.insert((wait, position));
        self.jobs.insert(position, (job, wait));
    }

    pub fn remove(&mut self, position: u64) -> Option<Known> {
        let (job, wait) = self.jobs.remove(&position)?;
        self.by_wait.remove(&(wait, position));
        self.by_key.remove(&(job.key, position));
        Some(job)
    }

    pub fn set_wait(&mut self, position: u64, wait: Wait) {
        if let Some((_, old)) = self.jobs.get_mut(&position).filter(|(_, old)| *old != wait) {
            self.by_wait.remove(&(*old, position));
            self.by_wait.insert((wait, position));
            *old = wait;
        }
    }

    /// The jobs with this wait, the oldest first.
    pub fn waiting_for(&self, wait: Wait) -> impl Iterator<Item = u64> {
        self.by_wait.range((wait, 0)..=(wait, u64::MAX)).map(|(_, position)| *position)
    }

    /// The jobs whose wait is over at the time `now`, when the queue has been read up to `read`.
    pub fn due(&self, now: UnixMillis, read: u64) -> impl Iterator<Item = u64> {
        let by_time = self.by_wait.range((Wait::Time(UnixMillis(0)), 0)..=(Wait::Time(now), u64::MAX));
        let by_others = self.by_wait.range((Wait::Others(0), 0)..=(Wait::Others(read), u64::MAX));
        by_time.chain(by_others).map(|(_, position)| *position)
    }

    /// The jobs with this key, the oldest first. None for the key 0.
    pub fn with_key(&self, key: u32) -> impl Iterator<Item = u64> {
        self.by_key.range((key, 0)..=(key, u64::MAX)).map(|(_, position)| *position)
    }
}
