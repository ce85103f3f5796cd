//! `rookery cluster backup`.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use rookery_admin::api::rfc3339;
use rookery_base::clock::{Clock as _, SystemClock, UnixMillis};
use rookery_base::disk::{SystemDisk, replace};
use rookery_base::ids::ClusterId;
use rookery_base::plain::plain;
use rookery_base::rng::{Rng as _, SystemRng};
use rookery_cluster::backup::{About, BackupError, MAX_PART_BYTES, Reader, Writer};
use rookery_edge::auth::Lifetime;
use rookery_proto::admin::cluster_client::ClusterClient;
use rookery_proto::admin::{BackupReply, BackupRequest};
use rookery_telemetry::tell;
use tonic::{Code, Response};

use crate::cli::connect::{Api, ApiOptions};
use crate::cli::terminal::progress;
use crate::cli::{Failure, output};

/// The beginning and the end of the names of scheduled backups. The time is between them.
const NAME: (&str, &str) = ("rookery-", ".backup");
/// Characters of a time up to its seconds.
const SECONDS: usize = 19;
/// The end of a file's name until the backup is complete.
const INCOMPLETE: &str = ".part";
/// How long a running backup waits for a cluster that stops answering, and the pause between its tries.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(1);
/// How often a backup begins again after the cluster has interrupted it.
const RESTARTS: usize = 2;
const DAY: Duration = Duration::from_secs(24 * 3600);
/// A failed scheduled backup is tried again after this time at the latest.
const AGAIN: Duration = Duration::from_secs(300);

/// Where to write backups.
#[derive(Debug, Args)]
pub struct BackupOptions {
    /// The file to write. It must not exist yet.
    #[arg(value_name = "FILE", required_unless_present = "to", conflicts_with = "to")]
    file: Option<PathBuf>,
    /// Instead of FILE: a directory for the backup, which gets a name with the time.
    #[arg(long, value_name = "FOLDER")]
    to: Option<PathBuf>,
    /// Keep running, and make a backup this often, such as 6h or 1d.
    #[arg(long, value_name = "DURATION", requires = "to")]
    every: Option<Lifetime>,
    /// Keep the newest N backups of this cluster in the directory, and delete older ones.
    #[arg(long, value_name = "N", requires = "to", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
}

/// A finished backup.
struct Written {
    cluster: ClusterId,
    bytes: u64,
    /// Nodes that were down.
    absent: BTreeSet<String>,
}

/// Why a backup has not ended.
enum Stopped {
    Failed(Failure),
    /// The cluster cannot continue it, but a new one may succeed.
    Interrupted(Failure),
}

impl From<Failure> for Stopped {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

pub fn run(options: &ApiOptions, backup: &BackupOptions) -> Result<(), Failure> {
    let Some(folder) = &backup.to else {
        let file = backup.file.as_deref().unwrap_or(Path::new(""));
        return write(options, file).map(|written| done(options, file, &written));
    };
    let pause = match backup.every {
        None => return scheduled(options, folder, backup.keep),
        Some(Lifetime::Seconds(seconds)) => Duration::from_secs(seconds),
        Some(Lifetime::Never) => return Err(Failure::usage("--every needs a duration, such as 6h")),
    };
    loop {
        let begun = SystemClock.now();
        // Do not stop after a failure: the next backup may succeed, for example after a node has restarted.
        let failed = scheduled(options, folder, backup.keep);
        let pause = if failed.is_ok() { pause } else { pause.min(AGAIN) };
        if let Err(failure) = failed {
            tell(&format!("rookery: {failure}"));
        }
        std::thread::sleep(pause.saturating_sub(SystemClock.now().since(begun)));
    }
}

fn done(options: &ApiOptions, file: &Path, Written { bytes, absent, .. }: &Written) {
    if !absent.is_empty() {
        let names: Vec<&str> = absent.iter().map(String::as_str).collect();
        let names = plain(&names.join(", ")).into_owned();
        tell(&format!("rookery: {names} did not run: the messages queued there for clients are not in the backup"));
    }
    output::done(options.output, &format!("wrote {} ({bytes} bytes). Keep it as safe as a password", file.display()));
}

/// Makes a backup in the folder, then deletes the oldest ones if there are too many.
fn scheduled(options: &ApiOptions, folder: &Path, keep: Option<u32>) -> Result<(), Failure> {
    clear(folder);
    let name = name(SystemClock.wall());
    let file = folder.join(&name);
    let written = write(options, &file)?;
    done(options, &file, &written);
    let Some(keep) = keep else { return Ok(()) };
    let failed = |error: io::Error| {
        Failure::refused(format!(
            "the backup is complete, but older ones could not be deleted: {}: {error}",
            folder.display()
        ))
    };
    let entries = fs::read_dir(folder).map_err(failed)?;
    let mut names: Vec<String> = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect();
    // Keeps the backups of other clusters. Always keeps the new one too: older names may look newer if the clock was
    // wrong.
    names.retain(|other| *other != name && cluster_of(&folder.join(other)) == Some(written.cluster));
    for old in surplus(names, keep as usize - 1) {
        fs::remove_file(folder.join(old)).map_err(failed)?;
    }
    Ok(())
}

/// Deletes the incomplete files of interrupted backups. No backup takes a day.
fn clear(folder: &Path) {
    let ours = |name: &str| name.starts_with(NAME.0) && name.ends_with(INCOMPLETE);
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let age = entry.metadata().and_then(|about| about.modified()).ok().and_then(|at| at.elapsed().ok());
        if entry.file_name().to_str().is_some_and(ours) && age.is_some_and(|age| age > DAY) {
            // If this fails, the new backup fails for the same reason and reports it.
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// The cluster that a backup was made of.
fn cluster_of(file: &Path) -> Option<ClusterId> {
    let reader = Reader::open(BufReader::new(File::open(file).ok()?));
    reader.ok().map(|reader| reader.about().cluster)
}

/// A name such as `rookery-20260131T235900Z.backup`. Names sort by time.
fn name(at: UnixMillis) -> String {
    let time: String = rfc3339(at).chars().take(SECONDS).filter(|c| !matches!(c, '-' | ':')).collect();
    format!("{}{time}Z{}", NAME.0, NAME.1)
}

/// The names of all backups except the newest `keep`.
fn surplus(names: Vec<String>, keep: usize) -> Vec<String> {
    let is_time = |time: &str| time.len() == 16 && time.chars().all(|c| c.is_ascii_digit() || matches!(c, 'T' | 'Z'));
    let is_ours = |name: &String| name.strip_prefix(NAME.0).and_then(|it| it.strip_suffix(NAME.1)).is_some_and(is_time);
    let mut ours: Vec<String> = names.into_iter().filter(is_ours).collect();
    ours.sort_unstable();
    ours.truncate(ours.len().saturating_sub(keep));
    ours
}

/// Writes a backup. The file gets its final name only when it is complete and on disk.
fn write(options: &ApiOptions, path: &Path) -> Result<Written, Failure> {
    let failed = |error: BackupError| Failure::refused(format!("{}: {error}", path.display()));
    if path.exists() {
        return Err(Failure::usage(format!("{} exists already", path.display())).hint("name another file"));
    }
    let mut part = path.as_os_str().to_owned();
    // The process ID keeps two processes from writing to the same file.
    part.push(format!(".{}{INCOMPLETE}", std::process::id()));
    let part = PathBuf::from(part);
    let written = with_restarts(|| fetch(options, &part, failed)).and_then(|(written, file)| {
        replace(&SystemDisk, &file, &part, path, &[]).map_err(|error| failed(error.into()))?;
        Ok(written)
    });
    if written.is_err() {
        // The incomplete file is useless.
        let _ = fs::remove_file(&part);
    }
    written
}

fn with_restarts<T>(mut attempt: impl FnMut() -> Result<T, Stopped>) -> Result<T, Failure> {
    let mut restarts = 0;
    loop {
        match attempt() {
            Ok(done) => return Ok(done),
            Err(Stopped::Interrupted(_)) if restarts < RESTARTS => restarts += 1,
            Err(Stopped::Failed(failure) | Stopped::Interrupted(failure)) => return Err(failure),
        }
        tell("rookery: the cluster cannot continue this backup, so it begins again");
    }
}

fn fetch(
    options: &ApiOptions,
    part: &Path,
    failed: impl Fn(BackupError) -> Failure,
) -> Result<(Written, File), Stopped> {
    let mut seal = [0; 32];
    SystemRng.fill(&mut seal);
    let at = SystemClock.wall();
    let mut reply = next_part(options, &seal, Vec::new())?;
    let cluster = reply.cluster.parse().map_err(|_| Failure::refused("the server named no cluster"))?;
    let (shards, mut absent) = (reply.shards, BTreeSet::new());
    let about = About { cluster, at, shards, program: env!("CARGO_PKG_VERSION").to_owned(), seal };
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(part);
    let file = file.map_err(|error| failed(error.into()))?;
    let mut writer = Writer::begin(BufWriter::new(file), &about).map_err(&failed)?;
    let (shown, mut fetched) = (progress("backing up", None), 0);
    loop {
        for item in &reply.items {
            writer.put(item).map_err(&failed)?;
            fetched += item.len();
        }
        shown.set_message(format!("{} MiB", fetched >> 20));
        absent.extend(reply.absent);
        if reply.next.is_empty() {
            break;
        }
        reply = further_part(options, &seal, &reply.next)?;
    }
    let file = writer.finish().map_err(&failed)?.into_inner().map_err(|error| failed(error.into_error().into()))?;
    let bytes = file.metadata().map_err(|error| failed(error.into()))?.len();
    Ok((Written { cluster, bytes, absent }, file))
}

/// [`next_part`] for all parts but the first. Waits for some time if the cluster does not answer, because a node may be
/// restarting or a group may have no leader.
fn further_part(options: &ApiOptions, seal: &[u8; 32], after: &[u8]) -> Result<BackupReply, Stopped> {
    let begun = SystemClock.now();
    loop {
        match next_part(options, seal, after.to_vec()) {
            Err(Stopped::Failed(failure)) if failure.may_pass() && SystemClock.now().since(begun) < PATIENCE => {
                std::thread::sleep(PAUSE);
            }
            reply => return reply,
        }
    }
}

/// Finds the server for every part. With `--data-dir`, the token is valid only for some minutes, and a backup may take
/// longer.
fn next_part(options: &ApiOptions, seal: &[u8; 32], after: Vec<u8>) -> Result<BackupReply, Stopped> {
    let message = BackupRequest { seal: seal.to_vec().into(), after: after.into() };
    Api::find(options)?.call(|via| {
        let message = message.clone();
        async move {
            match ClusterClient::new(via).max_decoding_message_size(MAX_PART_BYTES).backup(message).await {
                Err(status) if status.code() == Code::FailedPrecondition => {
                    Ok(Response::new(Err(Stopped::Interrupted(Failure::refused(status.message())))))
                }
                reply => Ok(reply?.map(Ok)),
            }
        }
    })?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_interrupted_backup_begins_again_and_not_for_ever() {
        let attempts = |stopped: fn(Failure) -> Stopped| {
            let mut attempts = 0;
            let result: Result<(), _> = with_restarts(|| {
                attempts += 1;
                Err(stopped(Failure::refused("no")))
            });
            assert_eq!(result, Err(Failure::refused("no")));
            attempts
        };
        assert_eq!([attempts(Stopped::Failed), attempts(Stopped::Interrupted)], [1, 1 + RESTARTS]);
    }

    #[test]
    fn only_the_oldest_backups_go() {
        let names = [3, 1, 2].map(|day| name(UnixMillis(day * 86_400_000 + 7)));
        assert_eq!(names[1], "rookery-19700102T000000Z.backup");
        let others = ["rookery-mine.backup", "rookery-19700101T000000Z.backup.part", "notes"].map(str::to_owned);
        let all = || names.iter().chain(&others).cloned().collect();
        assert_eq!(surplus(all(), 2), [names[1].clone()]);
        assert_eq!(surplus(all(), 3), Vec::<String>::new());
        assert_eq!(surplus(all(), 1), [names[1].clone(), names[2].clone()]);
    }
}
