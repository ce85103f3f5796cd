//! Parts of a node that [`super::Node`] creates.

use rookery_broker::budgets::Budgets;
use rookery_cluster::ids::NodeId;
use rookery_cluster::join::keep_renewed;
use rookery_cluster::metadata::Lease;
use rookery_cluster::pki::NodeTls;

use super::super::authority::renewal;
use super::super::backup::Backups;
use super::super::datagrams;
use super::super::disk_space;
use super::super::figures::NodeFigures;
use super::super::homes::SessionSaver;
use super::super::hubs;
use super::super::links::Links;
use super::super::retiring;
use super::super::sweep::sweep;
use super::super::visitors::Visitors;
use super::*;
use crate::api::BrokerEndpoint;
use crate::auth::Sealer;
use crate::listeners::Bounds;
use crate::listeners::tls::ClientTls;
use crate::messages::Messages;
use crate::outbound::{Outbound, SystemNames};

/// Pause after a start that failed because the disk was full.
const FULL_PAUSE: Duration = Duration::from_secs(2);

/// Starts the node as soon as its disk has enough free space.
pub(super) async fn start(config: &Config) -> Result<Node, NodeError> {
    loop {
        disk_space::wait(&config.node.data_dir).await;
        match Node::start(config).await {
            // The free space was used up between the check and the start.
            Err(NodeError::Log(error)) if error.is_full_disk() => {
                tracing::error!(%error, "the disk is full; no data is lost, and this node tries again");
                tokio::time::sleep(FULL_PAUSE).await;
            }
            Ok(mut node) => {
                let consensus = Arc::new(node.groups.clone());
                node.tasks.spawn(sweep(node.metadata.clone(), consensus, node.clock.clone()));
                node.services.hooks.start(&node.services, &node.authority.sealer).map_err(NodeError::Threads)?;
                return Ok(node);
            }
            failed => return failed,
        }
    }
}

/// Ends this process if another one is registered as the same node. Otherwise both would take the lease from each other
/// in turn.
pub(super) fn check_alone(config: &Config, status: &LeaseStatus) -> Result<(), NodeError> {
    match status.superseded {
        Some(other) => Err(NodeError::Superseded { other, data: config.node.data_dir.clone() }),
        None => Ok(()),
    }
}

/// The figures that workers publish below `$SYS`; `None` if that is off.
pub(super) fn figures(
    config: &Config,
    node: NodeId,
    clock: &SharedClock,
    metadata: &Metadata,
    store: &Store,
) -> Option<NodeFigures> {
    let (clock, metadata, store) = (clock.clone(), metadata.clone(), store.clone());
    let (workers, since, watched) = (config.node.workers, clock.now(), Arc::default());
    let interval = config.limits.sys_interval?;
    Some(NodeFigures { interval, workers, node, clock, since, metadata, store, watched })
}

/// Removes retired signing keys in time, and tells the cluster which keys for stored secrets this node has.
pub(super) fn keep_keys(tasks: &mut JoinSet<()>, authority: &Authority, consensus: &SharedConsensus) {
    let Authority { metadata, files, sealer, clock, .. } = authority;
    tasks.spawn(retiring::remove(consensus.clone(), metadata.clone(), clock.clone()));
    tasks.spawn(sealing_key::announce(files.node, sealer.key_ids(), metadata.clone()));
}

/// Renews the node's certificate in time.
pub(super) fn keep_certificate(
    tasks: &mut JoinSet<()>,
    config: &Config,
    tls: Arc<NodeTls>,
    authority: &Arc<Authority>,
) {
    let (files, hosts) = (&authority.files, found::hosts(config));
    let ask = renewal(authority.clone(), files.node, hosts.clone());
    let data = config.node.data_dir.clone();
    tasks.spawn(keep_renewed(tls, data, files.key_pem.clone(), hosts, ask, authority.clock.clone()));
}

/// Creates the tracker of broken links to other nodes.
pub(super) fn links(
    own: NodeId,
    clock: &SharedClock,
    metadata: &Metadata,
    peers: &Arc<TlsPeerChannels>,
    shards: Arc<Shards>,
) -> Arc<Links> {
    let (clock, metadata, peers) = (clock.clone(), metadata.clone(), peers.clone());
    Arc::new(Links { own, clock, metadata, peers, shards, found: Default::default() })
}

/// What sends requests to URLs of tenants.
pub(super) fn outbound(config: &Config) -> Result<Arc<Outbound>, NodeError> {
    let outbound = Outbound::start(&config.outbound, Arc::new(SystemNames::default())).map_err(NodeError::Outbound)?;
    Ok(Arc::new(outbound.within(config.limits.transfers)))
}

/// What backups are made from.
pub(super) fn backups(
    services: &Arc<NodeServices>,
    retained: &Store,
    consensus: &SharedConsensus,
    sealer: &Sealer,
    rng: &SharedRng,
) -> Backups {
    let (services, retained, consensus) = (services.clone(), retained.clone(), consensus.clone());
    Backups { services, retained, consensus, sealer: sealer.clone(), rng: rng.clone() }
}

/// Where clients connect.
pub(super) fn endpoint(config: &Config) -> BrokerEndpoint {
    BrokerEndpoint {
        domain: config.node.domain.clone(),
        mqtts_port: config.listeners.mqtts.first().map_or(8883, SocketAddr::port),
    }
}

/// The budgets for the memory of connections and subscriptions.
pub(super) fn budgets(config: &Config, metadata: &Metadata) -> Arc<Budgets> {
    let metadata = metadata.clone();
    let holders = Box::new(move |broker| metadata.view().holder(broker));
    Budgets::shared_by(holders, config.limits.unauthenticated, config.limits.clients)
}

/// Publishes and subscribes for HTTP requests.
pub(super) fn messages(services: &Arc<NodeServices>, clock: &SharedClock, rng: &SharedRng) -> Messages {
    Messages::new(Arc::new(Visitors::new(services.clone(), rng.clone())), clock.clone(), rng.clone())
}

impl Node {
    /// Opens the ports for clients. The threads of hubs end with `tasks`.
    pub(super) fn listen(
        &self,
        tasks: &mut JoinSet<()>,
        tls: Arc<ClientTls>,
        mailboxes: Vec<Arc<Mailbox>>,
    ) -> Result<Listeners, NodeError> {
        let visits = hubs::start(tasks, &self.services, &self.authority)?;
        let (bounds, threads) = (Bounds::of(&self.config.limits), self.handshake_threads.handle());
        let budgets = &self.services.budgets;
        Listeners::start_with(&self.config.listeners, bounds, Some(tls), mailboxes, Some(visits), budgets, &threads)
            .map_err(NodeError::Listen)
    }

    /// The store of retained messages, without those of deleted brokers.
    pub(super) fn retained(&self, view: &State) -> Store {
        let store = &self.stores.retained;
        let gone = store.brokers().into_iter().filter(|broker| view.broker(*broker).is_none());
        gone.for_each(|broker| store.remove(broker));
        store.clone()
    }

    /// Where the workers save their sessions at the end of this life. If the data folder no longer belongs to this
    /// node, they save nothing.
    pub(super) fn session_saver(&self, end: &Result<End, NodeError>) -> SessionSaver {
        match end {
            Err(NodeError::Removed { .. } | NodeError::Superseded { .. }) => SessionSaver::nowhere(),
            _ => SessionSaver::begin(&self.services, &self.config.node.data_dir),
        }
    }

    pub(super) async fn membership(
        &self,
        life: NodeLife,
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
            life,
            bind: self.config.cluster.listen,
            advertised: Some(datagrams::own(&self.config.cluster).await),
            card: card::gossip(&self.config, life),
            seeds,
            key: DatagramKey::new(&self.files.secrets.cluster_key),
            distances: self.peers.distances(),
        };
        let net: SharedNet = Arc::new(TokioNet);
        let (members, running) = swim::start(swim, net, self.clock.clone(), self.rng.clone()).await?;
        tasks.spawn(datagrams::announce(members.clone(), names));
        tasks.spawn(self.admin.links.clone().watch_datagrams(members.clone()));
        Ok((members, running))
    }

    pub(super) fn removal(&self) -> Removal {
        Removal {
            files: self.files.clone(),
            data: self.config.node.data_dir.clone(),
            address: card::advertised(&self.config),
            ca: self.ca,
            clock: self.clock.clone(),
            lease: self.lease.clone(),
            metadata: self.metadata.clone(),
        }
    }
}
