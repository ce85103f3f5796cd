//! The system service that runs a node, and its user.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use rookery_telemetry::tell;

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

/// If root runs this command on the data folder of the service's user, starts the command again as that user. Root would
/// create files that the service cannot open.
pub(super) fn become_owner(data: &Path) -> Result<(), Failure> {
    // A node that root has always run stays root's.
    let owner = fs::metadata(data.join("node.json")).or_else(|_| fs::metadata(data)).map_or(0, |it| it.uid());
    if !rustix::process::geteuid().is_root() || owner == 0 || id("-u") != Some(owner) {
        return Ok(());
    }
    let group = id("-g").ok_or_else(|| Failure::refused(format!("cannot find the group of the user {USER}")))?;
    tell(&format!("running as the user {USER}, who owns {}", data.display()));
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

fn id(which: &str) -> Option<u32> {
    let printed = Command::new("id").args([which, USER]).output().ok()?.stdout;
    String::from_utf8(printed).ok()?.trim().parse().ok()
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
