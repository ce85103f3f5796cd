//! Makes this node's scheduled backups, and records them in the metadata.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use rookery_admin::api::{BackupAsked, BackupFailure, BackupPart, ClusterView as _};
use rookery_base::blocking::spawn_blocking;
use rookery_base::level::Level;
use rookery_base::text::prefix;
use rookery_config::{Config, Location};
use rookery_metadata::{BackupStep, CommandBody, Maintenance, State, StoredBackup};
use rookery_telemetry::Page;
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::admin::Admin;
use crate::backups::{self, Fetch, Stopped, Storage, schedule};

/// The longest pause between two looks at the schedule.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Maximum size of an error in the metadata.
const MAX_ERROR_BYTES: usize = 2048;

pub(super) async fn run(admin: Arc<Admin>, config: Config) {
    let every = config.backup.every;
    announce(&admin, config.backup.to.is_some().then_some(every.as_secs())).await;
    let Some(directory) = config.backup.to.clone() else { return };
    let job = Arc::new(Job { admin: admin.clone(), config, directory, control_plane: Handle::current() });
    loop {
        sleep(LOOK_EVERY.min(every / 10)).await;
        let view = admin.metadata.view();
        let Some(own) = admin.lease.incarnation() else { continue };
        let attempt = view.backup_schedule().attempts;
        let is_due = schedule::is_due(view.backup_schedule(), admin.node, every, admin.backups.clock.wall());
        if view.backup_maker() == Some(own) {
            // Nodes whose clocks disagree must not make one backup after another.
            let earliest_next = sleep(every.min(schedule::RETRY));
            let job = job.clone();
            let Ok(end) = spawn_blocking(move || job.run(attempt)).await else { return };
            record(&admin, end).await;
            earliest_next.await;
        } else if is_due && view.backup_maker().is_none() && admin.ready().is_ok() {
            record(&admin, BackupStep::Begin { attempt: attempt + 1, by: own }).await;
        }
    }
}

/// Tells the cluster this node's interval, once all nodes know the command. Without an interval, it waits until there is
/// an earlier one to withdraw.
async fn announce(admin: &Admin, interval_s: Option<u64>) {
    let node = admin.node;
    let mut views = admin.metadata.watch();
    let known = |view: &State| view.backup_schedule().intervals.get(&node).copied();
    let is_needed =
        |view: &Arc<State>| view.level() >= Level::PINNED_BACKUPS && (interval_s.is_some() || known(view).is_some());
    if views.wait_for(is_needed).await.is_ok() {
        record(admin, BackupStep::Configure { node, interval_s }).await;
    }
}

/// Returns when this node's view has the step, or the step of another node that came first.
async fn record(admin: &Admin, step: BackupStep) {
    let command = CommandBody::Maintenance(Maintenance::Backup(step));
    while admin.metadata.propose(command.clone()).await.is_err() || admin.metadata.read().await.is_err() {
        sleep(LOOK_EVERY).await;
    }
}

/// The blocking part of a backup.
struct Job {
    admin: Arc<Admin>,
    config: Config,
    directory: Location,
    control_plane: Handle,
}

impl Job {
    fn run(&self, attempt: u64) -> BackupStep {
        let storage = Storage::of_node(&self.config);
        let clock = self.admin.backups.clock.as_ref();
        let began = clock.wall();
        let file = self.directory.join(&backups::name(began));
        let fetch =
            Fetch { ask: &mut |asked| self.ask(asked), storage: &storage, clock, rng: self.admin.backups.rng.as_ref() };
        let mut stored = None;
        let result = fetch.write(&file, String::from).and_then(|written| {
            tracing::info!(%file, bytes = written.bytes, "made a backup");
            stored =
                Some(StoredBackup { node: self.admin.node, began, location: file.to_string(), bytes: written.bytes });
            self.config.backup.keep.map_or(Ok(()), |keep| backups::prune(&storage, &self.directory, &written, keep))
        });
        let error = result.err().map(|error| {
            tracing::error!(error, "a scheduled backup has failed");
            format!("node {}: {}", self.config.node.name, prefix(&error, MAX_ERROR_BYTES))
        });
        BackupStep::End { attempt, stored, error }
    }

    fn ask(&self, asked: BackupAsked) -> Result<BackupPart, Stopped<String>> {
        let admin = self.admin.clone();
        let (reply, replied) = mpsc::sync_channel(1);
        self.control_plane.spawn(async move {
            // A backup must have all changes that were acknowledged before it began.
            let part = match admin.metadata.read().await {
                Ok(_) => admin.backup(asked).await,
                Err(error) => Err(BackupFailure::Unavailable(error.to_string())),
            };
            _ = reply.send(part);
        });
        match replied.recv() {
            Ok(Ok(part)) => Ok(part),
            Ok(Err(BackupFailure::Unavailable(why))) => Err(Stopped::Unavailable(why)),
            Ok(Err(BackupFailure::Interrupted(why))) => Err(Stopped::Interrupted(why)),
            Err(_) => Err(Stopped::Failed("the node is stopping".to_owned())),
        }
    }
}

pub(super) fn metrics(admin: &Admin, page: &mut Page) {
    let view = admin.metadata.view();
    if view.backup_interval().is_none() {
        return;
    }
    let schedule = view.backup_schedule();
    page.gauge(
        "rookery_backup_last_success_timestamp_seconds",
        "When the cluster's last good scheduled backup began; 0 if there is none.",
        schedule.last_good.as_ref().map_or(0, |good| good.began.seconds()),
    );
    page.gauge(
        "rookery_backup_overdue",
        "Whether two intervals have passed without a good backup.",
        u8::from(view.is_backup_overdue(admin.backups.clock.wall())),
    );
    page.gauge(
        "rookery_backup_failing",
        "Whether the last scheduled backup failed, or could not delete old ones.",
        u8::from(schedule.error.is_some()),
    );
}
