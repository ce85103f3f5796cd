//! `rookery serve`, and the commands that prepare a node for it, such as `rookery cluster init` and `rookery cluster
//! join`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use rookery_base::clock::{SharedClock, SystemClock, wait_for_slot};
use rookery_base::mutants::Mutant;
use rookery_base::priority::favor_control_plane;
use rookery_base::rng::{SharedRng, SystemRng};
use rookery_config::{Config, Flags, has_own_cpu_share};
use rookery_net::TokioNet;
use rookery_node::lifecycle::recover::{Recovered, Survey};
use rookery_node::lifecycle::restore::{Choices, Contents};
use rookery_node::lifecycle::{NodeError, bootstrap, recover, restore};
use rookery_node::node;
use tokio::signal::unix::{SignalKind, signal};

use super::watchdog::Watchdog;
use crate::cli::Failure;

/// Threads of the control plane (R18): Raft, SWIM, leases and gRPC. Threads wake each other up, which costs a small
/// machine time even when nothing happens. So a small machine has only one.
const CONTROL_THREADS: usize = 2;

#[derive(Debug, Default, Args)]
pub(crate) struct ServeCommand {
    /// The node's configuration file (TOML).
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    settings: Flags,
    /// Stop when the parent process exits.
    #[arg(long, hide = true)]
    with_parent: bool,
    /// Delay the traffic to other regions, as the `rookery dev` in this directory does.
    #[arg(long, value_name = "DIR", hide = true)]
    dev_regions: Option<PathBuf>,
}

impl ServeCommand {
    pub(super) fn with_config(config: Option<PathBuf>) -> Self {
        Self { config, ..Self::default() }
    }
}

/// Runs a node until SIGINT or SIGTERM.
pub(crate) fn serve(command: &ServeCommand) -> Result<(), Failure> {
    serve_with(command, &failure)
}

/// As [`serve`]. `failed` handles the error with which the node has stopped.
pub(super) fn serve_with(command: &ServeCommand, failed: &dyn Fn(NodeError) -> Failure) -> Result<(), Failure> {
    let runtime = control_plane()?;
    outlive_hangups(&runtime)?;
    let mut config = read_config(command.config.as_deref(), &command.settings)?;
    super::service::restart_as_owner(&config.node.data_dir)?;
    rookery_telemetry::start_log(&config.log).map_err(Failure::refused)?;
    rookery_telemetry::end_on_panic();
    if let Some(mutant) = Mutant::chosen() {
        tracing::error!(?mutant, "this node breaks a promise on purpose, because CHAOS_MUTANT is set");
    }
    config.limits.connections = super::open_files::make_room(config.limits.connections);
    if command.with_parent {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))
            .map_err(Failure::refused)?;
    }
    let net = match &command.dev_regions {
        Some(folder) => crate::dev::distant_net(folder, &config.node.region).map_err(Failure::refused)?,
        None => Arc::new(TokioNet),
    };
    // The nodes of `rookery dev` share a cgroup, in which the first one may still be alone.
    if let Some(nice) = favor_control_plane(!command.with_parent && has_own_cpu_share()) {
        tracing::info!(nice, "threads that serve clients have a lower priority than leases and elections");
    }
    let watchdog = Watchdog::start(&config.node.data_dir).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot start the watchdog; after a crash, the other nodes will wait for this node's lease");
        None
    });
    super::allocator::start_releasing().map_err(Failure::refused)?;
    let running = watchdog.as_ref().map(|watchdog| watchdog.running);
    let served = runtime.block_on(async {
        let stop = stop_signal()?;
        node::serve(config, net, running, Box::pin(stop)).await.map_err(failed)
    });
    // The remaining tasks have been told to stop. Blocking work on files is not awaited.
    runtime.shutdown_background();
    served
}

/// Creates a cluster. Returns the cluster's secrets, which are shown only once, and this node's address for other
/// nodes.
pub(crate) fn init(file: Option<&Path>, settings: &Flags) -> Result<(bootstrap::Founded, String), Failure> {
    rookery_net::pki::install_crypto();
    let config = load(file, settings)?;
    let clock: SharedClock = Arc::new(SystemClock);
    let founded = bootstrap::init(&config, &clock, &SystemRng).map_err(failure)?;
    Ok((founded, config.cluster.advertised(config.cluster.listen)))
}

/// Creates a cluster from the backup `from`. Returns the same as [`init`], and the backup's content.
pub(crate) fn restore(
    file: Option<&Path>,
    settings: &Flags,
    from: &Path,
    choices: Choices,
) -> Result<(bootstrap::Founded, String, Contents), Failure> {
    rookery_net::pki::install_crypto();
    let config = read_config(file, settings)?;
    let backup = restore::OpenBackup::find(&config, from).map_err(failure)?;
    super::service::become_owner(&config.node.data_dir)?;
    let (clock, rng): (SharedClock, SharedRng) = (Arc::new(SystemClock), Arc::new(SystemRng));
    let (founded, contents) = restore::restore(&config, &clock, &rng, &backup, choices).map_err(failure)?;
    Ok((founded, config.cluster.advertised(config.cluster.listen), contents))
}

/// Creates a cluster from this node's data after the old cluster is lost. Returns the same as [`init`], and what was
/// recovered. `None` if the user did not confirm.
pub(crate) fn recover(
    file: Option<&Path>,
    settings: &Flags,
    choices: Choices,
    confirm: impl FnOnce(&Survey) -> bool,
) -> Result<Option<(bootstrap::Founded, String, Recovered)>, Failure> {
    rookery_net::pki::install_crypto();
    let config = load(file, settings)?;
    let (clock, rng): (SharedClock, SharedRng) = (Arc::new(SystemClock), Arc::new(SystemRng));
    let recovered = recover::recover(&config, &clock, &rng, choices, confirm).map_err(failure)?;
    let at = config.cluster.advertised(config.cluster.listen);
    Ok(recovered.map(|(founded, recovered)| (founded, at, recovered)))
}

/// Joins the cluster of the node at `at`.
pub(crate) fn join(file: Option<&Path>, settings: &Flags, at: &str, token: &str) -> Result<bootstrap::Joined, Failure> {
    rookery_net::pki::install_crypto();
    let config = load(file, settings)?;
    let joined = control_plane()?.block_on(bootstrap::join(&config, &TokioNet, Arc::new(SystemClock), at, token));
    joined.map_err(failure)
}

fn read_config(file: Option<&Path>, settings: &Flags) -> Result<Config, Failure> {
    Config::load(file, std::env::vars_os(), settings).map_err(Failure::usage)
}

/// Reads the configuration for a command that writes to the data folder.
fn load(file: Option<&Path>, settings: &Flags) -> Result<Config, Failure> {
    let config = read_config(file, settings)?;
    super::service::become_owner(&config.node.data_dir)?;
    Ok(config)
}

pub(crate) fn control_plane() -> Result<tokio::runtime::Runtime, Failure> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = (cores / 2).clamp(1, CONTROL_THREADS);
    wait_for_slot(&SystemClock);
    rookery_base::threads::control_plane(threads).map_err(Failure::refused)
}

/// Ignores SIGHUP, which only asks for changed certificates to be loaded. By default it would end the process, and
/// systemd would take that for a normal stop.
fn outlive_hangups(runtime: &tokio::runtime::Runtime) -> Result<(), Failure> {
    let _context = runtime.enter();
    // After a process has listened for a signal once, that signal no longer ends it.
    signal(SignalKind::hangup()).map(drop).map_err(Failure::refused)
}

/// Resolves at the first SIGINT or SIGTERM.
pub(crate) fn stop_signal() -> Result<impl Future<Output = ()>, Failure> {
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Failure::refused)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(Failure::refused)?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

pub(crate) fn failure(error: NodeError) -> Failure {
    match error {
        NodeError::NoMember(_)
        | NodeError::Member(_)
        | NodeError::NotEmpty { .. }
        | NodeError::NoMetadata(_)
        | NodeError::Recovering(_) => Failure::usage(error),
        NodeError::Join(_) => Failure::unreachable(error),
        NodeError::Removed { .. } | NodeError::Superseded { .. } => Failure::gone(error),
        other => Failure::refused(other),
    }
}
