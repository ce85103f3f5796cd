//! Serves clients under one incarnation: starts the workers, the features and the ports for clients.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rookery_broker::{Accountant, Mail, Worker, WorkerConfig};
use rookery_cluster::feeds::FeedsConfig;
use rookery_cluster::forward::{Forward, ForwardConfig};
use rookery_cluster::handle::SharedWorkerPort;
use rookery_cluster::ids::{Incarnation, WorkerId};
use rookery_cluster::leases::driver::LeaseStatus;
use rookery_cluster::metadata::{Lease, State};
use rookery_cluster::net::SharedPeers;
use rookery_cluster::retained::store::Store;
use rookery_cluster::swim::{self, DatagramKey, Members, SwimConfig};
use tokio::task::{JoinHandle, JoinSet};

use super::queues::{QueueHost, Queues};
use super::{End, Node, drain, follow, switch};
use crate::client_tls::ClientCertificates;
use crate::config::Config;
use crate::lifecycle::NodeError;
use crate::listeners::{Bounds, Listeners};
use crate::metrics::ServingStats;
use crate::peers::{card, datagrams};

/// Pause before a failed read of the metadata is repeated. Some reads fail at once.
const READ_PAUSE: Duration = Duration::from_millis(100);

/// The parts that serve clients during one incarnation.
pub(super) struct Running {
    pub workers: Vec<Worker>,
    pub forward: Forward,
    pub accountant: Arc<Accountant>,
    pub listeners: Option<Listeners>,
    pub members: Members,
    pub swim: JoinHandle<()>,
    pub tasks: JoinSet<()>,
}

impl Node {
    /// Serves clients once the node has an incarnation and a lease, until that incarnation ends.
    pub(super) async fn serve(&mut self) -> Result<End, NodeError> {
        let mut status = self.lease.status();
        let begun = |status: &LeaseStatus| status.incarnation.is_some() && status.held || status.superseded.is_some();
        let found = status.wait_for(begun).await.map(|status| *status).unwrap_or_default();
        check_alone(&self.config, &found)?;
        let incarnation = found.incarnation;
        let Some(incarnation) = incarnation else { return Ok(End::IncarnationOver) };
        // R11 relies on this read: it includes every node whose lease was granted before this node's.
        let view = loop {
            match self.metadata.read().await {
                Ok(view) => break view,
                Err(error) => tracing::warn!(%error, "waiting for the metadata"),
            }
            tokio::time::sleep(READ_PAUSE).await;
        };
        let level = view.level();
        let running = self.begin(incarnation, view).await?;
        self.serving = Some(running);
        // An error means that the lease's driver has ended, and then nothing renews the lease.
        let mut ended = pin!(async {
            let over = status.wait_for(|status| status.incarnation != Some(incarnation)).await;
            over.map(|status| *status).unwrap_or_default()
        });
        // Loading sessions takes long, and cannot succeed once the incarnation has ended.
        let over = tokio::select! {
            over = &mut ended => over,
            () = switch::may_open(&self.services, level) => {
                self.open(incarnation).await?;
                ended.await
            }
        };
        check_alone(&self.config, &over)?;
        Ok(End::IncarnationOver)
    }

    /// Starts the workers, and what connects them to other nodes.
    async fn begin(&self, incarnation: Incarnation, view: Arc<State>) -> Result<Running, NodeError> {
        let mailboxes = self.services.mailboxes().to_vec();
        let ports: Vec<SharedWorkerPort> = mailboxes.iter().map(|m| m.clone() as SharedWorkerPort).collect();
        for (id, port) in ports.iter().enumerate() {
            self.sessions.attach(WorkerId(id as u16), port.clone());
        }
        let peers: SharedPeers = self.peers.clone();
        let forward = Forward::start_behind(
            ForwardConfig {
                own: incarnation,
                workers: ports.clone(),
                peers,
                clock: self.clock.clone(),
                data: self.data_threads.handle(),
                control: tokio::runtime::Handle::current(),
                retained: Some(self.retained(&view)),
            },
            &self.forwarding,
        );
        self.services.begin(incarnation, forward.clone());
        let mut tasks = JoinSet::new();
        let (level, queues) = (view.level(), self.queues(incarnation, &view, ports, forward.clone()));
        let seed = self.rng.u64();
        let accountant = Arc::new(Accountant::new(self.config.limits.buffers));
        mailboxes.iter().for_each(|mailbox| mailbox.post(Mail::AwaitHomes(true)));
        let workers = (0..mailboxes.len() as u16).map(|id| {
            self.host.worker(WorkerConfig {
                id: WorkerId(id),
                incarnation,
                services: self.services.clone(),
                mailboxes: mailboxes.clone(),
                clock: self.clock.clone(),
                seed,
                accountant: accountant.clone(),
                progress: self.lease.worker_progress(WorkerId(id)),
            })
        });
        let workers = workers.collect::<io::Result<Vec<_>>>().map_err(NodeError::Threads)?;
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
        tasks.spawn(drain::follow(self.admin.clone()));
        let (members, swim) = self.membership(incarnation, &mut tasks).await?;
        tasks.spawn(switch::run(self.services.clone(), level, queues));
        tasks.spawn(switch::raise_levels(self.services.clone(), Arc::new(self.groups.clone())));
        Ok(Running { workers, forward, accountant, listeners: None, members, swim, tasks })
    }

    fn queues(&self, own: Incarnation, view: &State, workers: Vec<SharedWorkerPort>, forward: Forward) -> Queues {
        let host = QueueHost {
            metadata: self.metadata.clone(),
            retained: self.stores.retained.clone(),
            services: Arc::downgrade(&self.services),
            disk: self.stores.disk.clone(),
            data: self.config.node.data_dir.clone(),
        };
        let config = FeedsConfig {
            own,
            shards: view.shard_groups().collect(),
            workers,
            consensus: Arc::new(self.groups.clone()),
            meta: self.services.meta.clone(),
            peers: self.peers.clone(),
            clock: self.clock.clone(),
            sources: self.sessions.sources(),
            host: Box::new(host),
        };
        let folder = (self.stores.disk.clone(), self.config.node.data_dir.clone());
        Queues { config, forward, threads: self.shard_threads.handle(), folder }
    }

    /// Starts the features, and opens the ports for clients.
    async fn open(&mut self, incarnation: Incarnation) -> Result<(), NodeError> {
        let Self { serving: Some(running), services, config, .. } = self else { return Ok(()) };
        let local = || services.local(&self.rng);
        let visits =
            services.features.start(&mut running.tasks, incarnation, local).await.map_err(NodeError::Feature)?;
        let certificates = ClientCertificates::load(config, &self.metadata, &self.authority, &self.clock, &self.rng)?;
        let (tls, reloads) = (certificates.tls.clone(), certificates.stats());
        let (bounds, threads) = (Bounds::of(&config.limits), self.handshake_threads.handle());
        let (ports, budgets, mailboxes) = (&config.listeners, &services.budgets, services.mailboxes().to_vec());
        let listeners = Listeners::start_with(ports, bounds, Some(tls), mailboxes, Some(visits), budgets, &threads)
            .map_err(NodeError::Listen)?;
        running.tasks.spawn(certificates.keep());
        *self.admin.members.write() = Some(running.members.clone());
        *self.health.serving.write() = Some(ServingStats {
            workers: running.workers.iter().map(Worker::stats).collect(),
            forward: running.forward.clone(),
            listeners: listeners.counters(),
            reloads,
            accountant: running.accountant.clone(),
            retained: self.stores.retained.clone(),
        });
        running.listeners = Some(listeners);
        self.admin.links.ports_open.store(true, Ordering::Relaxed);
        tracing::info!(%incarnation, "serving");
        Ok(())
    }

    /// The store of retained messages, without those of deleted brokers.
    fn retained(&self, view: &State) -> Store {
        let store = &self.stores.retained;
        let gone = store.brokers().into_iter().filter(|broker| view.broker(*broker).is_none());
        gone.for_each(|broker| store.remove(broker));
        store.clone()
    }

    async fn membership(
        &self,
        incarnation: Incarnation,
        tasks: &mut JoinSet<()>,
    ) -> Result<(Members, JoinHandle<()>), NodeError> {
        let (mut seeds, mut names) = (Vec::new(), Vec::new());
        for node in self.metadata.view().nodes().filter(|n| n.id != self.files.node && n.lease != Lease::Never) {
            match node.card.addresses.swim.parse() {
                Ok(address) => seeds.push(address),
                Err(_) => names.push(node.card.addresses.swim.clone()),
            }
        }
        let swim = SwimConfig {
            incarnation,
            bind: self.config.cluster.listen,
            advertised: Some(datagrams::own(&self.config.cluster).await),
            card: card::gossip(&self.config, incarnation),
            seeds,
            key: DatagramKey::new(&self.files.secrets.cluster_key),
            distances: self.peers.distances(),
        };
        let (members, running) = swim::start(swim, self.host.net(), self.clock.clone(), self.rng.clone()).await?;
        tasks.spawn(datagrams::announce(members.clone(), names));
        tasks.spawn(self.admin.links.clone().watch_datagrams(members.clone()));
        Ok((members, running))
    }
}

/// Ends this process if another one is registered as the same node. Otherwise both would take the lease from each other
/// in turn.
fn check_alone(config: &Config, status: &LeaseStatus) -> Result<(), NodeError> {
    match status.superseded {
        Some(other) => Err(NodeError::Superseded { other, data: config.node.data_dir.clone() }),
        None => Ok(()),
    }
}
