//! The current incarnations of this node's cells, and which of them takes a client.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use futures_util::future::join_all;
use rookery_base::consensus::BoxFuture;
use rookery_base::ids::{BrokerId, CellId, ClientId, LogIndex};
use rookery_broker::core::{Transport, View as _};
use rookery_broker::{Mail, Mailbox};
use rookery_cluster::control::AppliedPort;
use rookery_edge::listeners;
use rookery_edge::refusals::Refusal;
use rookery_net::CellRoutes;
use tokio::sync::watch;

use super::services::{NodeServices, Parts};
use crate::homes::{self, Proxy};

pub struct Cells {
    current: watch::Sender<Current>,
    pub routes: CellRoutes,
    pub proxy: Arc<Proxy>,
}

#[derive(Clone)]
pub struct Current {
    cluster: Arc<NodeServices>,
    home: Option<Arc<NodeServices>>,
}

impl Cells {
    /// With the cell of the cluster.
    pub fn new(parts: Parts) -> Arc<Self> {
        let cells = Arc::new_cyclic(|cells| Self {
            current: watch::Sender::new(Current { cluster: NodeServices::new(parts, cells.clone()), home: None }),
            routes: CellRoutes::default(),
            proxy: Arc::default(),
        });
        cells.routes.set(CellId::CLUSTER, Some(cells.cluster().routes()));
        cells
    }

    /// Prepares the first or next incarnation of a cell.
    pub fn renew(self: &Arc<Self>, parts: Parts) {
        let services = NodeServices::new(parts, Arc::downgrade(self));
        self.routes.set(services.cell, Some(services.clone().routes()));
        self.current.send_modify(|current| match services.cell {
            CellId::CLUSTER => current.cluster = services,
            _ => current.home = Some(services),
        });
    }

    pub fn remove_home(&self, home: CellId) {
        self.routes.set(home, None);
        self.current.send_modify(|current| current.home = None);
    }

    /// Changes whenever an incarnation is prepared, starts its workers, or opens.
    pub fn watch(&self) -> watch::Receiver<Current> {
        self.current.subscribe()
    }

    /// An incarnation has started its workers, or has opened.
    pub fn notify(&self) {
        self.current.send_modify(|_| {});
    }

    pub fn cluster(&self) -> Arc<NodeServices> {
        self.current.borrow().cluster.clone()
    }

    pub fn home(&self) -> Option<Arc<NodeServices>> {
        self.current.borrow().home.clone()
    }

    pub fn get(&self, cell: CellId) -> Option<Arc<NodeServices>> {
        self.all().find(|services| services.cell == cell)
    }

    pub fn all(&self) -> impl Iterator<Item = Arc<NodeServices>> + use<> {
        let Current { cluster, home } = self.current.borrow().clone();
        std::iter::once(cluster).chain(home)
    }

    /// The cells that have workers.
    pub fn running(&self) -> impl Iterator<Item = Arc<NodeServices>> + use<> {
        self.all().filter(|services| services.incarnation().is_some())
    }

    /// The cell whose workers read the CONNECT of new connections. Without a lease, they refuse it.
    pub fn front(&self) -> Option<Arc<NodeServices>> {
        self.all().filter(|services| services.is_open()).min_by_key(|services| !services.serves())
    }
}

impl homes::Workers for Cells {
    fn worker(&self, broker: BrokerId, client: &ClientId) -> Option<Arc<Mailbox>> {
        let services = self.all().find(|it| it.is_in_cell(broker) && it.serves())?;
        if services.is_cut_off(services.clock.now()) && !services.serves_cut_off(broker) {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        (broker, client).hash(&mut hasher);
        let workers = services.mailboxes();
        workers.get(hasher.finish() as usize % workers.len().max(1)).cloned()
    }

    fn refused(&self, refusal: Refusal) {
        self.cluster().admission.note_refusal(refusal);
    }

    fn elsewhere(&self, transport: Transport) -> Option<String> {
        self.cluster().elsewhere(transport)
    }
}

impl listeners::Workers for Cells {
    fn count(&self) -> usize {
        self.cluster().workers
    }

    fn refused(&self, refusal: Refusal) {
        self.cluster().admission.note_refusal(refusal);
    }

    fn is_custom_domain(&self, name: &str) -> bool {
        self.cluster().metadata.view().broker_of_domain(name.trim_end_matches('.')).is_some()
    }

    fn broker_named(&self, name: &str) -> Option<BrokerId> {
        self.cluster().admission.broker_named(Some(name))
    }

    fn only_broker(&self) -> Option<BrokerId> {
        let view = self.cluster().metadata.view();
        let mut brokers = view.brokers().map(|broker| broker.id);
        brokers.next().filter(|_| brokers.next().is_none())
    }

    fn is_backlogged(&self, broker: BrokerId) -> bool {
        self.all().any(|cell| cell.mailboxes().iter().any(|worker| worker.is_backlogged(broker)))
    }

    fn is_impatient(&self, broker: BrokerId) -> bool {
        self.all().any(|cell| cell.mailboxes().iter().any(|worker| worker.is_impatient(broker)))
    }

    fn post(&self, worker: usize, mail: Vec<Mail>) {
        // Between two incarnations, the connections are closed.
        if let Some(services) = self.front() {
            services.mailboxes()[worker].post_all(mail);
        }
    }
}

impl AppliedPort for Cells {
    /// Workers that start later begin with the newest metadata.
    fn workers_applied(&self, index: LogIndex) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut views = self.cluster().metadata.watch();
            if views.wait_for(|view| view.applied() >= index).await.is_err() {
                return std::future::pending().await;
            }
            let mut changes = self.watch();
            loop {
                let running = Vec::from_iter(self.running());
                tokio::select! {
                    _ = join_all(running.iter().map(|services| services.sync(index))) => return,
                    _ = changes.changed() => {}
                }
            }
        })
    }
}
