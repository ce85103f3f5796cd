//! The parts of the node that actions use, and what the API remembers of its callers.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::SharedClock;
use rookery_base::consensus::ProposeError;
use rookery_base::ids::{AccountId, BrokerId};
use rookery_base::quota::{Limits, Quota};
use rookery_base::rate::Rate;
use rookery_base::rng::SharedRng;
use rookery_edge::auth::Sealer;
use rookery_edge::local::Local;
use rookery_edge::outbound::Outbound;
use rookery_edge::throttle::Throttle;
use rookery_metadata::{Administer, CommandBody, Metadata, Push, State};
use rookery_query::Queries;
use tokio::sync::watch;

use super::audit::Refusals;
use super::authenticate::{Identity, WRONG_TOKENS};
use super::health::Seen;
use super::refused::Refused;
use super::rest::Turns;
use super::search::Searches;
use super::sign_ins::SignIns;
use super::uses::Uses;
use super::{ApiError, ApiErrorKind, ApiResult, Catalog, ClusterView, Everywhere};

/// If a read takes longer than this, the service checks whether there is a majority at all.
const PATIENCE: Duration = Duration::from_millis(300);
/// New passwords that are hashed at one time. Tenants choose how long a hash takes.
const HASHING: Limits = Limits { node: 2, ..Limits::NONE };
/// Dry runs at one time. One can take minutes, so they do not use the quota of searches.
const DRY_RUNS: Limits = Limits { node: 8, account: 4, namespace: 2, ..Limits::NONE };
/// How often the secrets of one resource may be compared with other values.
const SECRET_GUESSES: Rate = Rate { every: Duration::from_secs(60), burst: 10, wait: Duration::ZERO };

/// A resource whose secrets a caller compares with values of their own.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GuessTarget {
    pub broker: BrokerId,
    pub kind: &'static str,
    /// Its path within the broker, so that renaming the broker does not reset the count.
    pub path: Vec<String>,
    /// Dry runs count separately, so that the check of a file cannot make its changes fail.
    pub is_dry_run: bool,
}

/// Where clients and browsers connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerEndpoint {
    /// `node.domain`.
    pub domain: String,
    /// The port of MQTT over TLS.
    pub mqtts_port: u16,
    /// The origin of this node's console, such as `https://node1:7949`. `None` if it has none.
    pub console: Option<String>,
}

/// The parts of the node that actions use. The metadata is not among them: only a [`Writer`](super::Writer) changes it.
#[derive(Clone)]
pub struct Tools {
    /// Encrypts and decrypts stored secrets.
    pub sealer: Sealer,
    /// The clock.
    pub clock: SharedClock,
    /// The source of random bytes.
    pub rng: SharedRng,
    /// Waits until other nodes respect a change.
    pub everywhere: Arc<dyn Everywhere>,
    /// What this node knows of the cluster.
    pub cluster: Arc<dyn ClusterView>,
    /// Asks the nodes.
    pub queries: Queries,
    /// Where clients connect.
    pub endpoint: BrokerEndpoint,
    /// Publishes and subscribes for HTTP requests.
    pub messages: Local,
    /// Sends requests to URLs of tenants.
    pub outbound: Arc<Outbound>,
}

impl Tools {
    /// Encrypts new secrets with the same key as all others in `state`.
    pub fn sealer_for(&self, state: &State) -> Sealer {
        state.cluster().map_or_else(|| self.sealer.clone(), |cluster| self.sealer.like(&cluster.sealed_ca_key))
    }
}

/// The API of one node. Cheap to clone.
#[derive(Clone)]
pub struct Service(pub(super) Arc<Shared>);

pub(super) struct Shared {
    pub metadata: Metadata,
    pub tools: Tools,
    pub catalog: Catalog,
    pub wrong_tokens: Throttle<IpAddr>,
    pub sign_ins: SignIns,
    pub hashing: Quota,
    pub refused: Refused,
    pub refusals: Refusals,
    pub uses: Uses,
    pub searches: Searches,
    pub secret_guesses: Throttle<GuessTarget, AccountId>,
    pub dry_runs: Quota,
    pub turns: Turns,
    /// In a dry run: the push subscriptions whose destinations a real call would have checked.
    pub deferred_checks: Mutex<Vec<Push>>,
    /// In a dry run: its only caller, whom the real service has authenticated.
    pub dry_run: Option<Identity>,
}

impl Shared {
    pub fn new(metadata: Metadata, tools: Tools, catalog: Catalog) -> Self {
        Self {
            wrong_tokens: Throttle::new(WRONG_TOKENS),
            sign_ins: SignIns::new(&metadata, &tools),
            hashing: Quota::new(HASHING),
            refused: Refused::default(),
            refusals: Refusals::default(),
            uses: Uses::default(),
            searches: Searches::default(),
            secret_guesses: Throttle::new(SECRET_GUESSES),
            dry_runs: Quota::new(DRY_RUNS),
            turns: Turns::new(tools.clock.clone()),
            deferred_checks: Mutex::default(),
            dry_run: None,
            metadata,
            tools,
            catalog,
        }
    }
}

impl Service {
    /// A service with the resources in `catalog`.
    pub fn new(metadata: Metadata, tools: Tools, catalog: Catalog) -> Self {
        Self(Arc::new(Shared::new(metadata, tools, catalog)))
    }

    /// What it was given.
    pub fn tools(&self) -> &Tools {
        &self.0.tools
    }

    /// If an HTTP request has waited for longer than `late_after` since the last call: the broker with the most waiting
    /// ones, and how many wait in all.
    pub fn take_request_backlog(&self, late_after: Duration) -> Option<(BrokerId, usize)> {
        self.0.turns.take_backlog(late_after)
    }

    /// This node's copy of the metadata, which may lag behind.
    pub fn view(&self) -> Arc<State> {
        self.0.metadata.view()
    }

    /// The same copy, as it changes.
    pub fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.0.metadata.watch()
    }

    /// Writes when API tokens were last used. Runs as long as the node does, and waits for calls, so that an idle cluster
    /// writes nothing.
    pub async fn remember_uses(&self) {
        loop {
            self.0.uses.gathered().await;
            for tokens in self.0.uses.take() {
                // If this fails, the next use of these tokens is written instead.
                let _ = self.0.metadata.propose(CommandBody::Administer(Administer::Used { tokens })).await;
            }
        }
    }

    /// The turns for hashing new passwords.
    pub(crate) fn hashing(&self) -> &Quota {
        &self.0.hashing
    }

    pub(crate) fn secret_guesses(&self) -> &Throttle<GuessTarget, AccountId> {
        &self.0.secret_guesses
    }

    /// How many calls were refused because of their API token, by reason.
    pub fn refused(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.0.refused.all().into_iter()
    }

    /// A state that includes everything acknowledged before the call (P1). Without a majority, fails at once.
    pub(crate) async fn read(&self) -> ApiResult<Arc<State>> {
        let mut reading = std::pin::pin!(self.0.metadata.read());
        loop {
            match tokio::time::timeout(PATIENCE, &mut reading).await {
                Ok(read) => return read.map_err(|error| self.explained(error)),
                Err(_) => self.lost_majority(true).map_or(Ok(()), Err)?,
            }
        }
    }

    /// Explains why the metadata group did not answer.
    pub(super) fn explained(&self, error: ProposeError) -> ApiError {
        let missing = if error == ProposeError::Unavailable { self.lost_majority(false) } else { None };
        missing.unwrap_or_else(|| error.into())
    }

    fn lost_majority(&self, certain: bool) -> Option<ApiError> {
        let (state, cluster) = (self.view(), &self.tools().cluster);
        let (members, groups) = (cluster.members(), cluster.groups());
        let seen =
            Seen { own: cluster.me(), state: &state, members: &members, groups: &groups, reports: &Default::default() };
        seen.lost_majority(certain).map(|message| ApiError::new(ApiErrorKind::NoMajority, message))
    }
}
