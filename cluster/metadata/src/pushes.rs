//! Push subscriptions.

use std::ops::RangeInclusive;
use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, ClientId, PushId};
use rookery_base::limits::WhenFull;
use rookery_base::topics::{matches, validate_filter, validate_topic};
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx, time_of_change};
use super::brokers::headers::SecretHeaders;
use super::brokers::{self, Broker, MAX_URL_BYTES};
use super::journal::Change;
use super::limits::BrokerLimits;
use super::names::Name;
use super::outcome::{Outcome, Refused};
use super::shares::{SharedLimit, at_level};
use super::state::State;

/// Most push subscriptions of one broker.
pub const MAX_PUSHES_OF_BROKER: usize = 32;
/// Most push subscriptions of one account.
pub const MAX_PUSHES_OF_ACCOUNT: usize = 512;
/// Most push subscriptions of the cluster. It also bounds their lanes, and so the requests of a node.
pub const MAX_PUSHES: usize = 2048;
const SHARED: SharedLimit =
    SharedLimit { what: "push subscriptions", account: MAX_PUSHES_OF_ACCOUNT, cluster: MAX_PUSHES };
const SHARED_LANES: SharedLimit = SharedLimit { what: "lanes of push subscriptions", ..SHARED };
/// Maximum number of lanes of one push subscription.
pub const MAX_PUSH_LANES: u32 = 16;
/// Minimum of [`PushOptions::queue_bytes`].
const MIN_QUEUE_BYTES: u64 = 1 << 20;
/// How often a request may fail before its messages are dead letters. One failure says little: a server may close an
/// idle connection just when a request is on its way.
pub const PUSH_ATTEMPTS: RangeInclusive<u32> = 2..=1000;
/// Longest filter, and longest dead-letter topic, bytes.
const MAX_TOPIC_BYTES: usize = 1024;

/// A push subscription: nodes send the messages that match its filter to its URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Push {
    /// Its ID.
    pub id: PushId,
    /// Its broker.
    pub broker: BrokerId,
    /// Unique in its broker.
    pub name: Name,
    /// The topic filter. It never changes.
    pub filter: String,
    /// Where its messages go.
    pub target: PushTarget,
    /// Whether its messages wait, and no request is sent.
    pub paused: bool,
    /// When it was created.
    pub created_on: UnixMillis,
    /// When it was last changed. Each change gives it a later time.
    pub modified_on: UnixMillis,
}

/// Where the messages of a push subscription go.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushTarget {
    /// The tenant's server.
    pub url: String,
    /// The topic for messages that the server does not take. `None`: they go to [`Push::dead_letter_session`], or
    /// are sent again if there is none.
    pub dead_letter_topic: Option<String>,
    /// How often a request may fail before its messages go to that topic; within [`PUSH_ATTEMPTS`].
    pub attempts: u32,
    /// Further headers in its requests. For PostgreSQL and Kafka: the password and the private key.
    pub headers: Option<SecretHeaders>,
    pub destination: PushDestination,
    pub options: PushOptions,
}

/// The kind of a push subscription's destination. It never changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PushKind {
    #[default]
    Http,
    Ingest,
    Postgres,
    Kafka,
}

/// The settings of a destination, besides its URL and its secrets. Those of other kinds are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushDestination {
    pub kind: PushKind,
    pub table: String,
    /// The YAML definition of the view that fills the table.
    pub view: String,
    /// The Kafka topic.
    pub topic: String,
    pub sasl_mechanism: String,
    pub user_name: String,
    /// The CA of the server's certificate, as PEM.
    pub ca: String,
    /// The client certificate, as PEM.
    pub certificate: String,
}

/// How the messages of a push subscription are queued and sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushOptions {
    /// See [`PushTarget::lanes`]. 0: the default of its destination.
    pub lanes: u32,
    /// See [`PushTarget::queue_bytes`]. 0: the default of its destination.
    pub queue_bytes: u64,
    /// Replaces the broker's policy for a full queue.
    pub when_full: Option<WhenFull>,
    /// See [`PushTarget::waits_in_outage`].
    pub waits_in_outage: bool,
}

impl PushTarget {
    /// The number of batches that may be in flight. All messages of one topic use the same lane.
    pub fn lanes(&self) -> u32 {
        match (self.options.lanes, self.destination.kind) {
            (0, PushKind::Http | PushKind::Ingest) => 1,
            (0, PushKind::Postgres | PushKind::Kafka) => 4,
            (lanes, _) => lanes,
        }
    }

    /// The size of its queue, for any number of messages. `None`: the broker's limits for one queue apply.
    pub fn queue_bytes(&self, limits: &BrokerLimits) -> Option<u64> {
        match (self.options.queue_bytes, self.destination.kind) {
            (0, PushKind::Http) => None,
            (0, _) => Some(limits.all_queues().bytes.div_ceil(2)),
            (bytes, _) => Some(bytes),
        }
    }

    /// Whether an unavailable destination never causes dead letters.
    pub fn waits_in_outage(&self) -> bool {
        self.options.waits_in_outage || self.destination.kind != PushKind::Http
    }
}

/// What changes in a push subscription. `None` leaves a field as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushPatch {
    pub url: Option<String>,
    pub dead_letter_topic: Option<Option<String>>,
    pub attempts: Option<u32>,
    pub paused: Option<bool>,
    pub headers: Option<Option<SecretHeaders>>,
    /// Unless the destination is HTTP, this, `url` and `headers` change together. So a secret stays with its server.
    pub destination: Option<PushDestination>,
    pub lanes: Option<u32>,
    pub queue_bytes: Option<u64>,
    pub when_full: Option<Option<WhenFull>>,
    pub waits_in_outage: Option<bool>,
}

/// A change of push subscriptions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PushChange {
    Create { id: PushId, broker: BrokerId, name: Name, filter: String, target: PushTarget, paused: bool },
    Update { broker: BrokerId, name: Name, patch: PushPatch },
    Delete { broker: BrokerId, name: Name },
}

impl Push {
    /// The client ID of its session.
    pub fn client_id(&self) -> ClientId {
        self.id.client_id(self.name.as_str())
    }

    /// The client ID of the session that keeps its dead letters. HTTP has none.
    pub fn dead_letter_session(&self) -> Option<ClientId> {
        (self.target.destination.kind != PushKind::Http).then(|| self.id.client_id(&format!("{}.dead", self.name)))
    }
}

impl State {
    /// All push subscriptions.
    pub fn pushes(&self) -> impl Iterator<Item = &Arc<Push>> {
        self.pushes.values()
    }

    /// The push subscriptions of a broker, sorted by ID.
    pub fn pushes_of(&self, broker: BrokerId) -> impl Iterator<Item = &Arc<Push>> {
        self.pushes.range((broker, PushId(0))..=(broker, PushId(u128::MAX))).map(|(_, push)| push)
    }

    /// One of the push subscriptions that deliver to `ingest`.
    pub fn push_to(&self, ingest: &crate::Ingest) -> Option<&Arc<Push>> {
        self.pushes_of(ingest.broker).find(|push| push.target.url.strip_prefix("ingest:") == Some(ingest.name.as_str()))
    }

    /// The push subscription with this ID.
    pub fn push(&self, broker: BrokerId, id: PushId) -> Option<&Arc<Push>> {
        self.pushes.get(&(broker, id))
    }

    /// The push subscription with this name.
    ///
    /// # Errors
    /// The broker has none.
    pub fn find_push(&self, broker: BrokerId, name: &Name) -> Result<&Arc<Push>, Refused> {
        let found = self.pushes_of(broker).find(|push| push.name == *name);
        found.ok_or_else(|| Refused::not_found(format!("the broker has no push subscription {name}")))
    }

    /// Checks a new push subscription.
    ///
    /// # Errors
    /// Why it cannot be created.
    pub fn check_new_push(&self, push: &Push) -> Result<(), Refused> {
        let limits = &check_room(self, push)?.settings.limits;
        check_share(self, push)?;
        check_filter("a push subscription", &push.filter, limits)?;
        check_target(self, push, limits)?;
        check_options(self, push, None, limits)
    }

    /// The push subscription after `patch`.
    ///
    /// # Errors
    /// Why it cannot be changed in this way.
    pub fn patched_push(&self, old: &Push, patch: PushPatch) -> Result<Push, Refused> {
        let sets_destination = patch.url.is_some() || patch.headers.is_some() || patch.destination.is_some();
        let kind = patch.destination.as_ref().map_or(PushKind::Http, |it| it.kind);
        if sets_destination && kind != old.target.destination.kind {
            return Err(Refused::invalid("url: the kind of destination cannot change".to_owned()));
        }
        let mut push = old.clone();
        patch.apply_to(&mut push);
        // It can be paused even if the broker's limits have been lowered since.
        if push.target != old.target {
            let limits = &brokers::existing(self, push.broker)?.settings.limits;
            check_target(self, &push, limits)?;
            check_options(self, &push, Some(&old.target), limits)?;
        }
        Ok(push)
    }
}

pub(super) fn run(state: &mut State, cx: Cx, change: &PushChange) -> Answer {
    match change.clone() {
        PushChange::Create { id, broker, name, filter, target, paused } => {
            let push = Push { id, broker, name, filter, target, paused, created_on: cx.at, modified_on: cx.at };
            state.check_new_push(&push)?;
            store(state, push);
            state.note(cx.index, Change::Broker { id: broker, restricts: false });
        }
        PushChange::Update { broker, name, patch } => {
            let old = state.find_push(broker, &name)?;
            let push =
                Push { modified_on: time_of_change(state, cx, old.modified_on), ..state.patched_push(old, patch)? };
            store(state, push);
        }
        PushChange::Delete { broker, name } => {
            let id = state.find_push(broker, &name)?.id;
            state.pushes.remove(&(broker, id));
            state.note(cx.index, Change::Broker { id: broker, restricts: false });
        }
    }
    Ok(Outcome::Done)
}

/// Adds a push subscription of a backup.
pub(super) fn restore(state: &mut State, push: &Push) {
    if check_room(state, push).is_ok() {
        store(state, push.clone());
    }
}

/// As [`restore`], in a cluster that has other tenants.
pub(super) fn restore_checked(state: &mut State, push: &Push) -> Result<(), Refused> {
    let limits = &check_room(state, push)?.settings.limits;
    check_share(state, push)?;
    // The broker's limit may have been lowered since the queue got its size, so only the lanes are checked.
    let mut checked = push.clone();
    checked.target.options.queue_bytes = 0;
    check_options(state, &checked, None, limits)?;
    store(state, push.clone());
    Ok(())
}

fn check_share(state: &State, push: &Push) -> Result<(), Refused> {
    let held = state.pushes().map(|other| (state.namespace_holder(other.broker), 1));
    SHARED.check_share(state, (state.namespace_holder(push.broker), 1), state.pushes.len(), held)
}

/// The broker is deleted.
pub(super) fn forget(state: &mut State, broker: BrokerId) {
    for id in state.pushes_of(broker).map(|push| push.id).collect::<Vec<_>>() {
        state.pushes.remove(&(broker, id));
    }
}

fn store(state: &mut State, push: Push) {
    state.pushes.insert((push.broker, push.id), Arc::new(push));
}

impl PushPatch {
    /// Changes `push` without any check.
    pub fn apply_to(self, push: &mut Push) {
        let PushTarget { url, dead_letter_topic, attempts, headers, destination, options } = push.target.clone();
        push.target = PushTarget {
            url: self.url.unwrap_or(url),
            dead_letter_topic: self.dead_letter_topic.unwrap_or(dead_letter_topic),
            attempts: self.attempts.unwrap_or(attempts),
            headers: self.headers.unwrap_or(headers),
            destination: self.destination.unwrap_or(destination),
            options: PushOptions {
                lanes: self.lanes.unwrap_or(options.lanes),
                queue_bytes: self.queue_bytes.unwrap_or(options.queue_bytes),
                when_full: self.when_full.unwrap_or(options.when_full),
                waits_in_outage: self.waits_in_outage.unwrap_or(options.waits_in_outage),
            },
        };
        push.paused = self.paused.unwrap_or(push.paused);
    }
}

/// Checks that a new subscription has a broker, a free name and a place within the limits. Returns the broker.
fn check_room<'a>(state: &'a State, push: &Push) -> Result<&'a Arc<Broker>, Refused> {
    let broker = brokers::existing(state, push.broker)?;
    if state.pushes_of(push.broker).any(|other| other.name == push.name || other.id == push.id) {
        return Err(Refused::exists(format!("the broker has a push subscription {} already", push.name)));
    }
    let account = |id| Some(state.namespace(state.broker(id)?.namespace)?.account);
    let own = account(push.broker);
    for (owner, count, most) in [
        ("a broker", state.pushes_of(push.broker).count(), MAX_PUSHES_OF_BROKER),
        (
            "an account",
            state.pushes().filter(|other| account(other.broker) == own).count(),
            at_level(state, MAX_PUSHES_OF_ACCOUNT),
        ),
        ("the cluster", state.pushes.len(), MAX_PUSHES),
    ] {
        if count >= most {
            return Err(Refused::limit(format!("{owner} has at most {most} push subscriptions: delete one first")));
        }
    }
    Ok(broker)
}

/// Checks the filter of `what`, which belongs to no client.
pub(super) fn check_filter(what: &str, filter: &str, limits: &BrokerLimits) -> Result<(), Refused> {
    let refuse = |why: &str| Err(Refused::invalid(format!("filter: {why}")));
    match validate_filter(filter) {
        Err(error) => refuse(&error.to_string()),
        Ok(parsed) if parsed.share.is_some() => refuse(&format!("{what} cannot be a shared subscription")),
        Ok(_) if filter.contains("${") => refuse(&format!("{what} has no variables such as ${{clientid}}")),
        Ok(_) if !limits.wildcards && filter.contains(['+', '#']) => refuse("the broker's limit wildcards is off"),
        Ok(_) => check_size("filter", filter, limits),
    }
}

fn check_size(field: &str, topic: &str, limits: &BrokerLimits) -> Result<(), Refused> {
    let (bytes, slashes) = (MAX_TOPIC_BYTES.min(limits.topic_bytes.into()), usize::from(limits.topic_slashes));
    if topic.len() > bytes || topic.matches('/').count() > slashes {
        return Err(Refused::invalid(format!("{field}: it may have at most {bytes} bytes and {slashes} slashes")));
    }
    Ok(())
}

fn check_target(state: &State, push: &Push, limits: &BrokerLimits) -> Result<(), Refused> {
    let PushTarget { url, dead_letter_topic, attempts, .. } = &push.target;
    if url.is_empty() || url.len() > MAX_URL_BYTES {
        return Err(Refused::invalid(format!("url: it must have 1 to {MAX_URL_BYTES} bytes")));
    }
    if !PUSH_ATTEMPTS.contains(attempts) {
        let (least, most) = PUSH_ATTEMPTS.into_inner();
        return Err(Refused::invalid(format!("attempts: it must be a number from {least} to {most}")));
    }
    let Some(topic) = dead_letter_topic else { return Ok(()) };
    let refuse = |why: &str| Err(Refused::invalid(format!("dead_letter_topic: {why}")));
    match validate_topic(topic) {
        Err(error) => refuse(&error.to_string()),
        Ok(()) if topic.starts_with('$') => refuse("it must not begin with $"),
        Ok(()) if comes_back(state, push, topic) => {
            refuse("dead letters would come back to this subscription: choose a topic that its filter does not match")
        }
        Ok(()) => check_size("dead_letter_topic", topic, limits),
    }
}

fn check_options(state: &State, push: &Push, old: Option<&PushTarget>, limits: &BrokerLimits) -> Result<(), Refused> {
    let PushOptions { lanes, queue_bytes, .. } = push.target.options;
    let most = limits.all_queues().bytes;
    let is_new_size = queue_bytes > 0 && old.is_none_or(|old| old.options.queue_bytes != queue_bytes);
    if is_new_size && !(MIN_QUEUE_BYTES..=most).contains(&queue_bytes) {
        return Err(Refused::invalid(format!(
            "queue_bytes: it must be at least {MIN_QUEUE_BYTES}, and at most the broker's limit queued_bytes ({most})"
        )));
    }
    if lanes > MAX_PUSH_LANES {
        return Err(Refused::invalid(format!("lanes: it must be a number from 1 to {MAX_PUSH_LANES}")));
    }
    let more = push.target.lanes().saturating_sub(old.map_or(0, PushTarget::lanes)) as usize;
    if more == 0 {
        return Ok(());
    }
    let total = state.pushes().map(|other| other.target.lanes() as usize).sum();
    let held = state.pushes().map(|other| (state.namespace_holder(other.broker), other.target.lanes() as usize));
    SHARED_LANES.check_share(state, (state.namespace_holder(push.broker), more), total, held)
}

/// Whether a message with this topic reaches `push`, directly or as a dead letter of other subscriptions.
fn comes_back(state: &State, push: &Push, topic: &str) -> bool {
    let mut others: Vec<&Push> = state.pushes_of(push.broker).map(Arc::as_ref).filter(|it| it.id != push.id).collect();
    let mut topics = vec![topic];
    while let Some(topic) = topics.pop() {
        if matches(&push.filter, topic) {
            return true;
        }
        let reached: Vec<&Push>;
        (reached, others) = others.into_iter().partition(|other| matches(&other.filter, topic));
        topics.extend(reached.into_iter().filter_map(|other| other.target.dead_letter_topic.as_deref()));
    }
    false
}
