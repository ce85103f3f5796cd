//! Connects local clients with this node: checks the credentials of HTTP requests, and chooses workers.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rookery_broker::core::{Admitted, AuthRequest, Principal, View as _};
use rookery_broker::{Mailbox, Services as _};
use rookery_cluster::consensus::BoxFuture;
use rookery_cluster::handle::{ClientKey, ClientsAsked, ClientsFound};
use rookery_cluster::ids::{BrokerId, ClientId};
use rookery_cluster::metadata::ApiToken;
use rookery_cluster::quota::Holder;
use tokio::sync::Semaphore;

use super::clients;
use super::services::NodeServices;
use crate::admission::settings_of;
use crate::auth::Denied;
use crate::local::Node;

/// Checks of credentials from HTTP requests at one time. The others wait.
const CHECKS: usize = 16;

/// The node, as local clients see it.
pub(super) struct LocalNode {
    services: Arc<NodeServices>,
    checks: Semaphore,
}

impl LocalNode {
    pub(super) fn new(services: Arc<NodeServices>) -> Self {
        Self { services, checks: Semaphore::new(CHECKS) }
    }

    /// Checks a credential on a thread for handshakes, as for a connection.
    async fn check(&self, request: &AuthRequest) -> Result<Admitted, Denied> {
        // The semaphore is never closed.
        let _turn = self.checks.acquire().await;
        self.services.admission.clone().check_apart(request.clone()).await
    }
}

impl Node for LocalNode {
    fn admit(&self, request: AuthRequest) -> BoxFuture<'_, Result<Admitted, Denied>> {
        Box::pin(async move {
            if let Some(known) = self.services.recognise(&request) {
                return Ok(known);
            }
            let checked = self.check(&request).await;
            if !checked.as_ref().is_err_and(Denied::depends_on_view) {
                return checked;
            }
            // This may take seconds. Meanwhile, others are checked.
            let is_current = self.services.admission.catch_up().await;
            match self.check(&request).await {
                Err(denied) if denied.depends_on_view() && !is_current => {
                    Err(Denied::NoAnswer("this node cannot check credentials until it reaches the cluster".to_owned()))
                }
                checked => checked,
            }
        })
    }

    fn admit_program(&self, broker: BrokerId, token: &ApiToken) -> Option<Admitted> {
        let state = self.services.metadata.view();
        let (client, settings) = (token.id.to_string().into(), Arc::new(settings_of(&state, state.broker(broker)?)));
        Some(Admitted {
            expires: token.expires,
            ..Admitted::new(broker, client, Principal::ApiToken(token.id), settings)
        })
    }

    fn holder(&self, broker: BrokerId) -> Holder {
        self.services.metadata.view().holder(broker)
    }

    fn still_admits(&self, by: &Admitted) -> bool {
        self.services.admits(by).is_ok()
    }

    fn describe(&self, client: ClientKey) -> BoxFuture<'_, Option<ClientsFound>> {
        Box::pin(async move {
            let (services, view) = (&self.services, self.services.metadata.view());
            let replicas = services.meta.replicas(view.group_of_client(client.0, &client.1));
            let live = replicas.into_iter().filter(|node| view.live_set().contains_key(node));
            let nodes = BTreeSet::from_iter(live.chain([services.incarnation()?.node]));
            let (found, silent) =
                clients::everywhere(services, Vec::from_iter(nodes), &ClientsAsked::Describe(client)).await;
            silent.is_empty().then_some(found)
        })
    }

    fn worker(&self, broker: BrokerId, client: &ClientId) -> Option<Arc<Mailbox>> {
        let (services, now) = (&self.services, self.services.clock.now());
        if services.stops.load(Ordering::Relaxed) || services.serving_until() <= now {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        (broker, client).hash(&mut hasher);
        let workers = services.mailboxes();
        workers.get(hasher.finish() as usize % workers.len().max(1)).cloned()
    }
}
