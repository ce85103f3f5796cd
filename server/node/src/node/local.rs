//! Connects local clients with this node: checks the credentials of HTTP requests, and chooses workers.

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_base::consensus::BoxFuture;
use rookery_base::ids::{BrokerId, ClientId, GroupId};
use rookery_base::quota::Holder;
use rookery_base::rng::SharedRng;
use rookery_broker::budgets::{Charge, Payer};
use rookery_broker::core::{Admitted, AuthRequest, Principal, View as _};
use rookery_broker::{Mailbox, Services as _};
use rookery_edge::admission::settings_of;
use rookery_edge::auth::Denied;
use rookery_edge::local::{Local, Node, Refused};
use rookery_edge::pauses::after_pause;
use rookery_metadata::ApiToken;
use rookery_shard::worker_api::{ClientKey, ClientsAsked, ClientsFound};
use tokio::sync::Semaphore;

use super::cells::Cells;
use crate::homes::Workers as _;

/// Checks of credentials from HTTP requests at one time. The others wait.
const CHECKS: usize = 16;

/// The node, as local clients see it.
struct LocalNode {
    cells: Arc<Cells>,
    checks: Semaphore,
}

/// Publishes and subscribes through clients inside this node.
pub(super) fn new(cells: &Arc<Cells>, rng: &SharedRng) -> Local {
    let node = LocalNode { cells: cells.clone(), checks: Semaphore::new(CHECKS) };
    Local::new(Arc::new(node), cells.cluster().clock.clone(), rng.clone())
}

impl LocalNode {
    async fn decide(&self, request: &AuthRequest) -> Result<Admitted, Denied> {
        if let Some(known) = self.cells.cluster().recognise(request) {
            return Ok(known);
        }
        let checked = self.check(request).await;
        if !checked.as_ref().is_err_and(Denied::depends_on_view) {
            return checked;
        }
        // This may take seconds. Meanwhile, others are checked.
        let is_current = self.cells.cluster().admission.catch_up().await;
        match self.check(request).await {
            Err(denied) if denied.depends_on_view() && !is_current => Err(Denied::Behind),
            checked => checked,
        }
    }

    /// Checks a credential on a thread for handshakes, as for a connection.
    async fn check(&self, request: &AuthRequest) -> Result<Admitted, Denied> {
        // The semaphore is never closed.
        let _turn = self.checks.acquire().await;
        self.cells.cluster().admission.clone().check_apart(request.clone()).await
    }
}

impl Node for LocalNode {
    fn admit(&self, request: AuthRequest) -> BoxFuture<'_, Result<Admitted, Denied>> {
        Box::pin(async move {
            let admitted = self.decide(&request).await;
            // In Basic authentication, people often put the secret in place of the user name.
            let request = AuthRequest { client_id: String::new(), ..request };
            admitted.inspect_err(|denied| _ = self.cells.cluster().admission.refuse(&request, denied))
        })
    }

    fn admit_program(&self, broker: BrokerId, token: &ApiToken) -> Option<Admitted> {
        let state = self.cells.cluster().metadata.view();
        let (client, settings) = (token.id.to_string().into(), Arc::new(settings_of(&state, state.broker(broker)?)));
        Some(Admitted {
            expires: token.expires,
            ..Admitted::new(broker, client, Principal::ApiToken(token.id), settings)
        })
    }

    fn holder(&self, broker: BrokerId) -> Holder {
        self.cells.cluster().metadata.view().holder(broker)
    }

    fn charge(&self, broker: BrokerId) -> Charge {
        self.cells.cluster().budgets.of(Payer::Broker(broker))
    }

    fn still_admits(&self, by: &Admitted) -> bool {
        self.cells.cluster().admits(by).is_ok()
    }

    fn after_pause(&self, broker: BrokerId) -> BoxFuture<'_, Result<(), Refused>> {
        let views = self.cells.cluster().metadata.watch();
        Box::pin(async move { after_pause(views, broker).await.map(drop).map_err(Refused::from) })
    }

    fn describe(&self, client: ClientKey) -> BoxFuture<'_, Option<ClientsFound>> {
        Box::pin(async move {
            let (services, view) = (&self.cells.cluster(), self.cells.cluster().metadata.view());
            let replicas = services.meta.replicas(view.group_of_client(client.0, &client.1));
            let live = view.live_in(view.cell_of(client.0)).filter(|node| replicas.contains(node));
            let nodes = BTreeSet::from_iter(live.chain([services.node]));
            let (found, silent) = services.queries.clients(Vec::from_iter(nodes), ClientsAsked::Describe(client)).await;
            silent.is_empty().then_some(found)
        })
    }

    fn await_filters(&self, shard: GroupId, version: u64) -> BoxFuture<'_, bool> {
        let feeds = self.cells.cluster().feeds.get().cloned();
        Box::pin(async move {
            if let Some(feeds) = feeds { feeds.await_filters(shard, version, None).await } else { false }
        })
    }

    fn worker(&self, broker: BrokerId, client: &ClientId) -> Option<Arc<Mailbox>> {
        self.cells.worker(broker, client).or_else(|| {
            let cluster = self.cells.cluster();
            (cluster.serves() && !cluster.is_in_cell(broker)).then(|| self.cells.proxy.mailbox.clone())
        })
    }
}
