//! Lets HTTP requests publish and subscribe. Checks a request's credential, and admits the in-process MQTT connection
//! that serves the request.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use rookery_broker::core::{Admitted, AuthRequest, View as _};
use rookery_broker::{Mailbox, Services as _};
use rookery_cluster::consensus::BoxFuture;
use rookery_cluster::ids::{BrokerId, ClientId};
use rookery_cluster::metadata::ApiToken;
use rookery_cluster::quota::Holder;
use rookery_cluster::rng::SharedRng;
use rookery_cluster::topics::Acl;
use tokio::sync::Semaphore;

use super::services::NodeServices;
use crate::admission::settings_of;
use crate::auth::{Denied, api_token_kid, credential_kid};
use crate::messages::{Gate, Ticket};

/// The beginning of a ticket. No credential begins with it.
const TICKET: &str = "http ticket ";
/// Checks of credentials from HTTP requests at one time. The others wait.
const CHECKS: usize = 16;

/// The tickets that were made and not used.
#[derive(Default)]
pub(super) struct Tickets(Mutex<BTreeMap<String, Admitted>>);

impl Tickets {
    /// The client that this password admits, once.
    pub(super) fn redeem(&self, password: Option<&[u8]>) -> Option<Admitted> {
        let password = password.filter(|password| password.starts_with(TICKET.as_bytes()))?;
        self.0.lock().remove(std::str::from_utf8(password).ok()?)
    }
}

/// The node, as messages over HTTP see it.
pub(super) struct Visitors {
    services: Arc<NodeServices>,
    rng: SharedRng,
    checks: Semaphore,
}

impl Visitors {
    pub(super) fn new(services: Arc<NodeServices>, rng: SharedRng) -> Self {
        Self { services, rng, checks: Semaphore::new(CHECKS) }
    }

    /// Checks a credential on a thread for handshakes, as for a connection.
    async fn check(&self, request: &AuthRequest) -> Result<Admitted, Denied> {
        // The semaphore is never closed.
        let _turn = self.checks.acquire().await;
        self.services.admission.clone().check_apart(request.clone()).await
    }
}

impl Gate for Visitors {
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
        Some(Admitted {
            broker,
            client: token.id.to_string().into(),
            jti: "".into(),
            kid: api_token_kid(token.id).into(),
            expires: token.expires,
            acl: Arc::new(Acl::all()),
            settings: Arc::new(settings_of(&state, state.broker(broker)?)),
            certificate: None,
            ingest: None,
        })
    }

    fn holder(&self, broker: BrokerId) -> Holder {
        self.services.metadata.view().holder(broker)
    }

    fn still_admits(&self, by: &Admitted) -> bool {
        self.services.admits(by).is_ok()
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

    fn ticket(&self, by: &Admitted, client: ClientId) -> Ticket {
        let password = format!("{TICKET}{:032x}", self.rng.u128());
        let kid = credential_kid(&by.kid, &by.client).into();
        let admitted = Admitted { client, kid, ..by.clone() };
        self.services.tickets.0.lock().insert(password.clone(), admitted);
        let (services, unused) = (self.services.clone(), password.clone());
        Ticket { password, discard: Some(Box::new(move || _ = services.tickets.0.lock().remove(&unused))) }
    }
}
