//! Scheduled backups in the status.

use rookery_base::units::Lifetime;
use rookery_proto::admin::BackupStatus;

use crate::api::Caller;

pub(super) fn status(caller: &Caller) -> Option<BackupStatus> {
    let now = caller.clock.wall();
    let schedule = caller.state.backup_schedule();
    let mut status = BackupStatus {
        interval: caller.state.backup_interval()?.as_secs(),
        error: schedule.error.clone().unwrap_or_default(),
        overdue: caller.state.is_backup_overdue(now),
        ..BackupStatus::default()
    };
    if let Some(good) = &schedule.last_good {
        status.age = Some(now.seconds().saturating_sub(good.began.seconds()));
        status.node = caller.node_name(good.node);
        status.location = good.location.clone();
        status.bytes = good.bytes;
    }
    // The error of a store may name its credentials.
    if caller.is_viewer() && !status.error.is_empty() {
        status.error = "a node; an admin can see why".to_owned();
    }
    Some(status)
}

pub(super) fn warning(status: &BackupStatus) -> Option<String> {
    let overdue = format!("there is no backup from the last {}", Lifetime::Seconds(status.interval.saturating_mul(2)));
    match (status.overdue, status.error.as_str()) {
        (false, "") => None,
        (false, error) => Some(format!("the last scheduled backup had an error on {error}")),
        (true, "") => {
            Some(format!("{overdue}: no node with backup.to is ready, or a backup takes longer than backup.every"))
        }
        (true, error) => Some(format!("{overdue}. The last attempt had an error on {error}")),
    }
}
