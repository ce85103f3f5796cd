//! Clients that log in with something else than what the cluster issued.

use std::sync::Arc;

use rookery_broker::Mail;
use rookery_broker::core::AuthRequest;
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_cluster::clock::{SharedClock, UnixMillis};
use rookery_cluster::ids::BrokerId;
use rookery_cluster::limits::CONNECT_DEADLINE;
use rookery_cluster::metadata::{LoginFrom, Metadata, State};
use rookery_cluster::pki::subject_of;

use super::Admission;
use super::checks::Check;
use super::{NameOf, broker_of_name};
use crate::auth::{Denied, LoginMemory, LoginRequest, Verified, check_token};
use crate::features::logins::{KeySets, LONGEST_ASK, LoginQuotas, Waiting, ask};
use crate::outbound::Outbound;

/// An answer is remembered for at least this long. The check that asked needs it once more.
const LEAST_AGE_MS: u64 = 5000;

// Otherwise the connection of a client whose login server is slow would end without a reason.
const _: () = assert!(LONGEST_ASK.as_secs() < CONNECT_DEADLINE.as_secs());

/// What the node needs for such clients.
pub struct Logins {
    pub key_sets: Arc<KeySets>,
    memory: LoginMemory,
    quotas: LoginQuotas,
}

impl Logins {
    pub fn new(outbound: Arc<Outbound>, metadata: Metadata, clock: SharedClock) -> Self {
        let key_sets = Arc::new(KeySets::new(outbound, metadata, clock));
        Self { key_sets, memory: LoginMemory::default(), quotas: LoginQuotas::default() }
    }
}

impl Admission {
    /// Admits a client whose `credential` the cluster did not issue, if its broker accepts others. The client must have
    /// named the broker by its host name. [`Denied::NotAsked`] and [`Denied::UnknownLoginKey`]: see
    /// [`Admission::ask_elsewhere`].
    pub(super) fn log_in(
        &self,
        state: &State,
        expected: Option<BrokerId>,
        request: &AuthRequest,
        credential: (&str, Denied),
        now: UnixMillis,
    ) -> Result<Verified, Denied> {
        let (password, denied) = credential;
        let broker = expected.filter(|_| denied.is_foreign());
        let Some((broker, login)) = broker.and_then(|broker| Some((broker, state.login(broker)?))) else {
            return Err(denied);
        };
        let certificate = subject(request);
        let asked = LoginRequest {
            broker,
            login,
            client_id: &request.client_id,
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
        if !matches!(denied, Denied::NotAsked | Denied::UnknownLoginKey) {
            return Some(check);
        }
        let Some(broker) = self.broker_named(&check.request) else { return Some(check) };
        // Without the permit of `check`: clients of other brokers may need that.
        let Check { answer, conn, request, .. } = check;
        let Some(waiting) = self.logins.quotas.enter(self.metadata.view().holder(broker)) else {
            answer.post(Mail::Authenticated { conn, result: Err(ReasonCode::SERVER_BUSY) });
            return None;
        };
        let (handshakes, for_keys) = (self.handshakes.clone(), *denied == Denied::UnknownLoginKey);
        // One task for each waiting client; `waiting` bounds them, and each has a time limit.
        handshakes.spawn(async move {
            let asked = match for_keys {
                true => {
                    self.logins.key_sets.find_new_key(broker).await;
                    Ok(())
                }
                false => self.ask_server(broker, &waiting, &request).await,
            };
            drop(waiting);
            match asked {
                Ok(()) => self.check_later(answer, conn, request, true),
                Err(why) => {
                    let result = Err(self.refuse(&request, &Denied::NoAnswer(why)));
                    answer.post(Mail::Authenticated { conn, result });
                }
            }
        });
        None
    }

    /// The broker whose host name the client connected to.
    fn broker_named(&self, request: &AuthRequest) -> Option<BrokerId> {
        let state = self.metadata.view();
        let NameOf::Broker(broker) = broker_of_name(&state, request.server_name.as_deref()?, &self.domain) else {
            return None;
        };
        Some(broker)
    }

    /// Asks the login server of `broker`, and remembers its answer.
    async fn ask_server(&self, broker: BrokerId, waiting: &Waiting, request: &AuthRequest) -> Result<(), String> {
        let state = self.metadata.view();
        // If the rules have changed meanwhile, the next check sees that.
        let Some(login) = state.login(broker).cloned() else { return Ok(()) };
        let certificate = subject(request);
        let password = std::str::from_utf8(request.password.as_deref().unwrap_or_default()).unwrap_or_default();
        let asked = LoginRequest {
            broker,
            login: &login,
            client_id: &request.client_id,
            user_name: request.user_name.as_deref(),
            password,
            certificate: certificate.as_deref(),
            address: request.from.ip(),
        };
        let name = state.broker(broker).and_then(|it| Some((state.namespace(it.namespace)?, it)));
        let name = name.map(|(namespace, it)| format!("{}.{}", it.name, namespace.name)).unwrap_or_default();
        drop(state);
        let (decided, age) = ask(&self.outbound, waiting, &asked, &name).await?;
        let age = u64::try_from(age.as_millis()).unwrap_or(u64::MAX).max(LEAST_AGE_MS);
        let until = UnixMillis(self.clock.wall().0.saturating_add(age));
        self.logins.memory.remember(&asked, decided, Some(until));
        Ok(())
    }
}

fn subject(request: &AuthRequest) -> Option<String> {
    subject_of(request.certificates.as_deref()?.first()?)
}
