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
//! When the cluster ends the node's incarnation (R3), the same process shuts every part down, and starts again under a
//! new one.

mod admin;
mod clients;
mod drain;
mod follow;
mod handover;
mod homes;
mod host;
mod incarnation;
mod local;
mod monitoring;
mod peer_port;
mod queues;
mod services;
mod start;
mod stop;
mod switch;

use std::sync::Arc;

use rookery_cluster::claims::Claims;
use rookery_cluster::clock::SharedClock;
use rookery_cluster::forward::ForwardService;
use rookery_cluster::join::NodeFiles;
use rookery_cluster::leases::driver::Lease;
use rookery_cluster::metadata::Metadata;
use rookery_cluster::net::{SharedNet, TlsPeerChannels};
use rookery_cluster::pki::CaHash;
use rookery_cluster::placement::driver::Placement;
use rookery_cluster::queues::MessageStores;
use rookery_cluster::rng::SharedRng;
use rookery_cluster::threads::Threads;
use rookery_raft::Groups;
use tokio::task::JoinSet;

use self::admin::{Admin, ApiPorts};
use self::host::ThisMachine;
pub use self::host::{Administration, Host};
use self::incarnation::Running;
use self::monitoring::NodeHealth;
use self::peer_port::Serving;
use self::services::NodeServices;
use crate::config::{Config, fit_cgroup};
use crate::lifecycle::NodeError;
use crate::lifecycle::authority::Authority;
use crate::lifecycle::removal::Removal;
use crate::peers::card;
pub use crate::replicas::stores::Stores;

/// Why a run ended.
enum End {
    /// `stop` resolved.
    Stopped,
    /// The cluster ended this node's incarnation. The node begins a new one.
    IncarnationOver,
}

/// Serves until `stop` resolves. Runs on the control plane's runtime.
///
/// # Errors
/// Why the node cannot serve.
pub async fn serve(config: Config, net: SharedNet, stop: impl Future<Output = ()>) -> Result<(), NodeError> {
    serve_on(Arc::new(ThisMachine(net)), fit_cgroup(config), stop).await
}

/// As [`serve`], on any host.
///
/// # Errors
/// Why the node cannot serve.
pub async fn serve_on(host: Arc<dyn Host>, config: Config, stop: impl Future<Output = ()>) -> Result<(), NodeError> {
    rookery_cluster::pki::install_crypto();
    tokio::pin!(stop);
    loop {
        let mut node = tokio::select! {
            () = &mut stop => return Ok(()),
            node = Box::pin(start::when_disk_has_space(&host, &config)) => node?,
        };
        let removed = node.removal();
        let end = tokio::select! {
            () = &mut stop => Ok(End::Stopped),
            gone = removed.happened() => Err(gone),
            end = node.serve() => end,
        };
        // Stop properly after an error too: running parts must not simply be dropped.
        node.stop(&end).await;
        if let End::Stopped = end? {
            return Ok(());
        }
        tracing::warn!("this node starts again with a new lease");
    }
}

/// The parts that run before the node has an incarnation.
struct Node {
    host: Arc<dyn Host>,
    config: Config,
    files: Arc<NodeFiles>,
    ca: CaHash,
    clock: SharedClock,
    rng: SharedRng,
    stores: Arc<Stores>,
    messages: Arc<MessageStores>,
    groups: Groups,
    metadata: Metadata,
    peers: Arc<TlsPeerChannels>,
    lease: Lease,
    sessions: Claims,
    services: Arc<NodeServices>,
    authority: Arc<Authority>,
    forwarding: ForwardService,
    admin: Arc<Admin>,
    health: Arc<NodeHealth>,
    api: Option<ApiPorts>,
    port: Option<Serving>,
    data_threads: Threads,
    shard_threads: Threads,
    handshake_threads: Threads,
    placement: Option<Placement>,
    tasks: JoinSet<()>,
    serving: Option<Running>,
}

impl Node {
    fn removal(&self) -> Removal {
        Removal {
            files: self.files.clone(),
            data: self.config.node.data_dir.clone(),
            address: card::advertised(&self.config),
            ca: self.ca,
            net: self.host.net(),
            clock: self.clock.clone(),
            lease: self.lease.clone(),
            metadata: self.metadata.clone(),
        }
    }
}
