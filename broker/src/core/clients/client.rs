//! A client that was admitted, and its session.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, ClientId, Epoch, Nonce, SessionId, SessionName};
use rookery_base::limits::PUBLISH_TIMEOUT;
use rookery_base::shrink::Shrink;
use rookery_base::small_map::SmallMap;
use rookery_base::text::prefix;
use rookery_shard::worker_api::Retained;

use super::answers::Subscribing;
use super::turns::FirstRequests;
use crate::core::keys::{RouteIndex, RouteSet, TenantIndex};
use crate::core::tenants::{Matches, Subscriber, of_acl, of_session, of_subscription, of_will};
use crate::core::view::{Admitted, Principal};
use crate::core::will::birth::BirthTopic;
use crate::mqtt::codec::QoS;
use crate::mqtt::session::stamp::Stamp;
use crate::mqtt::session::{Owed, Rates, Session, Settings};
use crate::rare::{Empty, Rare};

/// How a message goes to other workers, nodes or shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forwarded<'a> {
    /// Its acknowledgement waits for all of them.
    Awaited,
    /// It has no acknowledgement, or that does not wait for bystanders. It takes these routes to workers and
    /// nodes, or as a birth message to shards.
    Unawaited(&'a [RouteIndex]),
}

/// SUBACKs and UNSUBACKs of one connection that may wait. Each may have as many filters as fit into a packet.
pub(super) const PENDING_ANSWERS: usize = 8;
/// A client remembers only matches with at most this many receivers: each client may keep a different one in memory.
const RECENT_RECEIVERS: usize = 16;

/// So many bytes are kept of the user name of an ingest's client.
const INGEST_USER_BYTES: usize = 64;

/// A session that may outlive its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Durable {
    /// The session's ID in its shard.
    pub id: SessionId,
    /// How long it outlives the connection, seconds; 0 if it ends with the connection.
    pub expiry: u32,
}

/// A client that was admitted.
#[derive(Debug)]
pub struct Client {
    pub(super) session: Session,
    pub(super) admitted: Admitted,
    nonce: Nonce,
    epoch: Epoch,
    tenant: u32,
    /// The filters of its subscriptions, with the `$share` prefix of shared ones.
    pub(super) filters: SmallMap<Arc<str>, ()>,
    /// The memory for those subscriptions.
    subscription_bytes: u32,
    /// Its session in the shard, if the shard keeps one.
    stored: Option<Box<Stored>>,
    pub(super) subscribing: Rare<Subscribing>,
    /// True if the shard has the same subscriptions, no retained messages are pending, and all nodes have the filters.
    /// It can only be set when a session is resumed. Sending any change to the shard clears it.
    pub(in crate::core) has_settled_subscriptions: bool,
    /// Filters for which it is counted as a subscriber. Only limited subscriptions are counted.
    pub(super) counted: Rare<BTreeSet<Arc<str>>>,
    publisher: Rare<Publisher>,
    /// Allocated when a limit first applies.
    pub(super) rates: Option<Box<Rates>>,
    /// Whether it has sent more bytes than its rate allows, or its tenant has matched too much. Then nothing is
    /// read until a tick finds that the rate is met.
    pub(super) is_paced: bool,
    /// Whether its next publish waits for room in the log of its ingest.
    pub(super) awaits_log: bool,
    /// The size of the will that its shard has.
    will_bytes: u16,
    /// What its ACL takes from the broker's memory budget.
    acl_kib: u16,
    birth_topic: Option<BirthTopic>,
    first_requests: FirstRequests,
    /// Whether it counts in its broker's limit `connections`.
    is_in_connection_limit: bool,
}

/// What only a client with a session in its shard needs.
#[derive(Debug)]
struct Stored {
    durable: Durable,
    /// If the session was resumed: how many wills had reached this worker before.
    wills_before: Option<u64>,
}

/// What only a client that publishes needs.
#[derive(Debug, Default)]
struct Publisher {
    /// The user name in its CONNECT, if it has the key of an ingest.
    ingest_user: Option<Box<str>>,
    /// The last topic that the client published to, and its matches. Publishers often use one topic.
    topic: String,
    generation: u64,
    matches: Option<Arc<Matches>>,
    /// Its retained messages that may lack confirmations, with the numbers of their acknowledgements.
    unconfirmed: Rare<Vec<(u64, Arc<Retained>)>>,
    /// When it last published a message that other workers or nodes must accept.
    forwarded: Option<Moment>,
    /// Whether any of its messages was [`Forwarded::Unawaited`].
    has_unawaited: bool,
    /// The routes that those messages took.
    unawaited_routes: RouteSet,
}

impl Empty for Publisher {
    const EMPTY: &'static Self = &Self {
        ingest_user: None,
        topic: String::new(),
        generation: 0,
        matches: None,
        unconfirmed: Rare::NONE,
        forwarded: None,
        has_unawaited: false,
        unawaited_routes: RouteSet::NONE,
    };
}

impl Client {
    /// A client without subscriptions. `granted`: its claim.
    pub fn new(
        session: Session,
        admitted: Admitted,
        granted: (Nonce, Epoch),
        tenant: TenantIndex,
        durable: Option<Durable>,
    ) -> Self {
        let (nonce, epoch) = granted;
        Self {
            session,
            acl_kib: u16::try_from(of_acl(&admitted.acl) >> 10).unwrap_or(u16::MAX),
            admitted,
            nonce,
            epoch,
            tenant: tenant as u32,
            filters: SmallMap::default(),
            subscription_bytes: 0,
            stored: durable.map(|durable| Box::new(Stored { durable, wills_before: None })),
            subscribing: Rare::default(),
            counted: Rare::default(),
            publisher: Rare::default(),
            has_settled_subscriptions: false,
            rates: None,
            is_paced: false,
            awaits_log: false,
            will_bytes: 0,
            birth_topic: None,
            first_requests: FirstRequests::default(),
            is_in_connection_limit: true,
        }
    }

    /// The same client, with a will of so many bytes.
    pub fn with_will(self, bytes: usize, birth_topic: Option<BirthTopic>) -> Self {
        Self { will_bytes: u16::try_from(bytes).unwrap_or(u16::MAX), birth_topic, ..self }
    }

    /// The same client, with the user name of its CONNECT. Only the metrics of an ingest need that unverified name.
    pub fn with_user_name(mut self, name: Option<&str>) -> Self {
        if self.admitted.ingest().is_some() {
            self.publisher.made().ingest_user = name.map(|name| prefix(name, INGEST_USER_BYTES).into());
        }
        self
    }

    /// What push subscriptions and ingests learn about the publisher of its messages.
    pub fn stamp(&self) -> Stamp<'_> {
        let chosen = self.publisher.ingest_user.as_deref();
        let user = chosen.or(self.admitted.user().map(|name| &**name));
        Stamp {
            client: &self.admitted.client,
            user: user.unwrap_or_default(),
            ingest: self.admitted.ingest(),
            ..Stamp::default()
        }
    }

    /// Whether it can publish birth messages.
    pub fn has_birth_topic(&self) -> bool {
        self.birth_topic.is_some()
    }

    /// [`Message::will_qos`](crate::mqtt::session::Message::will_qos) for a publish of this client.
    #[inline]
    pub fn will_qos_for(&self, topic: &str, qos: QoS) -> QoS {
        match self.birth_topic {
            Some(birth) if qos == QoS::AtMostOnce => birth.will_qos(topic).unwrap_or(QoS::AtMostOnce),
            _ => QoS::AtMostOnce,
        }
    }

    /// The size of the will that its shard may have.
    pub fn will_bytes(&self) -> usize {
        self.will_bytes.into()
    }

    /// The bytes that the client's will and ACL take from the broker's memory budget.
    pub fn will_and_acl_bytes(&self) -> usize {
        of_will(self.will_bytes()) + (usize::from(self.acl_kib) << 10)
    }

    /// The bytes that the client's session, will and ACL take from the broker's memory budget.
    pub fn kept_bytes(&self) -> usize {
        self.durable().map_or(0, |_| of_session(self.id())) + self.will_and_acl_bytes()
    }

    /// The subscriptions that it may make without waiting for a turn.
    pub fn first_requests(&mut self) -> &mut FirstRequests {
        &mut self.first_requests
    }

    /// Gives up its place in its broker's limit `connections`. Returns whether it still had that place.
    pub fn leave_connection_limit(&mut self) -> bool {
        mem::take(&mut self.is_in_connection_limit)
    }

    /// Whether it is a member of a shared subscription or reads a named queue, or has a SUBSCRIBE pending that may make it one.
    pub fn may_be_member(&self) -> bool {
        self.session.has_consumers() || self.subscribing.counting.is_some()
    }

    /// Its client ID.
    pub fn id(&self) -> &ClientId {
        &self.admitted.client
    }

    /// Its tenant's ID in the cluster.
    pub fn broker(&self) -> BrokerId {
        self.admitted.broker
    }

    /// Its tenant's index on this worker.
    pub fn tenant(&self) -> TenantIndex {
        self.tenant as TenantIndex
    }

    /// Its tenant's settings.
    pub fn settings(&self) -> &Arc<Settings> {
        &self.admitted.settings
    }

    /// The result of its authentication.
    pub fn admitted(&self) -> &Admitted {
        &self.admitted
    }

    /// The nonce of its claim.
    pub fn nonce(&self) -> Nonce {
        self.nonce
    }

    /// The epoch of its claim.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Its session, if it may outlive the connection.
    pub fn durable(&self) -> Option<Durable> {
        self.stored.as_ref().map(|stored| stored.durable)
    }

    /// The name of its session, if its queue is in its shard.
    pub fn session_name(&self) -> Option<SessionName> {
        Some(SessionName { shard: self.session.feed()?.shard(), id: self.durable()?.id })
    }

    /// Its protocol state.
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// Its protocol state.
    pub fn session_mut(&mut self) -> &mut Session {
        &mut self.session
    }

    /// The filters of its subscriptions, sorted.
    pub fn filters(&self) -> impl Iterator<Item = &Arc<str>> {
        self.filters.keys()
    }

    /// How many subscriptions it has.
    pub fn subscriptions(&self) -> usize {
        self.filters.len()
    }

    /// Whether it is subscribed to exactly this filter.
    pub fn has_filter(&self, filter: &str) -> bool {
        self.filters.contains_key(filter)
    }

    /// Adds a subscription. Returns whether it is new.
    pub fn subscribed(&mut self, filter: Arc<str>) -> bool {
        let bytes = of_subscription(&filter) as u32;
        let is_new = self.filters.insert(filter, ()).is_none();
        self.subscription_bytes = self.subscription_bytes.saturating_add(if is_new { bytes } else { 0 });
        is_new
    }

    /// Removes a subscription; `None` if there was none.
    pub fn unsubscribed(&mut self, filter: &str) -> Option<Arc<str>> {
        let (filter, ()) = self.filters.remove(filter)?;
        self.subscription_bytes = self.subscription_bytes.saturating_sub(of_subscription(&filter) as u32);
        self.forget_waiting_read(&filter);
        Some(filter)
    }

    /// The facts about this client that `Tenants::check_room` needs for a new subscription.
    pub fn as_subscriber(&self) -> Subscriber {
        Subscriber {
            tenant: self.tenant(),
            owner: self.admitted.ownership.owner,
            is_stored: self.stored.is_some(),
            subscription_bytes: self.subscription_bytes as usize,
        }
    }

    /// Takes the remembered matches of `topic`, if the client published to it last and its tenant's subscriptions still have
    /// this `generation`. A clone would cost each message two atomic operations.
    #[inline(always)]
    pub fn take_matches(&mut self, generation: u64, topic: &str) -> Option<Arc<Matches>> {
        let recent = self.publisher.made();
        let is_valid = mem::replace(&mut recent.generation, generation) == generation;
        if recent.topic == topic && is_valid {
            return recent.matches.take();
        }
        recent.topic.clear();
        recent.topic.shrink_to(2 * topic.len());
        recent.topic.reserve_exact(topic.len());
        recent.topic.push_str(topic);
        recent.matches = None;
        None
    }

    /// Remembers the matches for the topic and the generation of the last [`Client::take_matches`].
    #[inline(always)]
    pub fn remember_matches(&mut self, matches: Arc<Matches>) {
        if let Some(recent) = self.publisher.existing().filter(|_| matches.receivers.len() <= RECENT_RECEIVERS) {
            recent.matches = Some(matches);
        }
    }

    /// Bytes of the topics that are remembered for it: its aliases, and its last topic.
    pub fn topic_bytes(&self) -> usize {
        self.session.alias_bytes() + self.publisher.topic.capacity()
    }

    /// Notes that the client published a message that other workers or nodes must accept.
    pub fn forwarded(&mut self, now: Moment, how: Forwarded<'_>) {
        let publisher = self.publisher.made();
        publisher.forwarded = Some(now);
        if let Forwarded::Unawaited(routes) = how {
            publisher.has_unawaited = true;
            publisher.unawaited_routes = publisher.unawaited_routes.with(routes);
        }
    }

    /// Whether it is a link or a push subscription. A message stays in their own queue until it is accepted, so they can wait.
    pub fn moves_messages(&self) -> bool {
        self.session.is_link() || self.admitted.principal == Principal::Push
    }

    /// Whether it has published a message of which it cannot know when all subscribers have it.
    pub fn has_unawaited(&self) -> bool {
        self.publisher.has_unawaited
    }

    /// The routes that such messages took.
    pub fn unawaited_routes(&self) -> RouteSet {
        self.publisher.unawaited_routes
    }

    /// Whether other workers or nodes may still have to accept its publishes.
    pub fn may_be_owed(&self, now: Moment) -> bool {
        self.publisher.forwarded.is_some_and(|at| now.since(at) < PUBLISH_TIMEOUT)
    }

    /// The session is resumed at this worker, which `wills` wills have reached so far.
    pub fn resumes_here(&mut self, wills: u64) {
        if let Some(stored) = &mut self.stored {
            stored.wills_before = Some(wills);
        }
    }

    /// How many wills had reached this worker when the session was resumed, if it was.
    pub fn wills_before(&self) -> Option<u64> {
        self.stored.as_ref()?.wills_before
    }

    /// Frees the memory that earlier bursts have left.
    pub(super) fn shrink(&mut self) {
        self.session.shrink();
        self.subscribing.free_if(Subscribing::is_done);
        if let Some(publisher) = self.publisher.existing() {
            publisher.unconfirmed.shrink();
        }
        if !self.reads_retained()
            && let Some(feed) = self.session.feed_mut()
        {
            feed.copies.forget_publishes();
        }
    }

    /// Whether nothing is read from the client for now.
    pub(super) fn waits(&self) -> bool {
        let asks = self.subscribing.persisting.is_some() || self.subscribing.counting.is_some();
        asks || self.awaits_log || self.session.paused() || self.is_paced
    }

    pub(super) fn pending_answers(&self) -> usize {
        self.subscribing.answers.len()
    }

    /// The acknowledgement `number` also waits until `needed` other nodes have confirmed `message` (P9).
    pub fn need_confirmations(&mut self, number: u64, needed: u16, message: Arc<Retained>) {
        self.session.acks.need(number, needed);
        if needed == 0 {
            return;
        }
        // Acknowledged messages are removed here, or at the next tick.
        if self.publisher.unconfirmed.len() >= 2 * self.session.acks.len() {
            self.forget_confirmed();
        }
        self.publisher.made().unconfirmed.made().push((number, message));
    }

    pub(super) fn has_unconfirmed(&self) -> bool {
        !self.publisher.unconfirmed.is_empty()
    }

    /// Forgets retained messages whose publishes were acknowledged.
    fn forget_confirmed(&mut self) {
        let Self { publisher, session, .. } = self;
        if let Some(unconfirmed) = publisher.existing().and_then(|publisher| publisher.unconfirmed.existing()) {
            unconfirmed.retain(|(number, _)| session.acks.owed(*number) != Owed::Nothing);
        }
    }

    /// Whether a retained message of the client lacks confirmations although nobody is left who could send one. It must
    /// be sent again.
    pub(super) fn lacks_confirmations(&mut self) -> bool {
        self.forget_confirmed();
        self.publisher.unconfirmed.iter().any(|(number, _)| self.session.acks.owed(*number) == Owed::Unconfirmed)
    }

    /// The retained messages that must be sent again, with the numbers of their acknowledgements.
    pub fn unconfirmed(&self) -> Vec<(u64, Arc<Retained>)> {
        let lacks = |(number, _): &&(u64, Arc<Retained>)| self.session.acks.owed(*number) == Owed::Unconfirmed;
        self.publisher.unconfirmed.iter().filter(lacks).cloned().collect()
    }
}
