//! The logic of one worker: its clients, their sessions and packets. PURE.
//!
//! The driver (`broker::worker`) calls, in this order:
//! - [`Core::open`] for each new socket. The returned key identifies the connection;
//! - [`Core::step`] with each [`Input`]; then it performs the [`Effect`]s, in order;
//! - [`Core::flush`] once in each turn of its loop: sends the turn's publishes to other workers and nodes, in
//!   batches;
//! - [`Core::step`] with [`Input::NextTurn`] after that, if [`Core::has_broadcast`];
//! - for each key of [`Core::take_dirty`], writes [`Core::outbound`] to the socket and calls
//!   [`Core::drained`] when it took bytes;
//! - [`Core::next_wakeup`] says when [`Input::Tick`] is due at the latest.
//!
//! No call blocks. While a connection has to wait, nothing is read from it ([`Core::wants_read`]). Bytes that were read
//! already are kept, at most those of one read.
//!
//! Four modules own the state: [`clients`], [`tenants`], [`routes`] and [`gates`]. The other modules handle events, such as
//! [`connect`] and [`publish`], and change the state through the owners' methods.

mod buffers;
mod clients;
mod connack;
mod connect;
mod consume;
mod credit;
mod deliver;
mod dropped;
mod end;
mod events;
mod feed;
mod from_shard;
mod gates;
mod handshake;
mod history;
mod home;
mod hook;
mod ingest;
mod inputs;
mod keys;
mod overdrafts;
mod parking;
mod pause;
mod publish;
mod read;
mod refusals;
mod resume;
mod retain;
mod room;
mod roster;
mod routes;
mod sample;
mod share;
mod slow_subscribers;
mod stats;
mod subscribe;
mod sys_topics;
mod tenants;
#[cfg(test)]
mod tests;
mod tick;
mod trace;
mod turns;
mod view;
mod watch;
mod will;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::Moment;
use rookery_base::ids::{Incarnation, WorkerId};
use rookery_base::mutants::Mutant;
use rookery_shard::worker_api::{FeedEvent, Holder, Sharding};

use self::clients::Clients;
pub use self::clients::{Holding, Watch};
pub use self::deliver::{Addressees, origin};
use self::dropped::Notices;
use self::end::{Evictions, HeldClaims, Redirection};
use self::events::Events;
use self::feed::Feeds;
use self::gates::Gates;
pub use self::gates::Targets;
use self::history::{Calendar, History};
use self::hook::HeldMessages;
pub use self::hook::{HookMessage, ProgramPublish, Verdict};
use self::ingest::Ingests;
pub use self::ingest::{IngestBatch, Logged};
pub use self::inputs::{Effect, Input, Via};
pub use self::keys::{ConnKey, ParkedKey};
use self::overdrafts::Overdrafts;
use self::parking::Parking;
pub use self::pause::PAUSED;
pub use self::refusals::{Attempt, Refusal};
pub use self::retain::Retaining;
use self::retain::Retention;
pub use self::room::BodyPool;
use self::room::Room;
pub use self::roster::PAST_CONNECTIONS;
pub use self::routes::Batch;
use self::routes::Routes;
use self::sample::Samplers;
use self::slow_subscribers::SlowSubscribers;
pub use self::stats::{Backlog, ConnectQueues, DropReason, Dropped, Overload, Stats, Work};
use self::subscribe::Barriers;
use self::sys_topics::System;
pub use self::sys_topics::{Bulletin, Facts, Overview, Watched};
use self::tenants::Tenants;
pub use self::tenants::{Counts, Figures, Lacking, MemoryBudget, MemoryLimit, Opener, Quota, Tally, Traffic, Usage};
use self::trace::Traces;
pub use self::view::{Admitted, Applicant, AuthRequest, Certificate, Passed, Principal, Transport, Unkept, View};
use self::will::Wills;
pub use crate::mqtt::codec::QoS;
use crate::mqtt::codec::ReasonCode;
pub use crate::mqtt::session::{Ceilings, HookTopics, OutBuffer, Settings, UserNameRule, WillPolicy};

/// One worker.
#[derive(Debug)]
pub struct Core {
    worker: WorkerId,
    incarnation: Incarnation,
    // The owners of the state: nothing else changes their fields.
    clients: Clients,
    tenants: Tenants,
    routes: Routes,
    gates: Gates,
    room: Room,
    overdrafts: Overdrafts,
    // State that only one of the other modules uses.
    feeds: Feeds,
    parking: Parking,
    wills: Wills,
    events: Events,
    notices: Notices,
    /// Messages that wait for a hook, or are published by programs.
    held: HeldMessages,
    ingests: Ingests,
    barriers: Barriers,
    slow_subscribers: SlowSubscribers,
    retention: Retention,
    held_claims: HeldClaims,
    evictions: Evictions,
    history: History,
    refusals: Vec<Refusal>,
    traces: Traces,
    samplers: Samplers,
    system: System,
    /// Addresses of other nodes, while clients are told to use another server.
    elsewhere: BTreeMap<Transport, String>,
    /// Set while the node is drained.
    redirection: Option<Redirection>,
    /// See [`Core::take_passed`].
    passed: BTreeMap<ConnKey, Box<Passed>>,
    /// Set when this step reads the CONNECT of a client that is already authenticated.
    greeted: Option<(ConnKey, Box<Admitted>)>,
    /// The last number in a deduplication key, see `mqtt::session::DedupKey`.
    last_dedup_number: u16,
    /// See [`Core::output_bytes`].
    output_bytes: usize,
    /// Whether the interest of all live nodes is known (R11). Only then may clients publish.
    interest_complete: bool,
    /// Whether this node's lease is over (R1), as of this step.
    lapsed: bool,
    /// See [`View::is_cut_off`].
    is_cut_off: bool,
    /// [`View::closes_on_transient`], as of the last tick.
    closes_on_transient: bool,
    /// The time of this step.
    clock: Moment,
    calendar: Calendar,
    next_tick: Moment,
    /// After [`Input::Resumed`], no time limit ends a connection before this moment.
    lenient_until: Moment,
    /// Counters.
    pub stats: Stats,
}

impl Core {
    /// A worker without connections. `seed` makes topic hashing unpredictable for clients.
    pub fn new(
        worker: WorkerId,
        incarnation: Incarnation,
        seed: u64,
        sharding: Arc<dyn Sharding + Send + Sync>,
    ) -> Self {
        let mut routes = Routes::default();
        let feeds = Feeds::new(sharding, &mut routes);
        Self {
            worker,
            incarnation,
            clients: Clients::default(),
            tenants: Tenants::new(seed),
            routes,
            gates: Gates::default(),
            room: Room::new(None),
            overdrafts: Overdrafts::default(),
            feeds,
            parking: Parking::default(),
            wills: Wills::default(),
            events: Events::default(),
            notices: Notices::default(),
            held: HeldMessages::default(),
            ingests: Ingests::default(),
            barriers: Barriers::default(),
            slow_subscribers: SlowSubscribers::default(),
            retention: Retention::default(),
            held_claims: HeldClaims::default(),
            evictions: Evictions::default(),
            history: History::new(seed),
            refusals: Vec::new(),
            traces: Traces::default(),
            samplers: Samplers::default(),
            system: System::default(),
            elsewhere: BTreeMap::new(),
            redirection: None,
            last_dedup_number: 0,
            output_bytes: 0,
            interest_complete: false,
            lapsed: false,
            is_cut_off: false,
            closes_on_transient: false,
            passed: BTreeMap::new(),
            greeted: None,
            clock: Moment::default(),
            calendar: Calendar::default(),
            next_tick: Moment::default(),
            lenient_until: Moment::default(),
            stats: Stats::default(),
        }
    }

    /// Counts connections and subscribers together with the node's other workers. Must be called before the first
    /// connection.
    pub fn share_quota(&mut self, quota: Box<dyn Quota>) {
        self.tenants.share_quota(quota);
    }

    /// Takes over a new connection.
    pub fn open(
        &mut self,
        now: Moment,
        from: SocketAddr,
        server_name: Option<Arc<str>>,
        transport: Transport,
    ) -> ConnKey {
        self.stats.connections_opened += 1;
        self.clients.open(now, from, server_name, transport)
    }

    /// Takes over a connection whose client is `admitted` already, by another worker or inside the node.
    ///
    /// `is_local`: whether the client itself runs inside a node.
    pub fn open_admitted(
        &mut self,
        now: Moment,
        from: SocketAddr,
        transport: Transport,
        admitted: Box<Admitted>,
        is_local: bool,
    ) -> ConnKey {
        let key = self.open(now, from, None, transport);
        self.clients.set_admitted(key, admitted, is_local);
        key
    }

    /// The connection's server name is not the client's, but that of its listener's default broker.
    pub fn named_by_default(&mut self, conn: ConnKey) {
        self.clients.named_by_default(conn);
    }

    /// A proxy has verified the client's certificate, which has this name.
    pub fn certified_by_proxy(&mut self, key: ConnKey, name: Arc<str>) {
        self.clients.certified_by_proxy(key, name);
    }

    /// The client showed these certificates (DER) in the TLS handshake, its own one first.
    pub fn certified(&mut self, conn: ConnKey, certificates: Arc<[Bytes]>) {
        self.clients.certified(conn, certificates);
    }

    /// Handles one input, and appends the resulting effects to `out`.
    pub fn step(&mut self, now: Moment, input: Input<'_>, view: &dyn View, out: &mut Vec<Effect>) {
        self.clock = now;
        self.lapsed = !view.has_lease(now) && !Mutant::SkipLeaseCheck.is_on();
        if self.lapsed && self.clients.len() > 0 {
            // Other nodes may serve the same client IDs already, so nothing more may be read or acknowledged. Clients
            // that have not sent their CONNECT yet are refused when they do (P13).
            self.stop_serving(false, ReasonCode::USE_ANOTHER_SERVER, view, out);
        }
        if self.lapsed && !self.held.is_empty() {
            self.drop_all_held(now, out);
        }
        self.check_cut_off(matches!(input, Input::Tick), view, out);
        match input {
            Input::Read { conn, bytes } => {
                self.on_read(now, conn, bytes, out);
                if let Some((conn, admitted)) = self.greeted.take() {
                    self.on_authenticated(now, conn, Ok(*admitted), view, out);
                }
            }
            Input::Closed { conn } => self.on_closed(conn, out),
            Input::NoMemory { conn } => self.on_no_memory(conn, out),
            Input::Authenticated { conn, result } => self.on_authenticated(now, conn, result, view, out),
            Input::Claim(event) => self.on_claim(now, event, view, out),
            Input::Forwarded { origin, via, runs } => self.on_forwarded(now, origin, via, runs),
            Input::Feed(FeedEvent::Filters { shard, changes, .. }) => self.on_shard_filters(*shard, changes),
            Input::Feed(&FeedEvent::Appended { shard, through }) => self.on_accepted(Holder::Shard(shard), through),
            Input::Feed(FeedEvent::Jobs(jobs)) => self.on_jobs(now, jobs, out),
            Input::Feed(&FeedEvent::Removed(nonce)) => self.on_removed(nonce, out),
            Input::Feed(FeedEvent::Sync(_)) => {}
            Input::Feed(FeedEvent::Refusals(refusals)) => {
                self.tenants.set_any_disk_full(refusals.is_any_disk_full());
                self.feeds.refuse(refusals.clone());
            }
            Input::Feed(FeedEvent::Reports { shard, broker, reports, .. }) => {
                self.on_reports((*shard, *broker), reports, out)
            }
            Input::Feed(FeedEvent::Messages(all)) => all.iter().for_each(|(to, its)| self.on_fed(now, *to, its, out)),
            Input::Accepted { from, through } => self.on_accepted(from, through),
            Input::Credit { to } => self.on_credit(now, to, out),
            Input::NoCredit { to, batch } => self.on_no_credit(now, to, batch),
            Input::Sent { to, through } => self.routes.only_sent(to, through),
            Input::Expired { holder } => self.on_expired(holder),
            Input::Left { holder } => self.clear_interest(holder),
            Input::Interest { token, changes } => self.on_interest(token, changes, view, out),
            Input::Barrier { token, seen } => {
                for conn in self.on_barrier(token, seen, out) {
                    self.on_resume_barrier(conn, seen, out);
                }
            }
            Input::Counted { conn, elsewhere } => self.on_counted(conn, elsewhere.as_deref(), out),
            Input::Will { token, broker, will } => self.on_due_will(now, token, broker, will, view, out),
            Input::Events(batch) => self.on_events(now, batch, view, out),
            Input::Hooked(verdicts) => self.on_hooked(now, verdicts, out),
            Input::Ingested { ingest, token, logged } => self.on_ingested(ingest, token, logged, out),
            Input::IngestReady(ingest) => self.on_ingest_room(ingest),
            Input::Publish { ticket, publish } => self.on_program(now, ticket, &publish, view, out),
            Input::Address { ticket, broker, .. } if !view.serves_broker(broker) => {
                out.push(Effect::Published { ticket, reason: PAUSED.reason });
            }
            Input::Address { ticket, broker, to, packet } => self.on_address(ticket, (broker, to), packet, out),
            Input::RetainedInStep => self.on_retained_in_step(),
            Input::RetainedComplete => self.on_retained_complete(),
            Input::Retained { conn, filter, page } => self.on_retained(now, conn, filter, page, out),
            Input::InterestComplete => self.on_interest_complete(),
            Input::Kick { ticket, client, session } => self.on_kick(ticket, client, session, out),
            Input::Evict { ticket, client } => self.on_evict(ticket, client, out),
            Input::Recheck { broker } => self.on_recheck(broker, view, out),
            Input::Pause(broker) => self.on_pause(broker, out),
            Input::Reconfigured { broker, settings } => self.on_reconfigured(broker, &settings, out),
            Input::CloseAll { reason } => self.stop_serving(true, reason, view, out),
            Input::Redirect { most } => self.on_redirect(most, view, out),
            Input::EndRedirect => self.redirection = None,
            Input::Rebalance { most, before } => self.on_rebalance(most, before, out),
            Input::NextTurn => self.gates.end_deliveries(),
            Input::Resumed => self.on_pause_ended(now),
            Input::Tick => self.on_tick(now, view, out),
        }
        self.give_turns(now, out);
        if self.held.is_ready() {
            self.publish_ready(now, out);
        }
        out.extend(self.wills.take_settled());
        out.extend(self.events.take_settled());
        out.extend(self.held.take_settled());
        self.release_ready_claims(out);
        self.resume_all(now, out);
    }

    /// Sends the turn's messages to other workers, nodes and the store. Then publishers that waited for credit
    /// continue, so there may be something to flush again.
    pub fn flush(&mut self, now: Moment, out: &mut Vec<Effect>) {
        self.redeliver_waiting(now);
        self.publish_notices(now);
        if self.held.has_questions() {
            out.push(Effect::AskHook(self.held.take_questions()));
        }
        self.ingests.flush(out);
        self.slow_subscribers.flush(out);
        self.flush_feeds(now, out);
        self.flush_routes(now, out);
        self.flush_store(now, out);
        self.give_turns(now, out);
        self.resume_all(now, out);
    }

    /// When [`Input::Tick`] is due at the latest.
    pub fn next_wakeup(&self) -> Moment {
        self.next_tick
    }

    /// Whether batches may be sent to `holder`. After a refused batch they may not: a smaller one might be accepted and
    /// overtake it.
    pub fn has_credit(&self, holder: Holder) -> bool {
        self.routes.has_credit(holder)
    }

    /// How many connections there are.
    pub fn connections(&self) -> usize {
        self.clients.len()
    }

    /// The output that waits for a connection's socket; `None` if the connection is gone.
    pub fn outbound(&mut self, key: ConnKey) -> Option<&mut OutBuffer> {
        self.clients.outbound(key)
    }

    /// Counts the bytes of messages that were copied into the output of connections. It wraps.
    pub fn output_bytes(&self) -> usize {
        self.output_bytes
    }

    /// Whether [`Core::flush`] has something to do.
    pub fn has_batches(&self) -> bool {
        self.routes.is_due()
            || self.gates.is_due()
            || self.reads_due()
            || self.held.has_questions()
            || self.notices.are_due()
            || self.ingests.is_due()
            || self.feeds.are_due()
            || self.slow_subscribers.are_due()
    }

    /// Whether a broadcast was delivered to this worker's clients since the last [`Input::NextTurn`].
    pub fn has_broadcast(&self) -> bool {
        self.gates.has_deliveries()
    }

    /// Whether to keep the connection after its socket has failed, because a QoS 0 message is waiting at a gate (R21).
    /// The client will not resend it. Members of shared subscriptions are not kept, since they would get more messages.
    pub fn outlasts_socket(&self, key: ConnKey) -> bool {
        self.clients.waits_with_qos_0(key) && self.clients.served(key).is_some_and(|client| !client.may_be_member())
    }

    /// Whether [`Core::take_refusals`] has any.
    pub fn has_refusals(&self) -> bool {
        !self.refusals.is_empty()
    }

    /// Whether the driver may read from the connection. Not while it waits for an answer, for credit on a route
    /// (R10) or for its turn (R21), nor once it closes.
    pub fn wants_read(&self, key: ConnKey) -> bool {
        match self.clients.readable(key, self.interest_complete) {
            Some(_) => !self.clients.is_behind_with_answers(key),
            None => self.clients.listens(key),
        }
    }

    /// Whether the client has sent DISCONNECT.
    pub fn has_left(&self, key: ConnKey) -> bool {
        self.clients.has_left(key)
    }

    /// Whether the connection closes once its output is written.
    pub fn closing(&self, key: ConnKey) -> bool {
        self.clients.is_closing(key)
    }

    /// How a dead client is found; `None` until the connection is served.
    pub fn watch(&self, key: ConnKey) -> Option<Watch> {
        self.clients.watch(key)
    }

    /// A client's keep-alive, seconds; `None` until the client is served.
    pub fn keep_alive(&self, key: ConnKey) -> Option<u16> {
        self.clients.served(key).map(|client| client.session().keep_alive())
    }
}
