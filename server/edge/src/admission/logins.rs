//! Clients that log in with something else than what the cluster issued.

use std::sync::Arc;

use rookery_base::clock::{SharedClock, UnixMillis};
use rookery_base::ids::BrokerId;
use rookery_base::limits::CHECK_DEADLINE;
use rookery_base::rng::SystemRng;
use rookery_broker::Mail;
use rookery_broker::core::AuthRequest;
use rookery_metadata::{Login, LoginFrom, Metadata, State};
use rookery_net::pki::subject_of;

use super::checks::{Check, kib_of};
use super::{Admission, NameOf, broker_of_name};
use crate::auth::{
    Denied, LoginMemory, LoginRequest, ServerAnswer, Verified, check_token, derived_client_id, new_client_id,
};
use crate::logins::{KeyOwner, KeySets, LONGEST_ASK, LoginQuotas, Waiting, ask};
use crate::outbound::Outbound;

// Otherwise the connection of a client whose login server is slow would end without a reason.
const _: () = assert!(LONGEST_ASK.as_secs() < CHECK_DEADLINE.as_secs());

/// What the node needs for such clients.
pub struct Logins {
    pub key_sets: Arc<KeySets>,
    memory: LoginMemory,
    quotas: LoginQuotas,
}

impl Logins {
    /// The waiting credentials take at most `queue_kib`.
    pub fn new(outbound: Arc<Outbound>, metadata: Metadata, clock: SharedClock, queue_kib: u64) -> Self {
        let key_sets = Arc::new(KeySets::new(outbound, metadata, clock));
        Self { key_sets, memory: LoginMemory::default(), quotas: LoginQuotas::new(queue_kib) }
    }
}

impl Admission {
    /// Admits a client whose credential the cluster did not issue, if its broker accepts others. The client must have
    /// named the broker, or it is the default. [`Denied::NotAsked`] and [`Denied::UnknownLoginKey`]: see
    /// [`Admission::ask_elsewhere`].
    pub(super) fn log_in(
        &self,
        state: &State,
        broker: BrokerId,
        request: &AuthRequest,
        denied: Denied,
        now: UnixMillis,
    ) -> Result<Verified, Denied> {
        let password = std::str::from_utf8(request.password.as_deref().unwrap_or_default());
        let Some((login, password)) = state.login(broker).zip(password.ok()) else {
            return Err(denied);
        };
        let certificate = subject(request);
        let asked = LoginRequest {
            broker,
            original: state.original_id(broker),
            login,
            client_id: &client_id_for(login, request, now),
            user_name: request.user_name.as_deref(),
            password,
            certificate: certificate.as_deref(),
            address: request.from.ip(),
        };
        if let Some(known) = self.logins.memory.recall(state, &asked, now) {
            return known;
        }
        match &login.rules.from {
            // This is the thread of a worker, which has no time for signatures.
            _ if denied == Denied::Unknown => Err(denied),
            LoginFrom::Url(_) => Err(Denied::NotAsked),
            LoginFrom::Tokens(_) if !password.contains('.') => Err(denied),
            LoginFrom::Tokens(rules) => {
                let verified = check_token(rules, &asked, now)?;
                verified.still_admitted(state, now)?;
                self.logins.memory.remember(&asked, Ok(verified.clone()), None);
                Ok(verified)
            }
        }
    }

    /// Asks the server outside the cluster that can change the outcome of `check`, then checks again. Returns `check` if
    /// there is no such server.
    pub(super) fn ask_elsewhere(self: Arc<Self>, check: Check, denied: &Denied) -> Option<Check> {
        if !matches!(denied, Denied::NotAsked | Denied::UnknownLoginKey | Denied::NotHashed) {
            return Some(check);
        }
        let Some(broker) = self.broker_named(check.request.server_name.as_deref()) else { return Some(check) };
        if *denied == Denied::NotHashed {
            self.hash_later(broker, check);
            return None;
        }
        // Without the permit of `check`: clients of other brokers may need that.
        let Check { answer, conn, request, .. } = check;
        let Some(waiting) = self.logins.quotas.enter(self.metadata.view().holder(broker), kib_of(&request)) else {
            answer.post(Mail::Authenticated { conn, result: Err(self.refuse(&request, &Denied::Busy)) });
            return None;
        };
        let (handshakes, for_keys) = (self.handshakes.clone(), *denied == Denied::UnknownLoginKey);
        // One task for each waiting client; `waiting` bounds them, and each has a time limit.
        handshakes.spawn(async move {
            if for_keys {
                self.logins.key_sets.find_new_key(KeyOwner::Broker(broker)).await;
                drop(waiting);
                return self.check_later(answer, conn, request, true);
            }
            let Some(decided) = self.ask_server(broker, &waiting, &request).await else { return };
            let still_good = |state: &State, _, _: &str, now| {
                decided.clone().and_then(|it| it.still_admitted(state, now).map(|()| it))
            };
            let result = self.check(&request, false, still_good).map_err(|denied| self.refuse(&request, &denied));
            answer.post(Mail::Authenticated { conn, result });
        });
        None
    }

    /// The broker whose host name the client connected to.
    pub fn broker_named(&self, name: Option<&str>) -> Option<BrokerId> {
        let state = self.metadata.view();
        let NameOf::Broker(broker) = broker_of_name(&state, name?, &self.domain) else {
            return None;
        };
        Some(broker)
    }

    /// Asks the login server of `broker`, and remembers its answer. `None`: the client has hung up before its turn.
    async fn ask_server(&self, broker: BrokerId, waiting: &Waiting, request: &AuthRequest) -> Option<ServerAnswer> {
        let Some(_turn) = waiting.turn(|| request.is_abandoned()).await else {
            let too_many = Denied::NoAnswer("too many clients wait for the authentication server".to_owned());
            return (!request.is_abandoned()).then_some(Err(too_many));
        };
        let state = self.metadata.view();
        let Some(login) = state.login(broker).cloned() else { return Some(Err(Denied::UnknownPassword)) };
        let certificate = subject(request);
        let password = std::str::from_utf8(request.password.as_deref().unwrap_or_default()).unwrap_or_default();
        let asked = LoginRequest {
            broker,
            original: state.original_id(broker),
            login: &login,
            client_id: &client_id_for(&login, request, self.clock.wall()),
            user_name: request.user_name.as_deref(),
            password,
            certificate: certificate.as_deref(),
            address: request.from.ip(),
        };
        let name = state.broker(broker).and_then(|it| Some((state.namespace(it.namespace)?, it)));
        let name = name.map(|(namespace, it)| format!("{}.{}", it.name, namespace.name)).unwrap_or_default();
        drop(state);
        let (decided, age) = match ask(&self.outbound, &self.sealer, &asked, &name).await {
            Ok(answer) => answer,
            Err(why) => return Some(Err(Denied::NoAnswer(why))),
        };
        if !age.is_zero() {
            let until = UnixMillis(self.clock.wall().0.saturating_add(age.as_millis() as u64));
            self.logins.memory.remember(&asked, decided.clone(), Some(until));
        }
        Some(decided)
    }
}

/// The client ID in the CONNECT, or a new one if the client may choose and has sent none.
fn client_id_for(login: &Login, request: &AuthRequest, now: UnixMillis) -> String {
    match &request.password {
        _ if !login.rules.any_client_id || !request.client_id.is_empty() => request.client_id.clone(),
        // Each request would otherwise be another client, with limits and sessions of its own.
        Some(token) if request.is_http => derived_client_id(&[&String::from_utf8_lossy(token)]),
        _ => new_client_id(now, &SystemRng),
    }
}

fn subject(request: &AuthRequest) -> Option<String> {
    subject_of(request.certificates.as_deref()?.first()?)
}
