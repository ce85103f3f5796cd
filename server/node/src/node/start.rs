//! Starts the parts of a node that run before it serves clients.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::RwLock;
use rookery_admin::api::{BrokerEndpoint, Service, Tools};
use rookery_base::clock::SharedClock;
use rookery_base::consensus::SharedConsensus;
use rookery_base::headroom::{Headroom, resident_bytes};
use rookery_base::ids::{CellId, GroupId, NodeId};
use rookery_base::rng::{SharedRng, SystemRng};
use rookery_base::threads::Threads;
use rookery_broker::Accountant;
use rookery_broker::budgets::Budgets;
use rookery_cluster::claims::LocalShards;
use rookery_cluster::control::{GrpcControl, NodeMetadata, SharedControl, SharedMeta};
use rookery_cluster::join::{NodeFiles, Renewal};
use rookery_cluster::leases::driver::Lease;
use rookery_cluster::placement::driver::Placement;
use rookery_config::Config;
use rookery_delivery::Context;
use rookery_edge::admission::Admission;
use rookery_edge::listeners::reload::CertificateFiles;
use rookery_edge::outbound::{Outbound, SystemNames};
use rookery_metadata::{Metadata, Views};
use rookery_net::pki::NodeTls;
use rookery_net::{PeerThreads, SharedPeers, TlsPeerChannels};
use rookery_query::Queries;
use rookery_raft::{GroupConfig, Groups, Settings};
use tokio::sync::{OnceCell, watch};
use tokio::task::JoinSet;

use super::admin::{Admin, ApiPorts};
use super::cells::Cells;
use super::home_cell::Contact;
use super::monitoring::NodeHealth;
use super::peer_port::PeerPort;
use super::resources::Gauges;
use super::services::Parts;
use super::usage::{self, UsageFile, UsageRecorder};
use super::{Administration, Host, Node, answers, drain, follow, history, load, local, migrate, recovery, sys_totals};
use crate::client_tls::{ApiCertificates, ClientCertificates};
use crate::features::Features;
use crate::homes::{self};
use crate::housekeeping::{expired_passwords, retired_keys};
use crate::lifecycle::authority::Authority;
use crate::lifecycle::backup::Backups;
use crate::lifecycle::stale_copy::Folder;
use crate::lifecycle::{NodeError, bootstrap, own_certificate, recover, sealing_key};
use crate::peers::links::Links;
use crate::peers::{card, latency_warning};
use crate::replicas::disk_space;
use crate::replicas::shards::Shards;

/// Threads for TLS handshakes and checks of tokens.
const HANDSHAKE_THREADS: usize = 2;
const MOST_SHARD_THREADS: usize = 8;
/// Pause after a start that failed because the disk was full.
const FULL_PAUSE: Duration = Duration::from_secs(2);

/// Starts the node as soon as its disk has enough free space.
pub(super) async fn when_disk_has_space(host: &Arc<dyn Host>, config: &Config) -> Result<Node, NodeError> {
    loop {
        disk_space::wait(&config.node.data_dir).await;
        match Node::start(host, config).await {
            // The free space was used up between the check and the start.
            Err(NodeError::Log(error)) if error.is_full_disk() => {
                tracing::error!(%error, "the disk is full; no data is lost, and this node tries again");
                tokio::time::sleep(FULL_PAUSE).await;
            }
            started => return started,
        }
    }
}

impl Node {
    async fn start(host: &Arc<dyn Host>, config: &Config) -> Result<Self, NodeError> {
        let data = &config.node.data_dir;
        let files = NodeFiles::load(data).map_err(NodeError::Files)?;
        let files = Arc::new(files.ok_or_else(|| recover::no_member(data))?);
        let (clock, rng): (SharedClock, SharedRng) = (host.clock(), Arc::new(SystemRng));
        let tls = files.tls(clock.clone())?;
        let certificate_files =
            CertificateFiles::load(&config.listeners, clock.wall()).map_err(NodeError::Certificate)?;
        let data_threads = host.threads("data", 1).map_err(NodeError::Threads)?;
        let handshake_threads = host.threads("handshakes", HANDSHAKE_THREADS).map_err(NodeError::Threads)?;
        let shard_threads = host.threads(SHARD_THREADS, shard_thread_count(config)).map_err(NodeError::Threads)?;
        let threads = PeerThreads { data: data_threads.handle(), shards: shard_threads.handle() };
        let peers = TlsPeerChannels::new(host.net(), tls.clone(), clock.clone(), threads.clone());
        for (node, address) in files.peers.iter().filter(|(node, _)| **node != files.node) {
            peers.set_address(*node, address.clone());
        }
        let stores = host.stores(config)?;
        let shared_peers: SharedPeers = peers.clone();
        let groups = Groups::start(Settings {
            node: files.node,
            peers: shared_peers.clone(),
            shard_threads: shard_threads.handle(),
            disk: stores.paced.background(),
            snapshots: stores.snapshots.clone(),
            clock: clock.clone(),
            rng: rng.clone(),
        });
        let views = Views::default();
        let machine = views.machine(CellId::CLUSTER);
        groups.withhold_votes();
        groups.set_route(GroupId::METADATA, files.peers.keys().copied().collect());
        groups.add_group(host.replica(GroupConfig::metadata(stores.metadata.clone(), Box::new(machine)))).await?;
        let consensus: SharedConsensus = Arc::new(groups.clone());
        let metadata = Metadata::new(consensus.clone(), views.subscribe(), clock.clone(), rng.clone());
        if let Err(error) = migrate::refuse_old_peers(&files, &metadata.view(), &peers).await {
            groups.shutdown().await;
            stores.close();
            return Err(error);
        }
        let control: SharedControl = host.control(Arc::new(GrpcControl::new(shared_peers)));
        let folder =
            Folder::open(data, &files, (host.net(), tls.clone()), &clock, &groups, &metadata, &stores.retained);
        let folder = Arc::new(folder.map_err(NodeError::Files)?);
        let begin = folder.clone();
        let begin = Arc::new(move |last, next| begin.begin(last, next));
        let meta: SharedMeta = Arc::new(NodeMetadata::new(metadata.clone(), files.node, card::card(config), begin));
        let mut tasks = JoinSet::new();
        tasks.spawn(folder.clone().check());
        tasks.spawn(follow::addresses(files.node, metadata.watch(), peers.clone(), groups.clone()));
        let of_host = host.clone();
        let adapt = Box::new(move |config| of_host.replica(config));
        let messages = Arc::new(stores.messages(files.node, &metadata, peers.clone(), &clock, config.limits.recent));
        let budgets = budgets(config, &metadata);
        let local = local_shards(budgets.clone());
        let shards = Shards::new(files.node, &clock, &metadata, &groups, &views, (&stores, &messages, local), adapt);
        tasks.spawn(shards.clone().run());
        tasks.spawn(shards.clone().watch_disk());
        let links = links(files.node, &clock, &metadata, &peers, shards.clone());
        bootstrap::complete(data, &files, &groups, &metadata).await?;
        let lease = Lease::start(files.node, clock.clone(), consensus.clone(), meta.clone(), control.clone());
        let retained = stores.retained.clone();
        lease.watch_disk(Box::new(move || retained.disk_wait()));
        let sealer = sealing_key::find_sealer(config, &files).await?;
        let headroom =
            config.limits.memory.map(|bytes| Headroom::new(bytes as u64, resident_bytes)).unwrap_or_default();
        let outbound = outbound(config, headroom.clone())?;
        let (domain, handshakes) = (config.node.domain.clone(), handshake_threads.handle());
        let admission = Admission::new(
            metadata.clone(),
            clock.clone(),
            domain,
            outbound.clone(),
            sealer.clone(),
            handshakes,
            (config.limits.checks, headroom.clone()),
        );
        let queries = Queries::new(files.node, metadata.watch(), peers.clone());
        let features = Features::new(Context {
            node: files.node,
            config: config.clone(),
            clock: clock.clone(),
            rng: rng.clone(),
            metadata: metadata.clone(),
            lease: lease.clone(),
            sealer: sealer.clone(),
            outbound: outbound.clone(),
            budgets: budgets.clone(),
            headroom,
            peers: peers.clone(),
            queries: queries.clone(),
            activity: Arc::default(),
            consensus: consensus.clone(),
            replicas: shards.of(CellId::CLUSTER).sources(),
        });
        let usage_file = UsageFile::new(stores.disk.clone(), &config.node.data_dir);
        let cells = Cells::new(Parts {
            cell: CellId::CLUSTER,
            lease: lease.clone(),
            meta: meta.clone(),
            peers: peers.clone(),
            calls: control.clone(),
            shards: shards.of(CellId::CLUSTER),
            store: stores.retained.clone(),
            node: files.node,
            workers: config.node.workers,
            sys_interval: config.limits.sys_interval,
            sys_demand: Arc::default(),
            usage: Arc::new(UsageRecorder::open(usage_file, metadata.clone(), clock.clone(), rng.clone())),
            admission_delay: config.limits.admission_delay,
            allowance: stores.allowance,
            clock: clock.clone(),
            consensus: consensus.clone(),
            shard_threads: shard_threads.handle(),
            metadata: metadata.clone(),
            queries: queries.clone(),
            contact: Arc::new(Contact::new(lease.clone())),
            admission: Arc::new(admission),
            features: Arc::new(features),
            budgets,
        });
        let services = cells.cluster();
        let authority = Arc::new(Authority {
            metadata: metadata.clone(),
            files: files.clone(),
            own_address: card::advertised(config),
            sealer: sealer.clone(),
            clock: clock.clone(),
            rng: rng.clone(),
            lease: lease.clone(),
        });
        let certificates = ClientCertificates::new(config, tls.clone(), authority.clone())?;
        if let Some(files) = certificate_files {
            tasks.spawn(certificates.clone().serve_files(files));
        }
        let proxy_threads = host.threads_on_demand("proxy", config.node.workers);
        let (tunnels, mut proxy) = (tunnels(&cells, &proxy_threads), JoinSet::new());
        proxy.spawn(cells.proxy.clone().run(tunnels.clone()));
        let port = PeerPort {
            config: config.cluster.clone(),
            net: host.net(),
            tls: tls.clone(),
            groups: groups.clone(),
            metadata: metadata.clone(),
            lease: lease.clone(),
            links: links.clone(),
            name: files.name.clone(),
            cells: cells.clone(),
            authority: authority.clone(),
            tunnels: (tunnels, config.limits.connections),
            messages: messages.clone(),
            threads,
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
            cells: cells.clone(),
            features: services.features.clone(),
            queries: queries.clone(),
            folder,
            certificates: certificates.clone(),
            links,
            gauges: Gauges::new(config, stores.disk.clone()),
            members: RwLock::default(),
            distances: peers.distances(),
            backups: Backups {
                node: files.node,
                clock: clock.clone(),
                metadata: metadata.clone(),
                queries: queries.clone(),
                retained: stores.retained.clone(),
                consensus: consensus.clone(),
                sealer: sealer.clone(),
                rng: rng.clone(),
            },
        });
        let handlers = Arc::new(answers::handlers(&admin));
        queries.answer_with(&handlers);
        let health = Arc::new(NodeHealth { admin: admin.clone(), peers: peers.clone(), ports: OnceLock::new() });
        let tools = Tools {
            sealer,
            clock: clock.clone(),
            rng: rng.clone(),
            everywhere: admin.clone(),
            cluster: admin.clone(),
            queries,
            endpoint: endpoint(config),
            messages: local::new(&cells, &rng),
            outbound,
        };
        let service = Service::new(metadata.clone(), tools, rookery_admin::resources::catalog());
        let api = match host.administers(administration(&service, &health)) {
            true => None,
            false => {
                let certificates = ApiCertificates::new(config, certificates);
                Some(
                    ApiPorts::open(
                        config,
                        service.clone(),
                        health.clone(),
                        certificates,
                        clock.clone(),
                        &services.budgets,
                    )
                    .await?,
                )
            }
        };
        tasks.spawn(drain::follow(admin.clone()));
        tasks.spawn(super::rebalance::run(admin.clone(), config.cluster.rebalance_rate));
        tasks.spawn(super::scheduled_backups::run(admin.clone(), config.clone()));
        tasks.spawn(super::moves::run(admin.clone()));
        tasks.spawn(history::record(admin.clone()));
        tasks.spawn(usage::record(admin.clone()));
        tasks.spawn(sys_totals::collect(admin.clone()));
        let (shards, is_saturated) = ((SHARD_THREADS, shard_thread_count(config) as u32), stores.is_saturated.clone());
        let (delay, disk) = (config.limits.admission_delay, stores.paced.clone());
        tasks.spawn(load::watch(admin.clone(), service, delay, host.clone(), shards, disk, is_saturated));
        tasks.spawn(recovery::follow(files.node, metadata.clone(), groups.clone()));
        keep_certificate(&mut tasks, config, tls.clone(), &authority);
        tasks.spawn(latency_warning::watch(files.node, metadata.clone(), peers.distances()));
        keep_keys(&mut tasks, &authority, &consensus);
        tasks.spawn(services.admission.clone().keep_fresh(consensus.clone()));
        tasks.spawn(expired_passwords::sweep(metadata.clone(), consensus.clone(), clock.clone()));
        let raft = groups.clone();
        let placement =
            Placement::start(files.node, clock.clone(), consensus, metadata.clone(), move |to| raft.round_trip(to));
        Ok(Self {
            host: host.clone(),
            config: config.clone(),
            files,
            tls,
            clock,
            rng,
            stores,
            messages,
            groups,
            metadata,
            peers,
            views,
            cells,
            accountant: Accountant::new(config.limits.buffers),
            admin,
            _handlers: handlers,
            health,
            api,
            port: Some(port),
            data_threads,
            shard_threads,
            handshake_threads,
            placement: Some(placement),
            tasks,
            proxy,
            _proxy_threads: proxy_threads,
            client_ports: OnceCell::new(),
            stops: watch::Sender::new(false),
        })
    }
}

/// The name of the threads for the shards.
const SHARD_THREADS: &str = "shards";

/// Threads for the shards and their claims: one for every two workers.
fn shard_thread_count(config: &Config) -> usize {
    config.node.workers.div_ceil(2).clamp(1, MOST_SHARD_THREADS)
}

fn administration(service: &Service, health: &Arc<NodeHealth>) -> Administration {
    let admin = health.admin.clone();
    Administration {
        service: service.clone(),
        health: health.clone(),
        groups: admin.groups.clone(),
        metadata: admin.metadata.clone(),
        accepting: Arc::new(move || admin.cells.front().map(|it| it.mailboxes().to_vec()).unwrap_or_default()),
    }
}

/// What the tunnels to and from homes need.
fn tunnels(cells: &Arc<Cells>, threads: &Threads) -> Arc<homes::Parts> {
    let Parts { node, clock, metadata, lease, peers, budgets, .. } = Parts::clone(&cells.cluster());
    Arc::new(homes::Parts {
        node,
        clock,
        metadata,
        lease,
        peers,
        budgets,
        workers: cells.clone(),
        threads: threads.lazy_handle(),
    })
}

/// Removes retired signing keys in time, and tells the cluster which keys for stored secrets this node has.
fn keep_keys(tasks: &mut JoinSet<()>, authority: &Authority, consensus: &SharedConsensus) {
    let Authority { metadata, files, sealer, clock, .. } = authority;
    tasks.spawn(retired_keys::remove(consensus.clone(), metadata.clone(), clock.clone()));
    tasks.spawn(sealing_key::announce(files.node, sealer.key_ids(), metadata.clone()));
}

/// Renews the node's certificate in time.
fn keep_certificate(tasks: &mut JoinSet<()>, config: &Config, tls: Arc<NodeTls>, authority: &Arc<Authority>) {
    let mut hosts = bootstrap::hosts(config);
    // A caller at an IP address sends no SNI, so the API shows it the node's own certificate.
    hosts.extend(config.node.names.iter().filter(|name| name.parse::<IpAddr>().is_ok()).cloned());
    let renewal = Renewal {
        tls,
        data: config.node.data_dir.clone(),
        key_pem: authority.files.key_pem.clone(),
        hosts,
        clock: authority.clock.clone(),
        rng: authority.rng.clone(),
    };
    tasks.spawn(own_certificate::keep(authority.clone(), renewal));
}

/// Creates the tracker of broken links to other nodes.
fn links(
    own: NodeId,
    clock: &SharedClock,
    metadata: &Metadata,
    peers: &Arc<TlsPeerChannels>,
    shards: Arc<Shards>,
) -> Arc<Links> {
    let (clock, metadata, peers) = (clock.clone(), metadata.clone(), peers.clone());
    Arc::new(Links { own, clock, metadata, peers, shards, found: Default::default(), ports_open: false.into() })
}

/// What sends requests to URLs of tenants.
fn outbound(config: &Config, headroom: Headroom) -> Result<Arc<Outbound>, NodeError> {
    let outbound = Outbound::start(&config.outbound, Arc::new(SystemNames::default())).map_err(NodeError::Feature)?;
    Ok(Arc::new(outbound.within(config.limits.transfer_parts().answers, headroom)))
}

/// Where clients connect.
fn endpoint(config: &Config) -> BrokerEndpoint {
    BrokerEndpoint {
        domain: config.node.domain.clone(),
        mqtts_port: config.listeners.mqtts.first().map_or(8883, SocketAddr::port),
        console: card::console(config),
    }
}

/// The budgets for the memory of connections, subscriptions and sessions.
fn budgets(config: &Config, metadata: &Metadata) -> Arc<Budgets> {
    let metadata = metadata.clone();
    let holders = Arc::new(move |broker| metadata.view().holder(broker));
    Budgets::shared_by(holders, config.limits.unauthenticated, config.limits.clients, config.limits.sessions)
}

/// The set of this node's replicas, which book their sessions in `budgets`.
fn local_shards(budgets: Arc<Budgets>) -> LocalShards {
    LocalShards::new(move |broker, before, now| budgets.book_stored(broker, before, now))
}
