//! What the suite does to the machine that it runs on: network namespaces, disks, clocks and cgroups for the nodes.

pub mod abilities;
pub mod cgroup;
pub mod clock;
pub mod disk;
pub mod links;
pub mod network;
pub mod scratch;
mod switch;

use std::ffi::OsStr;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

/// The command for a tool of the system. Some are in `sbin`, which is not on every user's path.
fn tool(words: &str, last: impl AsRef<OsStr>) -> Command {
    let mut words = words.split(' ');
    let mut command = Command::new(words.next().unwrap_or_default());
    let path = std::env::var("PATH").unwrap_or_default() + ":/usr/sbin:/sbin";
    command.args(words).arg(last).env("PATH", path).stdin(Stdio::null());
    command
}

/// Runs a tool to its end, and returns its output.
pub fn run(command: &mut Command) -> Result<String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.output().with_context(|| format!("cannot run {name}"))?;
    if !output.status.success() {
        bail!("{name} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Does blocking work on another thread, so that the clients go on.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// The anonymous resident memory of a process.
pub fn memory_mib(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.split_whitespace().next()?;
    Some(kib.parse::<u64>().ok()? / 1024)
}
