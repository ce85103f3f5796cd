//! Runs the cell of this node's home, once a broker has its region as its home ([why](../../../../docs/internals/homes.md)).

mod contact;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::blocking::spawn_blocking;
use rookery_base::ids::CellId;
use rookery_cluster::control::{GrpcControl, NodeMetadata, SharedMeta};
use rookery_cluster::leases::driver::Lease;
use rookery_metadata::{CommandBody, HomeChange, Level, State};
use rookery_net::{HomeChannels, SharedPeers};
use rookery_query::requests::CopyMetadata;
use rookery_shard::Command;
use tokio::time::sleep;

pub use self::contact::Contact;
use super::Node;
use super::incarnation::Running;
use super::services::{NodeServices, Parts};
use crate::lifecycle::{NodeError, restore};

/// Pause before a step that needs other nodes is tried again.
const PAUSE: Duration = Duration::from_millis(100);
/// A node that has no lease of the cluster for this long asks its home for the metadata.
const CUT_OFF_AFTER: Duration = Duration::from_secs(2);

impl Node {
    /// Returns when the node stops. The caller ends what is `running` then.
    pub(super) async fn serve_home(&self, running: &mut Option<Running>) -> Result<(), NodeError> {
        let mut views = self.metadata.watch();
        let own =
            |view: &State| view.home_of_node(self.files.node).filter(|_| view.level() >= Level::HOME_REGIONS).cloned();
        loop {
            let found = async { views.wait_for(|view| own(view).is_some()).await.ok().and_then(|view| own(&view)) };
            let home = tokio::select! {
                biased;
                () = self.stopping() => return Ok(()),
                Some(home) = found => home,
            };
            if home.region != self.config.node.region {
                return Err(NodeError::LeftHome(home.region.clone()));
            }
            self.cells.renew(self.parts_of_home(home.id).await?);
            self.serve_cell(home.id, running).await?;
            if let Some(services) = self.cells.home().filter(|_| self.metadata.view().was_dissolved(home.id)) {
                self.end_incarnation(&services, running.take()).await;
                services.lease.stop();
                self.cells.remove_home(home.id);
            }
        }
    }

    async fn parts_of_home(&self, cell: CellId) -> Result<Parts, NodeError> {
        let stores = self.stores.clone();
        let opened = spawn_blocking(move || stores.open_home(cell)).await;
        let store = opened.map_err(|error| NodeError::Threads(std::io::Error::other(error)))??;
        let cluster = Parts::clone(&self.cells.cluster());
        let peers: SharedPeers = Arc::new(HomeChannels(self.peers.clone()));
        let calls = self.host.control(Arc::new(GrpcControl::new(peers.clone())));
        let meta: SharedMeta = Arc::new(NodeMetadata::of_home(self.metadata.clone(), cluster.node, cell));
        let lease =
            Lease::start(cluster.node, self.clock.clone(), cluster.consensus.clone(), meta.clone(), calls.clone());
        let watched = store.clone();
        lease.watch_disk(Box::new(move || watched.disk_wait()));
        Ok(Parts { cell, lease, meta, peers, calls, shards: self.admin.links.shards.of(cell), store, ..cluster })
    }

    /// Waits until this node could serve its home. Registering earlier would stall its peers, which wait for every live node.
    pub(super) async fn prepare_home(&self, services: &NodeServices) {
        let cell = services.cell;
        // By then the node knows whether its data folder is an older copy.
        while !self.groups.votes(cell.lease_group()) {
            sleep(PAUSE).await;
        }
        if self.admin.folder.advice().is_some() && services.lease.held_until().is_none() {
            services.store.copy_afresh();
        }
        self.get_metadata(services, CUT_OFF_AFTER).await;
        while !(self.raise_new_shards(services).await && self.take_restored(services).await) {
            sleep(PAUSE).await;
        }
    }

    /// The steps between the registration and the start of the workers.
    pub(super) async fn enter_home(&self, services: &NodeServices) {
        // A revocation that was acknowledged before the registration has not waited for this node (P2).
        self.get_metadata(services, Duration::ZERO).await;
        while self.awaits_retained(services.cell) {
            let _ = self.metadata.propose(CommandBody::Home(HomeChange::HasRetained(services.cell))).await;
            sleep(PAUSE).await;
        }
    }

    /// Waits for a lease of the cluster. After `patience`, the metadata of a node that serves in the home is enough.
    async fn get_metadata(&self, services: &NodeServices, patience: Duration) {
        let from_home = async {
            sleep(patience).await;
            while self.borrow_metadata(services).await.is_none() {
                sleep(CUT_OFF_AFTER).await;
            }
        };
        let from_cluster = async {
            while !self.admin.lease.may_serve() {
                sleep(PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = from_cluster => {}
            () = from_home => {}
        }
    }

    async fn borrow_metadata(&self, services: &NodeServices) -> Option<()> {
        let asked = self.clock.now();
        let query = CopyMetadata(self.metadata.view().last_command());
        let (lost_for, snapshot) = services.queries.ask_any(services.cell, query).await?;
        if let Some(snapshot) = snapshot {
            self.views.advance(spawn_blocking(move || State::from_snapshot(&snapshot)).await.ok()?.ok()?);
        }
        services.contact.borrow(asked, lost_for);
        Some(())
    }

    /// A new shard is at the first level, and must have queues before its first client. Returns whether all have.
    async fn raise_new_shards(&self, services: &NodeServices) -> bool {
        let view = self.metadata.view();
        if view.leases(services.cell).nodes().next().is_some() {
            return true;
        }
        let raise = Command::Level { to: view.level() }.encode();
        let raised = view.shards_of(services.cell).map(|shard| services.consensus.propose(shard, raise.clone()));
        join_all(raised).await.iter().all(Result::is_ok)
    }

    fn awaits_retained(&self, cell: CellId) -> bool {
        self.metadata.view().home(cell).is_some_and(|home| home.awaits_retained)
    }

    /// After a restore, the region's first live node copies the home's retained messages from the cluster's store.
    /// It must register before the others, because they copy from it. Returns whether this node may register.
    async fn take_restored(&self, services: &NodeServices) -> bool {
        let (view, from) = (self.metadata.view(), &self.stores.retained);
        let is_first =
            view.live_set().keys().find(|node| view.is_in_cell(**node, services.cell)) == Some(&services.node);
        if self.awaits_retained(services.cell) && is_first && from.complete() {
            let brokers = view.brokers().map(|it| it.id).filter(|it| view.cell_of(*it) == services.cell);
            return restore::copy_retained(from, &services.store, brokers.collect()).await;
        }
        !self.awaits_retained(services.cell)
    }
}
