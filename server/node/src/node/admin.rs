//! The ports for administration (gRPC, REST) and monitoring (HTTP), and what they show of this node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::RwLock;
use rookery_admin::api;
use rookery_admin::api::{
    BackupAsked, BackupFailure, BackupPart, ClusterView, Crowding, Everywhere, Port, Protocol, Readiness, RestoredData,
    Service,
};
use rookery_admin::resources::tokens::actions::warning_of_expiry;
use rookery_base::clock::SharedClock;
use rookery_base::consensus::{BoxFuture, Consensus, GroupStatus};
use rookery_base::distance::RoundTrip;
use rookery_base::ids::{BrokerId, CellId, GroupId, LogIndex, NodeId};
use rookery_base::threads::Threads;
use rookery_base::topics::NamedQueue;
use rookery_broker::budgets::Budgets;
use rookery_broker::core::Traffic;
use rookery_cluster::control::{SharedControl, SharedMeta, await_everywhere};
use rookery_cluster::leases::driver::Lease;
use rookery_cluster::placement;
use rookery_config::Config;
use rookery_edge::listeners::Visits;
use rookery_edge::pauses::between_pauses;
use rookery_metadata::{Metadata, State};
use rookery_net::SharedDistances;
use rookery_net::membership::Member;
use rookery_net::swim::Members;
use rookery_query::Queries;
use rookery_query::requests::{AwaitApplied, AwaitServing, SetQueue};
use rookery_raft::Groups;
use rookery_telemetry::{Health, Page};
use rustls::server::ResolvesServerCert;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::cells::Cells;
use super::resources::Gauges;
use crate::client_tls::ClientCertificates;
use crate::features::Features;
use crate::lifecycle::backup::Backups;
use crate::lifecycle::stale_copy::Folder;
use crate::lifecycle::{NodeError, note_address};
use crate::peers::latency_warning;
use crate::peers::links::Links;

/// The most threads that serve the port of the REST API, with the streams of messages over HTTP. A node with a single core
/// has one, because a flood on two would use up its CPU quota twice as fast.
const MOST_REST_THREADS: usize = 2;
/// How long the ports may take to close.
const CLOSE: Duration = Duration::from_secs(2);

/// When a started node first checks whether the API tokens that can administer the cluster expire soon. By then it has
/// the metadata.
const FIRST_LOOK: Duration = Duration::from_secs(60);
/// How often it checks after that.
const LOOK_EVERY: Duration = Duration::from_hours(24);

/// The node's state as the API needs it.
pub struct Admin {
    pub node: NodeId,
    pub groups: Groups,
    pub metadata: Metadata,
    pub lease: Lease,
    pub meta: SharedMeta,
    pub control: SharedControl,
    pub cells: Arc<Cells>,
    pub features: Arc<Features>,
    pub queries: Queries,
    pub(super) certificates: Arc<ClientCertificates>,
    /// Knows whether the data folder is an older copy.
    pub(super) folder: Arc<Folder>,
    /// Knows which nodes and shards this one does not reach.
    pub(super) links: Arc<Links>,
    pub(super) gauges: Gauges,
    /// `None` until the node has an incarnation.
    pub members: RwLock<Option<Members>>,
    pub distances: SharedDistances,
    /// Answers calls for backups.
    pub(super) backups: Backups,
}

impl Everywhere for Admin {
    fn everywhere(&self, index: LogIndex) -> BoxFuture<'_, Result<(), Vec<NodeId>>> {
        Box::pin(async move {
            let done = await_everywhere(self.node, &self.meta, &self.control, &*self.cells, index).await;
            done.map_err(|missing| missing.0.iter().map(|incarnation| incarnation.node).collect())
        })
    }

    fn in_home(&self, home: CellId, index: LogIndex) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.queries.ask_any(home, AwaitApplied(index)).await.is_some() })
    }

    fn served_in_home(&self, home: CellId, index: LogIndex) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let view = self.metadata.view();
            let live = view.live_set().keys().copied().filter(|node| view.is_in_cell(*node, home)).collect();
            !self.queries.in_home(home).ask_all(live, AwaitServing(index)).await.by_node.is_empty()
        })
    }
}

impl ClusterView for Admin {
    fn ingests(&self) -> Option<&dyn rookery_delivery::ingest::IngestPort> {
        Some(&*self.features.ingest)
    }

    fn try_push<'a>(&'a self, push: &'a rookery_metadata::Push) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(self.features.push.try_destination(push))
    }

    fn count_received(&self, broker: BrokerId, bytes: u64) {
        let traffic = Traffic { received_messages: 1, received_bytes: bytes, ..Traffic::default() };
        self.cells.cluster().usage.count([(broker, traffic)].into());
    }

    fn me(&self) -> NodeId {
        self.node
    }

    fn ready(&self) -> Readiness {
        if self.lease.incarnation().is_none()
            && let Some(advice) = self.folder.advice()
        {
            return Err(advice.to_owned());
        }
        if self.lease.incarnation().is_none() {
            let why = self.links.complaint().map(|why| format!(": {why}")).unwrap_or_default();
            return Err(format!("this node has not registered with the cluster yet{why}"));
        }
        if !self.lease.may_serve()
            && let Some(waited) = self.lease.disk_hangs()
        {
            let seconds = waited.as_secs();
            return Err(format!(
                "a write to this node's disk has not finished for {seconds} s; the other nodes continue without this node until it does"
            ));
        }
        if self.lease.status().borrow().is_quarantined {
            return Err(
                "this node keeps losing contact with the others; it serves again when its network stops flapping"
                    .to_owned(),
            );
        }
        if !self.lease.may_serve() {
            return Err("this node has no lease: it cannot reach the leader of the metadata group".to_owned());
        }
        api::migrate::is_finished(&self.metadata.view())?;
        if !self.links.ports_open.load(Ordering::Relaxed) {
            return Err("the ports for clients are not open yet".to_owned());
        }
        if self.metadata.view().drain_of(self.node).is_some() || self.links.remaining().is_some() {
            return Err(api::health::DRAINED.to_owned());
        }
        let unserved = self.links.shards.unserved();
        let serves_none = self.metadata.view().shards_of(CellId::CLUSTER).all(|shard| unserved.contains(&shard));
        if serves_none || self.links.shards.is_searching(&unserved) {
            return Err(format!("this node reaches no leader of {}", api::shards_named(&unserved)));
        }
        if self.links.shards.has_just_started() && self.cells.home().is_some_and(|home| !home.serves()) {
            return Err("this node does not serve the brokers of its home yet".to_owned());
        }
        Ok(())
    }

    fn settled(&self) -> Readiness {
        let status = |group| self.groups.status(group);
        placement::unsettled(self.node, &self.metadata.view(), status).map_or(Ok(()), Err)
    }

    fn groups(&self) -> Vec<(GroupId, GroupStatus)> {
        self.metadata.view().groups().map(|group| (group, self.groups.status(group))).collect()
    }

    fn members(&self) -> Vec<Member> {
        self.members.read().as_ref().map(|members| members.members().to_vec()).unwrap_or_default()
    }

    fn round_trips(&self) -> Vec<(NodeId, RoundTrip)> {
        let measured = self.distances.lock().all();
        latency_warning::between(self.node, measured, &self.members())
    }

    fn warnings(&self) -> Vec<String> {
        let view = self.metadata.view();
        let mut warnings = latency_warning::warnings(&view, &self.round_trips());
        for (node, ahead) in self.cells.cluster().wrong_clocks() {
            let Some(node) = view.node(node) else { continue };
            let direction = if ahead > 0 { "ahead of" } else { "behind" };
            warnings.push(format!(
                "the clock of node {} is {} seconds {direction} the cluster's, so it misjudges which credentials have \
                 expired: set the clock",
                node.name,
                ahead.unsigned_abs() / 1000
            ));
        }
        warnings
    }

    fn set_queue(&self, queue: NamedQueue, as_of: LogIndex) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let queue = &queue;
            let set = |view: Arc<State>| async move {
                // A partition that has moved ignores metadata from before the move.
                let newest = view.queues_of(queue.broker).and_then(|all| all.iter().find(|it| it.id == queue.id));
                let (queue, as_of) = newest.map_or((queue, as_of), |newest| (newest, view.applied()));
                match (view.cell_of(queue.broker), self.cells.cluster().feeds.get()) {
                    (CellId::CLUSTER, None) => false,
                    (CellId::CLUSTER, Some(feeds)) => feeds.set_queue(queue, as_of).await,
                    (home, _) => self.queries.ask_any(home, SetQueue::new(queue.clone(), as_of)).await.is_some(),
                }
            };
            between_pauses(self.metadata.watch(), queue.broker, set).await == Ok(true)
        })
    }

    fn end_queue(&self, queue: NamedQueue) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let cluster = self.cells.cluster();
            let Some(feeds) = cluster.feeds.get() else { return false };
            between_pauses(self.metadata.watch(), queue.broker, |_| feeds.end_queue(&queue)).await == Ok(true)
        })
    }

    fn restore(&self, data: RestoredData) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(super::moves::load::load(self, data))
    }

    fn backup(&self, asked: BackupAsked) -> BoxFuture<'_, Result<BackupPart, BackupFailure>> {
        Box::pin(async move {
            let cluster = self.cells.cluster();
            self.backups.part(&asked, cluster.feeds.get()).await
        })
    }
}

/// The node's metrics, with those of its administration API.
struct WithApi {
    health: Arc<dyn Health>,
    service: Service,
    crowding: Arc<Crowding>,
}

impl Health for WithApi {
    fn ready(&self) -> Result<(), String> {
        self.health.ready()
    }

    fn exception(&self) -> Option<String> {
        self.health.exception()
    }

    fn metrics(&self, page: &mut Page) {
        self.health.metrics(page);
        page.counters(
            "rookery_api_refused_total",
            "Calls of the administration API refused because of their API token, by reason.",
            self.service.refused().map(|(why, n)| ([("reason", why.to_owned())], n)),
        );
        page.counters(
            "rookery_api_crowded_total",
            "Connections that were closed, and requests that were refused, because a port of the API was full.",
            self.crowding.counted().map(|(outcome, n)| ([("outcome", outcome.to_owned())], n)),
        );
    }
}

/// The ports for administration and monitoring while they are open.
pub struct ApiPorts {
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
    /// Takes the connections of `listeners.serve_http`, if that is on.
    pub visits: Option<Visits>,
    /// They serve the REST port and those connections.
    _rest_threads: Option<Threads>,
}

impl ApiPorts {
    /// Opens the gRPC port, and the others if they are not off.
    ///
    /// # Errors
    /// A port cannot be opened. Then none is.
    pub async fn open(
        config: &Config,
        service: Service,
        health: Arc<dyn Health>,
        certificates: Arc<dyn ResolvesServerCert>,
        clock: SharedClock,
        budgets: &Arc<Budgets>,
    ) -> Result<Self, NodeError> {
        let grpc = bind("api.grpc", config.api.grpc).await?;
        let rest = match config.api.rest {
            Some(at) => Some((bind("api.rest", at).await?, at)),
            None => None,
        };
        let http = match config.api.http {
            Some(at) => Some(bind("api.http", at).await?),
            None => None,
        };
        let stop = watch::Sender::new(false);
        let mut tasks = JoinSet::new();
        let uses_tls = |at| config.api.uses_tls(at);
        let grpc_tls =
            uses_tls(config.api.grpc).then(|| Protocol::Grpc.tls(certificates.clone(), clock.clone())).transpose()?;
        let mut administration = vec![(Protocol::Grpc, grpc, grpc_tls, Handle::current())];
        // Clients publish and subscribe there, and Raft and leases must not wait for them (R18).
        let count = std::thread::available_parallelism().map_or(1, usize::from).min(MOST_REST_THREADS);
        let rest_threads = (rest.is_some() || config.listeners.serves_http).then(|| Threads::start("rest", count));
        let rest_threads = rest_threads.transpose().map_err(NodeError::Threads)?;
        if let Some((rest, at)) = rest
            && let Some(threads) = &rest_threads
        {
            let rest_tls = uses_tls(at).then(|| Protocol::Rest.tls(certificates.clone(), clock.clone())).transpose()?;
            let rest = move_port(rest, threads).map_err(|error| NodeError::Port { what: "api.rest", at, error })?;
            administration.push((Protocol::Rest, rest, rest_tls, threads.handle()));
        }
        if let Err(error) = note_address(config) {
            tracing::warn!(%error, "cannot save the address of the administration API: on this machine, commands with `--data-dir` need `--endpoint` too");
        }
        tasks.spawn(warn_of_expiry(service.clone(), stop.subscribe()));
        let (uses, ended) = (service.clone(), stopped(stop.subscribe()));
        tasks.spawn(async move {
            tokio::select! {
                () = uses.remember_uses() => {}
                () = ended => {}
            }
        });
        let crowding = Arc::<Crowding>::default();
        let health = Arc::new(WithApi { health, service: service.clone(), crowding: crowding.clone() });
        let port = |listener, tls| Port { listener, tls, clock: clock.clone(), crowding: crowding.clone() };
        for (protocol, listener, tls, threads) in administration {
            let (port, ended) = (port(listener, tls), stopped(stop.subscribe()));
            tasks.spawn_on(api::serve(protocol, service.clone(), port, budgets.clone(), ended), &threads);
        }
        if let Some(http) = http {
            tasks.spawn(api::serve_monitoring(
                rookery_telemetry::router(health),
                port(http, None),
                stopped(stop.subscribe()),
            ));
        }
        let mut visits = None;
        if config.listeners.serves_http
            && let Some(threads) = &rest_threads
        {
            let (hand_over, server) = api::serve_visits(service, clock, crowding, stopped(stop.subscribe()));
            tasks.spawn_on(server, &threads.handle());
            visits = Some(hand_over);
        }
        Ok(Self { stop, tasks, visits, _rest_threads: rest_threads })
    }

    /// Closes the ports. Calls in progress get a moment to finish.
    pub async fn close(mut self) {
        self.stop.send_replace(true);
        let all = async { while self.tasks.join_next().await.is_some() {} };
        // A monitoring system may keep its connection open; the node does not wait for it.
        if tokio::time::timeout(CLOSE, all).await.is_err() {
            self.tasks.shutdown().await;
        }
    }
}

/// Logs a warning once a day if all API tokens that can administer the cluster expire soon.
async fn warn_of_expiry(service: Service, stop: watch::Receiver<bool>) {
    let ended = stopped(stop);
    tokio::pin!(ended);
    let mut pause = FIRST_LOOK;
    while tokio::time::timeout(pause, &mut ended).await.is_err() {
        if let Some(warning) = warning_of_expiry(&service) {
            tracing::warn!("{warning}");
        }
        pause = LOOK_EVERY;
    }
}

async fn stopped(mut stop: watch::Receiver<bool>) {
    // An error means that the sender is gone, which also means stop.
    let _ = stop.wait_for(|stop| *stop).await;
}

async fn bind(what: &'static str, at: SocketAddr) -> Result<TcpListener, NodeError> {
    TcpListener::bind(at).await.map_err(|error| NodeError::Port { what, at, error })
}

/// Moves a port to `threads`: its connections wake no others.
fn move_port(port: TcpListener, threads: &Threads) -> std::io::Result<TcpListener> {
    let (port, handle) = (port.into_std()?, threads.handle());
    let _inside = handle.enter();
    TcpListener::from_std(port)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[test]
    fn a_port_needs_only_the_threads_that_serve_it() {
        let threads = Threads::on_demand("rest", 1);
        let other = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let port = move_port(other.block_on(TcpListener::bind("127.0.0.1:0")).unwrap(), &threads).unwrap();
        drop(other);
        let at = port.local_addr().unwrap();
        let (accepted, connected) =
            threads.handle().block_on(async { tokio::join!(port.accept(), TcpStream::connect(at)) });
        assert!(accepted.is_ok() && connected.is_ok(), "{accepted:?} {connected:?}");
    }
}
