//! The state of scheduled backups: each node's interval, the current attempt, and the last result.

use std::time::Duration;

use imbl::OrdMap;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::outcome::{Outcome, Refused};
use super::state::State;

/// The state of scheduled backups. It is not part of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSchedule {
    /// The configured interval of each node that makes backups, in seconds. It may list removed nodes.
    pub intervals: OrdMap<NodeId, u64>,
    /// When the first of these nodes was configured.
    pub since: UnixMillis,
    /// How many attempts have begun.
    pub attempts: u64,
    /// The latest attempt, unless it has succeeded.
    pub attempt: Option<BackupAttempt>,
    pub last_good: Option<StoredBackup>,
    /// Why the last finished attempt failed, or why it could not delete old backups.
    pub error: Option<String>,
}

/// An attempt to make a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupAttempt {
    pub by: Incarnation,
    pub began: UnixMillis,
    pub has_failed: bool,
}

/// A complete backup at its destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBackup {
    pub node: NodeId,
    pub began: UnixMillis,
    /// A path on that node, or an `s3://` URL.
    pub location: String,
    pub bytes: u64,
}

/// A command of this module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupStep {
    /// Reports a node's configuration. `None`: it makes no backups.
    Configure { node: NodeId, interval_s: Option<u64> },
    /// Refused unless `attempt` is the next number, so only one of the competing nodes begins.
    Begin { attempt: u64, by: Incarnation },
    /// Refused if a later attempt has begun.
    End { attempt: u64, stored: Option<StoredBackup>, error: Option<String> },
}

impl State {
    pub fn backup_schedule(&self) -> &BackupSchedule {
        &self.backup_schedule
    }

    /// The shortest interval of any member. `None`: no backups are scheduled.
    pub fn backup_interval(&self) -> Option<Duration> {
        let of_members = self.backup_schedule.intervals.iter().filter(|(node, _)| self.node(**node).is_some());
        of_members.map(|(_, seconds)| Duration::from_secs(*seconds)).min()
    }

    /// The incarnation that is making a backup.
    pub fn backup_maker(&self) -> Option<Incarnation> {
        let attempt = self.backup_schedule.attempt?;
        (!attempt.has_failed && !self.is_expired(attempt.by)).then_some(attempt.by)
    }

    /// Whether two intervals have passed without a good backup.
    pub fn is_backup_overdue(&self, now: UnixMillis) -> bool {
        let schedule = &self.backup_schedule;
        let since = schedule.last_good.as_ref().map_or(schedule.since, |good| good.began);
        let age = Duration::from_millis(now.0.saturating_sub(since.0));
        self.backup_interval().is_some_and(|interval| age > interval.saturating_mul(2))
    }
}

pub(super) fn run(state: &mut State, cx: Cx, step: &BackupStep) -> Answer {
    let attempts = state.backup_schedule.attempts;
    match step {
        BackupStep::Configure { node, interval_s } => configure(state, cx, *node, *interval_s),
        BackupStep::Begin { attempt, by } if *attempt == attempts + 1 => {
            state.backup_schedule.attempts = *attempt;
            state.backup_schedule.attempt = Some(BackupAttempt { by: *by, began: cx.at, has_failed: false });
        }
        BackupStep::End { attempt, stored, error } if *attempt == attempts => {
            let schedule = &mut state.backup_schedule;
            schedule.error = error.clone();
            if stored.is_some() {
                schedule.last_good = stored.clone();
                schedule.attempt = None;
            } else if let Some(attempt) = &mut schedule.attempt {
                attempt.has_failed = true;
            }
        }
        BackupStep::Begin { .. } | BackupStep::End { .. } => {
            return Err(Refused::precondition("another backup has begun meanwhile"));
        }
    }
    Ok(Outcome::Done)
}

fn configure(state: &mut State, cx: Cx, node: NodeId, interval_s: Option<u64>) {
    if state.backup_interval().is_none() {
        state.backup_schedule.since = cx.at;
    }
    let known = state.backup_schedule.intervals.clone().into_iter();
    let others = known.filter(|(other, _)| *other != node && state.node(*other).is_some());
    state.backup_schedule.intervals = others.chain(interval_s.map(|seconds| (node, seconds))).collect();
}
