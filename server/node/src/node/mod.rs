//! The composition root: creates the parts of a node, connects them, and shuts them down.
//!
//! ```text
//!  control plane (its own threads, R18)                          workers (a thread each)
//!  listeners ── handshakes ──────────────────── Mail::Adopt ──►  core · sockets
//!  auth ◄── Services::authenticate ─────────────────────────────┤
//!  claims, leases ── raft groups 0..S ── logs                   │
//!  forward (interest) ◄─ subscribe ─────────────────────────────┤
//!  data plane: forward (publishes) ◄─ send ─────────────────────┘
//! ```
//!
//! Leases, claims, forwarding and workers make a *cell*. A node has the cell of the cluster, and may have that of a home.
//! When its incarnation in a cell ends (R3), the node starts that cell again. All other parts keep running.

mod admin;
mod answers;
mod cells;
mod clients;
mod diagnostics;
mod drain;
mod follow;
mod history;
mod home_cell;
mod host;
mod incarnation;
mod load;
mod local;
mod migrate;
mod monitoring;
mod moves;
mod pauses;
mod peer_port;
mod ports;
mod queues;
mod rebalance;
mod recovery;
mod resources;
mod scheduled_backups;
mod send_back;
mod services;
mod start;
mod stop;
mod sys_totals;
mod usage;

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use rookery_base::clock::SharedClock;
use rookery_base::ids::CellId;
use rookery_base::rng::SharedRng;
use rookery_base::threads::Threads;
use rookery_broker::Accountant;
use rookery_cluster::join::NodeFiles;
use rookery_cluster::message_stores::MessageStores;
use rookery_cluster::placement::driver::Placement;
use rookery_config::{Config, fit_memory};
use rookery_metadata::{Metadata, Views};
use rookery_net::pki::NodeTls;
use rookery_net::{SharedNet, TlsPeerChannels};
use rookery_query::Handlers;
use rookery_raft::Groups;
use tokio::sync::{OnceCell, watch};
use tokio::task::JoinSet;

use self::admin::{Admin, ApiPorts};
use self::cells::Cells;
use self::host::ThisMachine;
pub use self::host::{Administration, Host};
use self::monitoring::NodeHealth;
use self::peer_port::Serving;
use self::ports::ClientPorts;
use crate::lifecycle::NodeError;
use crate::lifecycle::removal::Removal;
use crate::lifecycle::watchdog::RunningFile;
use crate::peers::card;
pub use crate::replicas::stores::Stores;

/// Why an incarnation ends.
enum End {
    /// `stop` resolved.
    Stopped,
    /// The other nodes have ended it, or its home was dissolved.
    IncarnationOver,
}

/// Serves until `stop` resolves. Runs on the control plane's runtime. `running` is the file that a watchdog reads.
///
/// # Errors
/// Why the node cannot serve.
pub async fn serve(
    config: Config,
    net: SharedNet,
    running: Option<&'static RunningFile>,
    stop: LocalBoxFuture<'_, ()>,
) -> Result<(), NodeError> {
    serve_on(Arc::new(ThisMachine { net, running }), fit_memory(config), stop).await
}

/// As [`serve`], on any host. The futures are boxed, because otherwise each calling crate would compile the whole node.
///
/// # Errors
/// Why the node cannot serve.
pub fn serve_on(
    host: Arc<dyn Host>,
    config: Config,
    stop: LocalBoxFuture<'_, ()>,
) -> LocalBoxFuture<'_, Result<(), NodeError>> {
    Box::pin(run(host, config, stop))
}

async fn run(host: Arc<dyn Host>, config: Config, mut stop: LocalBoxFuture<'_, ()>) -> Result<(), NodeError> {
    rookery_net::pki::install_crypto();
    let node = tokio::select! {
        () = &mut stop => return Ok(()),
        node = Box::pin(start::when_disk_has_space(&host, &config)) => node?,
    };
    let removed = node.removal();
    let reason_to_stop = async {
        tokio::select! {
            () = stop => Ok(()),
            () = node.stopping() => Ok(()),
            gone = removed.happened() => Err(gone),
            error = migrate::watch_for_old_peers(&node.files, &node.metadata, &node.peers) => Err(error),
        }
    };
    let (mut in_cluster, mut at_home) = (None, None);
    let ends = tokio::join!(
        node.stop_after(reason_to_stop),
        node.stop_after(Box::pin(node.serve_cell(CellId::CLUSTER, &mut in_cluster))),
        node.stop_after(Box::pin(node.serve_home(&mut at_home))),
    );
    let end = ends.0.and(ends.1).and(ends.2).map(|()| End::Stopped);
    // Stop properly after an error too: running parts must not simply be dropped.
    Box::pin(node.stop([in_cluster, at_home], &end)).await;
    end.map(drop).map_err(|error| removed.after_stop(error))
}

/// The parts that outlive incarnations.
struct Node {
    host: Arc<dyn Host>,
    config: Config,
    files: Arc<NodeFiles>,
    tls: Arc<NodeTls>,
    clock: SharedClock,
    rng: SharedRng,
    stores: Arc<Stores>,
    messages: Arc<MessageStores>,
    groups: Groups,
    views: Views,
    metadata: Metadata,
    peers: Arc<TlsPeerChannels>,
    cells: Arc<Cells>,
    accountant: Accountant,
    admin: Arc<Admin>,
    _handlers: Arc<Handlers>,
    health: Arc<NodeHealth>,
    api: Option<ApiPorts>,
    port: Option<Serving>,
    /// Opened when the first cell serves.
    client_ports: OnceCell<ClientPorts>,
    data_threads: Threads,
    shard_threads: Threads,
    handshake_threads: Threads,
    _proxy_threads: Threads,
    placement: Option<Placement>,
    proxy: JoinSet<()>,
    tasks: JoinSet<()>,
    stops: watch::Sender<bool>,
}

impl Node {
    /// Tells the cells to stop once `part` has ended. They are not cancelled, because one may be ending an incarnation.
    async fn stop_after<T>(&self, part: impl Future<Output = T>) -> T {
        let ended = part.await;
        self.stops.send_replace(true);
        ended
    }

    async fn stopping(&self) {
        // The sender is part of `self`.
        let _ = self.stops.subscribe().wait_for(|stops| *stops).await;
    }

    fn removal(&self) -> Removal {
        Removal {
            files: self.files.clone(),
            data: self.config.node.data_dir.clone(),
            address: card::advertised(&self.config),
            tls: self.tls.clone(),
            net: self.host.net(),
            clock: self.clock.clone(),
            lease: self.admin.lease.clone(),
            metadata: self.metadata.clone(),
        }
    }
}
