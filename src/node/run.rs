//! Runs a node from start to stop.

mod parts;
mod stop;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rookery_broker::{Accountant, Mail, Mailbox, Worker, WorkerConfig};
use rookery_cluster::claims::{LocalShards, Sessions};
use rookery_cluster::clock::{SharedClock, SystemClock};
use rookery_cluster::consensus::SharedConsensus;
use rookery_cluster::control::{GrpcControl, Handover, NodeMetadata, SharedControl, SharedMeta};
use rookery_cluster::forward::{Door, Forward, ForwardConfig};
use rookery_cluster::handle::SharedWorkerPort;
use rookery_cluster::ids::{GroupId, NodeLife, WorkerId};
use rookery_cluster::join::NodeFiles;
use rookery_cluster::leases::driver::{Lease, LeaseStatus};
use rookery_cluster::metadata::{self, Metadata, State};
use rookery_cluster::net::{SharedNet, SharedPeers, TlsPeerChannels, TokioNet};
use rookery_cluster::pki::CaHash;
use rookery_cluster::placement::driver::Placement;
use rookery_cluster::retained::store::Store;
use rookery_cluster::rng::{SharedRng, SystemRng};
use rookery_cluster::swim::{self, DatagramKey, Members, SwimConfig};
use rookery_raft::{GroupConfig, Groups, Settings};
use tokio::task::{JoinHandle, JoinSet};

use super::admin::{Admin, ApiPorts};
use super::authority::Authority;
use super::client_tls::ClientCertificates;
use super::health::{LifeStats, NodeHealth};
use super::older::Folder;
use super::peers::{PeerPort, Serving};
use super::removal::Removal;
use super::services::{NodeServices, Parts};
use super::shards::Shards;
use super::stores::Stores;
use super::threads::Threads;
use super::{NodeError, card, distant, follow, found, homes, ingests, pushes, recover, sealing_key};
use crate::api::{Service, Tools};
use crate::config::Config;
use crate::listeners::Listeners;
use crate::listeners::reload::ReloadStats;

/// Pause before a failed read of the metadata is repeated. Some reads fail at once.
const READ_PAUSE: Duration = Duration::from_millis(100);

/// Why a run ended.
enum End {
    /// `stop` resolved.
    Stopped,
    /// The cluster ended this node's incarnation. The node begins a new one.
    LifeOver,
}

/// Serves until `stop` resolves. Runs on the control plane's runtime.
///
/// # Errors
/// Why the node cannot serve.
pub async fn serve(config: Config, stop: impl Future<Output = ()>) -> Result<(), NodeError> {
    rookery_cluster::pki::install_crypto();
    let config = super::cgroup::fit(config);
    tokio::pin!(stop);
    loop {
        let mut node = tokio::select! {
            () = &mut stop => return Ok(()),
            node = Box::pin(parts::start(&config)) => node?,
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

/// The parts that run before the node has a life.
struct Node {
    config: Config,
    files: Arc<NodeFiles>,
    ca: CaHash,
    clock: SharedClock,
    rng: SharedRng,
    stores: Arc<Stores>,
    groups: Groups,
    metadata: Metadata,
    peers: Arc<TlsPeerChannels>,
    lease: Lease,
    sessions: Sessions,
    services: Arc<NodeServices>,
    authority: Arc<Authority>,
    door: Door,
    admin: Arc<Admin>,
    health: Arc<NodeHealth>,
    api: Option<ApiPorts>,
    port: Option<Serving>,
    data_threads: Threads,
    handshake_threads: Threads,
    placement: Option<Placement>,
    tasks: JoinSet<()>,
    serving: Option<Life>,
}

/// The parts that serve clients during one life.
struct Life {
    workers: Vec<Worker>,
    forward: Forward,
    accountant: Arc<Accountant>,
    listeners: Listeners,
    reloads: Option<Arc<ReloadStats>>,
    members: Members,
    swim: JoinHandle<()>,
    _tasks: JoinSet<()>,
}

impl Node {
    async fn start(config: &Config) -> Result<Self, NodeError> {
        let data = &config.node.data_dir;
        let files = NodeFiles::load(data).map_err(NodeError::Files)?;
        let files = Arc::new(files.ok_or_else(|| recover::no_member(data))?);
        let (clock, rng): (SharedClock, SharedRng) = (Arc::new(SystemClock), Arc::new(SystemRng));
        let tls = files.tls(clock.clone())?;
        let data_threads = Threads::data().map_err(NodeError::Threads)?;
        let handshake_threads = Threads::handshakes().map_err(NodeError::Threads)?;
        let peers = TlsPeerChannels::new(Arc::new(TokioNet), tls.clone(), clock.clone(), data_threads.handle());
        for (node, address) in files.peers.iter().filter(|(node, _)| **node != files.node) {
            peers.set_address(*node, address.clone());
        }
        let stores = Arc::new(Stores::open(data, config.limits.retained, clock.clone(), rng.clone())?);
        let shared_peers: SharedPeers = peers.clone();
        let groups = Groups::start(Settings {
            node: files.node,
            peers: shared_peers.clone(),
            snapshots: stores.snapshots.clone(),
            clock: clock.clone(),
            rng: rng.clone(),
        });
        let (machine, views) = metadata::machine();
        groups.withhold_votes();
        groups.set_route(GroupId::METADATA, files.peers.keys().copied().collect());
        groups.add_group(GroupConfig::metadata(stores.metadata.clone(), Box::new(machine))).await?;
        let consensus: SharedConsensus = Arc::new(groups.clone());
        let metadata = Metadata::new(consensus.clone(), views, clock.clone(), rng.clone());
        let control: SharedControl = Arc::new(GrpcControl::new(shared_peers));
        let folder = Folder::open(data, &files, tls.ca_hash(), &clock, &groups, &metadata, &stores.retained);
        let folder = Arc::new(folder.map_err(NodeError::Files)?);
        let begin = folder.clone();
        let begin = Arc::new(move |last, next| begin.begin(last, next));
        let own_metadata = Arc::new(NodeMetadata::new(metadata.clone(), files.node, card::card(config), begin));
        let meta: SharedMeta = own_metadata.clone();
        let local_shards = LocalShards::default();
        let mut tasks = JoinSet::new();
        tasks.spawn(folder.clone().check());
        tasks.spawn(follow::addresses(files.node, metadata.watch(), peers.clone(), groups.clone()));
        let shards = Shards::new(files.node, &clock, &metadata, &groups, &local_shards, &stores);
        tasks.spawn(shards.clone().run());
        tasks.spawn(shards.clone().watch_disk());
        let links = parts::links(files.node, &clock, &metadata, &peers, shards);
        found::complete(data, &files, &groups, &metadata).await?;
        let lease = Lease::start(files.node, clock.clone(), consensus.clone(), meta.clone(), control.clone());
        let retained = stores.retained.clone();
        lease.watch_disk(Box::new(move || retained.disk_wait()));
        let sessions = Sessions::start(
            files.node,
            clock.clone(),
            consensus.clone(),
            meta.clone(),
            control.clone(),
            lease.clone(),
            local_shards,
        );
        let mailboxes: Vec<Arc<Mailbox>> = (0..config.node.workers).map(|_| Arc::default()).collect();
        let services = NodeServices::new(Parts {
            budgets: parts::budgets(config, &metadata),
            lease: lease.clone(),
            metadata: metadata.clone(),
            sessions: sessions.clone(),
            handover: Handover::new(peers.clone()),
            meta: meta.clone(),
            calls: control.clone(),
            clock: clock.clone(),
            handshakes: handshake_threads.handle(),
            domain: config.node.domain.clone(),
            mailboxes,
            store: stores.retained.clone(),
            figures: parts::figures(config, files.node, &clock, &metadata, &stores.retained),
            outbound: parts::outbound(config)?,
        });
        let authority = Arc::new(Authority {
            metadata: metadata.clone(),
            files: files.clone(),
            own_address: card::advertised(config),
            sealer: sealing_key::find_sealer(config, &files).await?,
            clock: clock.clone(),
            rng: rng.clone(),
            lease: lease.clone(),
        });
        let door = Door::default();
        let port = PeerPort {
            config: config.cluster.clone(),
            tls: tls.clone(),
            groups: groups.clone(),
            metadata: metadata.clone(),
            lease: lease.clone(),
            sessions: sessions.clone(),
            meta: own_metadata,
            links: links.clone(),
            name: files.name.clone(),
            services: services.clone(),
            authority: authority.clone(),
            door: door.clone(),
            data: data_threads.handle(),
            channels: peers.clone(),
            last_known: files.peers.values().cloned().collect(),
        };
        let port = port.open().await.map_err(|error| NodeError::Port {
            what: "cluster.listen",
            at: config.cluster.listen,
            error,
        })?;
        let admin = Arc::new(Admin {
            node: files.node,
            groups: groups.clone(),
            metadata: metadata.clone(),
            lease: lease.clone(),
            meta: meta.clone(),
            control: control.clone(),
            workers: services.clone(),
            folder,
            links,
            members: RwLock::default(),
            distances: peers.distances(),
            serving: RwLock::default(),
            backups: parts::backups(&services, &stores.retained, &consensus, &authority.sealer, &rng),
        });
        let health = Arc::new(NodeHealth {
            admin: admin.clone(),
            lease: lease.clone(),
            sessions: sessions.clone(),
            verifier: services.verifier().clone(),
            hooks: services.hooks.stats(),
            peers: peers.clone(),
            life: RwLock::default(),
        });
        let tools = Tools {
            metadata: metadata.clone(),
            sealer: authority.sealer.clone(),
            clock: clock.clone(),
            rng: rng.clone(),
            everywhere: admin.clone(),
            cluster: admin.clone(),
            endpoint: parts::endpoint(config),
            messages: parts::messages(&services, &clock, &rng),
            outbound: services.outbound.clone(),
        };
        let ca = tls.ca_hash();
        let service = Service::new(tools);
        let api = ApiPorts::open(config, service, health.clone(), &tls, clock.clone(), &services.budgets).await?;
        parts::keep_certificate(&mut tasks, config, tls, &authority);
        tasks.spawn(distant::watch(files.node, metadata.clone(), peers.distances()));
        parts::keep_keys(&mut tasks, &authority, &consensus);
        tasks.spawn(services.logins.key_sets.clone().keep_fresh(consensus.clone()));
        let placement = Placement::start(files.node, clock.clone(), consensus, metadata.clone());
        Ok(Self {
            config: config.clone(),
            files,
            ca,
            clock,
            rng,
            stores,
            groups,
            metadata,
            peers,
            lease,
            sessions,
            services,
            authority,
            door,
            admin,
            health,
            api: Some(api),
            port: Some(port),
            data_threads,
            handshake_threads,
            placement: Some(placement),
            tasks,
            serving: None,
        })
    }

    /// Serves clients once the node has a life and a lease, until that life ends.
    async fn serve(&mut self) -> Result<End, NodeError> {
        let mut status = self.lease.status();
        let begun = |status: &LeaseStatus| status.life.is_some() && status.held || status.superseded.is_some();
        let found = status.wait_for(begun).await.map(|status| *status).unwrap_or_default();
        parts::check_alone(&self.config, &found)?;
        let life = found.life;
        let Some(life) = life else { return Ok(End::LifeOver) };
        // R11 relies on this read: it includes every node whose lease was granted before this node's.
        let view = loop {
            match self.metadata.read().await {
                Ok(view) => break view,
                Err(error) => tracing::warn!(%error, "waiting for the metadata"),
            }
            tokio::time::sleep(READ_PAUSE).await;
        };
        let begun = self.begin(life, view).await?;
        *self.admin.members.write() = Some(begun.members.clone());
        *self.health.life.write() = Some(LifeStats {
            workers: begun.workers.iter().map(Worker::stats).collect(),
            forward: begun.forward.clone(),
            listeners: begun.listeners.counters(),
            reloads: begun.reloads.clone(),
            accountant: begun.accountant.clone(),
            retained: self.stores.retained.clone(),
        });
        self.serving = Some(begun);
        *self.admin.serving.write() = true;
        tracing::info!(%life, "serving");
        // An error means that the lease's driver has ended, and then nothing renews the lease.
        let over = status.wait_for(|status| status.life != Some(life)).await.map(|status| *status).unwrap_or_default();
        parts::check_alone(&self.config, &over)?;
        Ok(End::LifeOver)
    }

    async fn begin(&self, life: NodeLife, view: Arc<State>) -> Result<Life, NodeError> {
        let mailboxes = self.services.mailboxes().to_vec();
        let ports: Vec<SharedWorkerPort> = mailboxes.iter().map(|m| m.clone() as SharedWorkerPort).collect();
        for (id, port) in ports.iter().enumerate() {
            self.sessions.attach(WorkerId(id as u16), port.clone());
        }
        let peers: SharedPeers = self.peers.clone();
        let forward = Forward::start_behind(
            ForwardConfig {
                own: life,
                workers: ports,
                peers,
                clock: self.clock.clone(),
                data: self.data_threads.handle(),
                control: tokio::runtime::Handle::current(),
                retained: Some(self.retained(&view)),
            },
            &self.door,
        );
        self.services.begin(life, forward.clone());
        let seed = self.rng.u64();
        let accountant = Arc::new(Accountant::new(self.config.limits.buffers));
        mailboxes.iter().for_each(|mailbox| mailbox.post(Mail::AwaitHomes(true)));
        let workers = (0..mailboxes.len() as u16).map(|id| {
            Worker::start(WorkerConfig {
                id: WorkerId(id),
                life,
                services: self.services.clone(),
                mailboxes: mailboxes.clone(),
                clock: self.clock.clone(),
                seed,
                accountant: accountant.clone(),
                progress: self.lease.worker_progress(WorkerId(id)),
            })
        });
        let workers = workers.collect::<io::Result<Vec<_>>>().map_err(NodeError::Threads)?;
        let mut tasks = JoinSet::new();
        tasks.spawn(follow::whereabouts(
            view.clone(),
            self.metadata.watch(),
            self.files.clone(),
            self.config.node.data_dir.clone(),
            self.peers.clone(),
        ));
        tasks.spawn(follow::workers(
            self.files.node,
            view,
            self.metadata.watch(),
            forward.clone(),
            self.services.clone(),
            self.stores.retained.clone(),
        ));
        let (members, swim) = self.membership(life, &mut tasks).await?;
        homes::take_up(&self.services, &self.config.node.data_dir).await;
        tasks.spawn(homes::look_after(self.services.clone()));
        pushes::start(&mut tasks, &self.services, &self.authority, &self.config)?;
        ingests::start(&mut tasks, (&self.services, &self.authority, &self.config), life, self.peers.clone()).await?;
        let certificates =
            ClientCertificates::load(&self.config, &self.metadata, &self.authority, &self.clock, &self.rng)?;
        let (tls, reloads) = (certificates.tls.clone(), certificates.stats());
        let listeners = self.listen(&mut tasks, tls, mailboxes)?;
        tasks.spawn(certificates.keep());
        Ok(Life { workers, forward, accountant, listeners, reloads, members, swim, _tasks: tasks })
    }
}
