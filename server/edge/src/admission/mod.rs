//! Decides whether a client may connect, and whether it may stay. `auth` says what a credential means; this module finds
//! the threads, the current metadata and the servers that a check needs.

mod catch_up;
mod checks;
mod guesses;
mod hashing;
mod host_name;
mod logins;
mod refusing;
mod rules;
mod settings;
mod upgrades;
mod users;

use std::sync::Arc;

use rookery_base::clock::{SharedClock, UnixMillis};
use rookery_base::consensus::SharedConsensus;
use rookery_base::headroom::Headroom;
use rookery_base::ids::{BrokerId, ClientId};
use rookery_broker::core::{Admitted, AuthRequest};
use rookery_metadata::{Metadata, State};
use tokio::runtime::Handle;

use self::catch_up::CatchUp;
use self::checks::Checks;
use self::guesses::Guesses;
pub use self::hashing::LoginBacklog;
pub use self::host_name::{NameOf, broker_of_name};
use self::logins::Logins;
use self::rules::{admit_certified, admit_key, admit_verified, certificate_decides};
pub use self::rules::{ending_for, still_admits};
pub use self::settings::{ceilings_of, retained_bounds, settings_of};
use self::users::Passwords;
use crate::auth::{Denied, Sealer, Verified, Verifier, is_ingest_key};
use crate::outbound::Outbound;
use crate::refusals::Refusals;
use crate::revocation_lists::keep_lists_fresh;

/// Checks the credentials of this node's clients.
pub struct Admission {
    metadata: Metadata,
    clock: SharedClock,
    domain: String,
    outbound: Arc<Outbound>,
    sealer: Sealer,
    control: Handle,
    /// The runtime on which credentials are checked.
    handshakes: Handle,
    /// Verifies tokens, and remembers those whose signature was valid.
    pub verifier: Verifier,
    pub logins: Logins,
    passwords: Passwords,
    guesses: Guesses,
    checks: Checks,
    catch_up: CatchUp,
    pub refusals: Refusals,
}

impl Admission {
    /// To be called on the control plane. The host names of brokers end with `domain`. The credentials that wait for
    /// their checks take at most `queue_bytes`.
    pub fn new(
        metadata: Metadata,
        clock: SharedClock,
        domain: String,
        outbound: Arc<Outbound>,
        sealer: Sealer,
        handshakes: Handle,
        (queue_bytes, headroom): (usize, Headroom),
    ) -> Self {
        // Each queue has its own part, so that slow hashes or a hanging server keep no token out.
        let fifth_kib = queue_bytes as u64 / 1024 / 5;
        Self {
            verifier: Verifier::new(),
            logins: Logins::new(outbound.clone(), metadata.clone(), clock.clone(), fifth_kib),
            passwords: Passwords::new(clock.clone(), 2 * fifth_kib, headroom),
            guesses: Guesses::default(),
            checks: Checks::new(2 * fifth_kib),
            catch_up: CatchUp::new(metadata.clone(), clock.clone()),
            refusals: Refusals::default(),
            control: Handle::current(),
            metadata,
            clock,
            domain,
            outbound,
            sealer,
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
        self.check(request, false, known).ok()
    }

    /// The broker and client ID of a credential that this node knows. One that the cluster has issued may no longer be valid.
    pub fn bearer(&self, request: &AuthRequest) -> Option<(BrokerId, ClientId)> {
        // The key of an ingest puts a prefix before the client's ID.
        let text = request.password.as_deref().filter(|text| !str::from_utf8(text).is_ok_and(is_ingest_key));
        match text.and_then(|text| self.verifier.bearer(&self.metadata.view(), text)) {
            Some(owner) if request.client_id.is_empty() => Some(owner),
            Some((broker, _)) => Some((broker, request.client_id.as_str().into())),
            None => self.recognise(request).map(|admitted| (admitted.broker, admitted.client)),
        }
    }

    /// Checks a credential on a thread for handshakes. The caller bounds how many run at a time.
    pub async fn check_apart(self: Arc<Self>, request: AuthRequest) -> Result<Admitted, Denied> {
        let threads = self.handshakes.clone();
        // The runtime for handshakes is there as long as the node.
        threads.spawn(async move { self.verify(&request, false) }).await.unwrap_or(Err(Denied::Unknown))
    }

    /// Fetches key sets and revocation lists again while this node leads the metadata. Runs until it is dropped.
    pub async fn keep_fresh(self: Arc<Self>, consensus: SharedConsensus) {
        let lists = keep_lists_fresh(&self.outbound, &self.metadata, &self.clock, consensus.clone());
        tokio::join!(self.logins.key_sets.clone().keep_fresh(consensus), lists);
    }

    /// See [`CatchUp::run`].
    pub async fn catch_up(&self) -> bool {
        self.catch_up.run().await
    }

    fn verify(&self, request: &AuthRequest, had_turn: bool) -> Result<Admitted, Denied> {
        self.check(request, had_turn, |state, expected, token, now| self.verifier.verify(state, expected, token, now))
    }

    /// `had_turn`: the password has passed [`Guesses::pace`].
    fn check(
        &self,
        request: &AuthRequest,
        had_turn: bool,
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
        let token = std::str::from_utf8(request.password.as_deref().unwrap_or_default());
        let names_another = |broker| {
            let does =
                |token| is_ingest_key(token) || verify(&state, None, token, now).is_ok_and(|it| it.broker != broker);
            request.is_default && token.is_ok_and(does)
        };
        if let Some(broker) =
            named.filter(|broker| certificate_decides(&state, *broker, request) && !names_another(*broker))
        {
            return admit_certified(&state, broker, request, now);
        }
        let issued = match token {
            Ok(key) if is_ingest_key(key) => return admit_key(&state, expected, (request, key), now),
            Ok(token) => verify(&state, expected, token, now),
            Err(_) => Err(Denied::Malformed("not text".into())),
        };
        let verified = match (issued, named) {
            (Err(denied), Some(broker)) if denied.is_foreign() => {
                self.identify(&state, broker, request, had_turn, denied, now)?
            }
            (issued, _) => issued?,
        };
        admit_verified(&state, verified, request, now)
    }
}
