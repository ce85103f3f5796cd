//! `rookery watchdog`, and the one that `rookery serve` starts beside itself.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use rookery_base::clock::SystemClock;
use rookery_net::TokioNet;
use rookery_node::lifecycle::watchdog::{self, RunningFile, Watch};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use crate::cli::Failure;

/// How often a watchdog looks whether a node has started.
const LOOK_EVERY: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub(crate) struct WatchdogCommand {
    /// The node's data directory.
    #[arg(long, value_name = "DIR", env = "ROOKERY_NODE_DATA_DIR")]
    data_dir: PathBuf,
    /// Watch only the parent process.
    #[arg(long, hide = true)]
    of_parent: bool,
}

/// A node's watchdog process, which ends when this is dropped, and the file that it waits for.
pub(super) struct Watchdog {
    pub running: &'static RunningFile,
    process: Child,
}

impl Watchdog {
    /// `None` if no node can start in the folder `data`.
    pub(super) fn start(data: &Path) -> io::Result<Option<Self>> {
        let Some(running) = RunningFile::lock(data)? else { return Ok(None) };
        // Only the end of the process may release the lock.
        let running = Box::leak(Box::new(running));
        let mut command = Command::new(std::env::current_exe()?);
        command.arg0("rookery-watchdog").args(["watchdog", "--of-parent", "--data-dir"]).arg(data);
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Some(Self { running, process }))
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // Both fail only if the process has ended.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// Runs until it is stopped. With `--of-parent`, it ends after one report.
pub(crate) fn run(WatchdogCommand { data_dir, of_parent }: WatchdogCommand) -> Result<(), Failure> {
    rookery_net::pki::install_crypto();
    // So that `killall rookery` and `pgrep -x rookery` find only the node. The name has no other effect.
    let _ = rustix::thread::set_name(c"rookery-watchdog");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Failure::refused)?;
    let unreadable = |error| Failure::refused(format!("cannot watch the node in {}: {error}", data_dir.display()));
    if of_parent {
        outlive_signals(&runtime).map_err(Failure::refused)?;
        let registered = Watch::of_parent(&data_dir).and_then(Watch::wait).map_err(unreadable)?;
        let report = watchdog::report(&data_dir, &TokioNet, Arc::new(SystemClock), &registered);
        return runtime.block_on(report).map_err(Failure::refused);
    }
    if !data_dir.is_dir() {
        return Err(Failure::usage(format!("{} is no directory: name the node's data directory", data_dir.display())));
    }
    let watched = runtime.block_on(async {
        tokio::select! {
            () = super::serve::stop_signal()? => Ok(()),
            failure = watch_all(&data_dir) => failure.map_err(unreadable),
        }
    });
    // Its thread may still wait for the lock.
    runtime.shutdown_background();
    watched
}

/// Reports the end of each process that runs the node.
async fn watch_all(data: &Path) -> io::Result<()> {
    loop {
        if let Some(watch) = Watch::of_running(data)? {
            rookery_telemetry::tell(&format!("a node runs in {}", data.display()));
            let registered = tokio::task::spawn_blocking(|| watch.wait()).await??;
            watchdog::report(data, &TokioNet, Arc::new(SystemClock), &registered).await.map_err(io::Error::other)?;
            rookery_telemetry::tell("the node's process has ended");
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// After a crash, systemd sends SIGTERM to the remaining processes of the service. A terminal sends its signals to the
/// node and the watchdog alike.
fn outlive_signals(runtime: &Runtime) -> io::Result<()> {
    let _context = runtime.enter();
    // After a process has listened for a signal once, that signal no longer ends it.
    [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()]
        .into_iter()
        .try_for_each(|kind| signal(kind).map(drop))
}
