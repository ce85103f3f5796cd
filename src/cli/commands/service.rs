//! The system service that runs a node, and its user.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use rookery_telemetry::tell;
use rustix::process::{Gid, Uid};
use rustix::thread::{self, CapabilitySet, CapabilitySets};

use crate::cli::Failure;

const USER: &str = "rookery";
/// Starts the service, now and at each boot.
pub(super) const START: &str = "systemctl enable --now rookery";
/// The unit file of an administrator, and that of the Debian package, in the order of their precedence.
const UNITS: [&str; 2] = ["/etc/systemd/system/rookery.service", "/usr/lib/systemd/system/rookery.service"];

/// The command that starts the node of the file `config`.
pub(super) fn start_command(config: Option<&Path>) -> String {
    match config {
        Some(file) if runs(file) => START.to_owned(),
        // Quoted, because the path may contain spaces.
        Some(file) => format!("rookery serve --config '{}'", file.display()),
        None => "rookery serve".to_owned(),
    }
}

/// Whether a service is installed that runs the node of the file `config`.
fn runs(config: &Path) -> bool {
    let unit = UNITS.iter().find_map(|path| fs::read_to_string(path).ok());
    unit.is_some_and(|unit| names(&unit, config))
}

fn names(unit: &str, config: &Path) -> bool {
    let Ok(config) = std::path::absolute(config) else { return false };
    let commands = unit.lines().filter_map(|line| line.strip_prefix("ExecStart="));
    commands.flat_map(str::split_whitespace).any(|word| Path::new(word) == config)
}

/// The IDs of the service's user.
struct Owner {
    user: u32,
    group: u32,
}

/// The service's user, if root runs this command on that user's data folder. Root would create files that the service
/// cannot open.
fn owner(data: &Path) -> Result<Option<Owner>, Failure> {
    // A node that root has always run stays root's.
    let user = fs::metadata(data.join("node.json")).or_else(|_| fs::metadata(data)).map_or(0, |it| it.uid());
    if !rustix::process::geteuid().is_root() || user == 0 || ids("-u") != [user] {
        return Ok(None);
    }
    let group = ids("-g").pop().ok_or_else(|| Failure::refused(format!("cannot find the group of the user {USER}")))?;
    tell(&format!("running as the user {USER}, who owns {}", data.display()));
    Ok(Some(Owner { user, group }))
}

/// Switches this thread to the [`owner`]. New threads inherit that user. Open the command's inputs first, because they
/// may be readable only by root.
pub(super) fn become_owner(data: &Path) -> Result<(), Failure> {
    let Some(owner) = owner(data)? else { return Ok(()) };
    switch_thread(&owner).map_err(|error| Failure::refused(format!("cannot switch to the user {USER}: {error}")))
}

fn switch_thread(owner: &Owner) -> rustix::io::Result<()> {
    // Like the service, it may listen on port 443.
    let kept = thread::capabilities(None)?.permitted & CapabilitySet::NET_BIND_SERVICE;
    thread::set_keep_capabilities(true)?;
    thread::set_thread_groups(&Vec::from_iter(ids("-G").into_iter().map(Gid::from_raw)))?;
    thread::set_thread_gid(Gid::from_raw(owner.group))?;
    thread::set_thread_uid(Uid::from_raw(owner.user))?;
    thread::set_capabilities(
        None,
        CapabilitySets { effective: kept, permitted: kept, inheritable: CapabilitySet::empty() },
    )
}

/// Starts the command again as the [`owner`]. A process that serves clients must keep no thread of root.
pub(super) fn restart_as_owner(data: &Path) -> Result<(), Failure> {
    let Some(Owner { group, .. }) = owner(data)? else { return Ok(()) };
    let error = Command::new("setpriv")
        .args(["--reuid", USER, "--regid", &group.to_string(), "--init-groups"])
        // Like the service, it may listen on port 443.
        .args(["--inh-caps=+net_bind_service", "--ambient-caps=+net_bind_service", "--"])
        .arg(std::env::current_exe().map_err(Failure::refused)?)
        .args(std::env::args_os().skip(1))
        .env("HOME", data)
        .exec();
    Err(Failure::refused(format!("cannot run setpriv: {error}")).hint(format!("run this command as the user {USER}")))
}

fn ids(which: &str) -> Vec<u32> {
    let printed = Command::new("id").args([which, USER]).output().map(|it| it.stdout).unwrap_or_default();
    String::from_utf8_lossy(&printed).split_whitespace().filter_map(|id| id.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_packaged_service_runs_only_its_own_configuration() {
        let unit = include_str!("../../../scripts/rookery.service");
        assert!(names(unit, Path::new("/etc/rookery/rookery.toml")));
        assert!(!names(unit, Path::new("/etc/rookery/second.toml")));
    }
}
