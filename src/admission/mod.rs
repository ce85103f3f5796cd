//! Decides whether a client may connect, and whether it may stay. `auth` says what a credential means; this module finds
//! the threads, the current metadata and the servers that a check needs.

mod catch_up;
mod checks;
mod host_name;
mod logins;
mod refusing;
mod rules;
mod settings;

use std::sync::Arc;

use rookery_broker::core::{Admitted, AuthRequest};
use rookery_cluster::clock::{SharedClock, UnixMillis};
use rookery_cluster::ids::BrokerId;
use rookery_cluster::metadata::{AuthType, Metadata, State};
use tokio::runtime::Handle;

use self::catch_up::CatchUp;
use self::checks::Checks;
pub use self::host_name::{NameOf, broker_of_name};
use self::logins::Logins;
pub use self::rules::still_admits;
use self::rules::{admit, admit_certified, admit_key};
pub use self::settings::{retained_bounds, settings_of};
use crate::auth::{Denied, Verified, Verifier, certified, is_ingest_key};
use crate::outbound::Outbound;
use crate::refusals::Refusals;

/// Checks the credentials of this node's clients.
pub struct Admission {
    metadata: Metadata,
    clock: SharedClock,
    domain: String,
    outbound: Arc<Outbound>,
    control: Handle,
    /// The runtime on which credentials are checked.
    handshakes: Handle,
    /// Verifies tokens, and remembers those whose signature was valid.
    pub verifier: Verifier,
    pub logins: Logins,
    checks: Checks,
    catch_up: CatchUp,
    pub refusals: Refusals,
}

impl Admission {
    /// To be called on the control plane. The host names of brokers end with `domain`.
    pub fn new(
        metadata: Metadata,
        clock: SharedClock,
        domain: String,
        outbound: Arc<Outbound>,
        handshakes: Handle,
    ) -> Self {
        Self {
            verifier: Verifier::new(),
            logins: Logins::new(outbound.clone(), metadata.clone(), clock.clone()),
            checks: Checks::default(),
            catch_up: CatchUp::new(metadata.clone(), clock.clone()),
            refusals: Refusals::default(),
            control: Handle::current(),
            metadata,
            clock,
            domain,
            outbound,
            handshakes,
        }
    }

    /// Admits a client if that is quick enough for a worker's thread. `None` says nothing about the credential.
    pub fn recognise(&self, request: &AuthRequest) -> Option<Admitted> {
        // To check a certificate takes too long for a worker.
        if request.certificates.is_some() {
            return None;
        }
        let known = |state: &State, expected, token: &str, now| {
            let may_check = || self.checks.comes_alone(self.clock.now());
            self.verifier.recognise(state, expected, token, now, may_check).ok_or(Denied::Unknown)
        };
        self.check(request, known).ok()
    }

    /// Checks a credential on a thread for handshakes. The caller bounds how many run at a time.
    pub async fn check_apart(self: Arc<Self>, request: AuthRequest) -> Result<Admitted, Denied> {
        let threads = self.handshakes.clone();
        // The runtime for handshakes is there as long as the node.
        threads.spawn(async move { self.verify(&request) }).await.unwrap_or(Err(Denied::Unknown))
    }

    /// See [`CatchUp::run`].
    pub async fn catch_up(&self) -> bool {
        self.catch_up.run().await
    }

    fn verify(&self, request: &AuthRequest) -> Result<Admitted, Denied> {
        self.check(request, |state, expected, token, now| self.verifier.verify(state, expected, token, now))
    }

    fn check(
        &self,
        request: &AuthRequest,
        verify: impl Fn(&State, Option<BrokerId>, &str, UnixMillis) -> Result<Verified, Denied>,
    ) -> Result<Admitted, Denied> {
        let state = self.metadata.view();
        let named = match request.server_name.as_deref().map(|name| broker_of_name(&state, name, &self.domain)) {
            Some(NameOf::Broker(broker)) => Some(broker),
            Some(NameOf::Nobody) if !request.is_default => return Err(Denied::NoBroker),
            Some(NameOf::Nobody | NameOf::Other) | None => None,
        };
        // The cluster's own credentials name their broker, and that comes before a listener's default.
        let expected = named.filter(|_| !request.is_default);
        let now = self.clock.wall();
        let shown = |broker| certified(&state, broker, request.certificates.as_deref(), now);
        let right_id = |client: &str| request.client_id.is_empty() || request.client_id == client;
        let token = std::str::from_utf8(request.password.as_deref().unwrap_or_default());
        let names_another = |broker| {
            let does =
                |token| is_ingest_key(token) || verify(&state, None, token, now).is_ok_and(|it| it.broker != broker);
            request.is_default && token.is_ok_and(does)
        };
        if let Some(broker) = named.filter(|broker| !state.auth_type(*broker).has_token() && !names_another(*broker)) {
            let certified = shown(broker)?;
            return if right_id(&certified.client) {
                admit_certified(&state, broker, certified)
            } else {
                Err(Denied::OtherClient)
            };
        }
        let token = token.map_err(|_| Denied::Malformed("not text".into()))?;
        if is_ingest_key(token) {
            return admit_key(&state, expected, (request, token), now);
        }
        let verified = verify(&state, expected, token, now);
        let verified = verified.or_else(|denied| self.log_in(&state, named, request, (token, denied), now))?;
        if !right_id(&verified.client_id) {
            return Err(Denied::OtherClient);
        }
        let certified = match state.auth_type(verified.broker) {
            AuthType::Token => None,
            // It has a token, and connected without the broker's host name.
            AuthType::Certificate => return Err(Denied::NoCertificate),
            AuthType::Both => Some(shown(verified.broker)?),
        };
        if certified.as_ref().is_some_and(|certified| certified.client != verified.client_id) {
            return Err(Denied::OtherClient);
        }
        admit(&state, verified, certified)
    }
}
