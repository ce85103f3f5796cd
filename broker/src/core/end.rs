//! Ends connections: tells the client why, and releases its claim.

mod claims;
mod kick;
mod lost;
mod redirect;

use std::collections::{BTreeMap, BTreeSet};

use rookery_shard::worker_api::{Keep, Leave, Need};

pub(super) use self::claims::HeldClaims;
use self::claims::Releasing;
pub(super) use self::kick::Evictions;
pub(super) use self::redirect::{DRAINED, REBALANCED, Redirection};
use super::clients::{Client, Progress, Remains};
use super::history::{Cause, Past};
use super::read::Fault;
use super::{ConnKey, Core, Effect, Transport, View};
use crate::mqtt::codec::{Disconnect, ReasonCode, Version};
use crate::mqtt::session::{Departure, Ending};

/// Refuses a CONNECT. Unlike other quotas, this one frees up by itself, as connections end.
pub(super) const NO_MEMORY: Ending = Ending::with(
    ReasonCode::QUOTA_EXCEEDED,
    "the broker has no memory for another session, will or large ACL on this node",
);

/// How a served connection ends.
#[derive(Clone, Copy, Debug)]
struct Farewell {
    /// Whether the will is published.
    fire_will: bool,
    /// A new Session Expiry Interval, seconds. `None`: as in CONNECT.
    expiry: Option<u32>,
    /// What ended it, for administrators.
    cause: Cause,
}

impl Farewell {
    /// The client sent no DISCONNECT (MQTT 5 §3.1.2.5).
    const fn lost(cause: Cause) -> Self {
        Self { fire_will: true, expiry: None, cause }
    }

    /// The session ends as well.
    const fn for_good(cause: Cause) -> Self {
        Self { fire_will: true, expiry: Some(0), cause }
    }

    /// The server ends the connection.
    fn after(ending: Ending) -> Self {
        match ending.reason {
            // The broker was deleted, and its sessions with it.
            ReasonCode::ADMINISTRATIVE_ACTION => Self::for_good(Cause::Server(ending)),
            _ => Self::lost(Cause::Server(ending)),
        }
    }

    fn departure(self) -> Departure {
        match self.cause {
            Cause::Client(_) => Departure::Orderly,
            Cause::Lost => Departure::Abrupt,
            Cause::Server(ending) => Departure::after(ending),
        }
    }

    /// What the shard is told: whether the session is kept, and whether the will is published.
    fn leave(self, client: &Client) -> Leave {
        let expiry = client.durable().map_or(0, |durable| self.expiry.unwrap_or(durable.expiry));
        let keep = (expiry > 0).then_some(Keep { expiry: Some(expiry), home: None });
        Leave { keep, fire_will: self.fire_will }
    }

    /// As requested by the client's DISCONNECT (MQTT 5 §3.14.2).
    fn of(client: &Client, disconnect: &Disconnect) -> Result<Self, Ending> {
        let expiry = disconnect.properties.session_expiry;
        if client.durable().is_none_or(|durable| durable.expiry == 0) && expiry.is_some_and(|expiry| expiry > 0) {
            return Err(Ending::with(
                ReasonCode::PROTOCOL_ERROR,
                "DISCONNECT has a session expiry, but CONNECT had none",
            ));
        }
        let expiry = expiry.map(|wanted| client.settings().session_expiry(wanted));
        let fire_will = disconnect.reason != ReasonCode::NORMAL_DISCONNECTION;
        Ok(Self { fire_will, expiry, cause: Cause::Client(disconnect.reason) })
    }
}

impl Core {
    /// The client sent DISCONNECT.
    pub(super) fn on_disconnect(
        &mut self,
        key: ConnKey,
        disconnect: &Disconnect,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        let Some(client) = self.clients.active(key) else {
            self.stats.impossible("a disconnect of a client that is not served");
            return Ok(());
        };
        let farewell = Farewell::of(client, disconnect)?;
        self.clients.leaves(key);
        self.retire(key, false, farewell, out);
        self.clients.mark_dirty(key);
        out.push(Effect::Close { conn: key });
        Ok(())
    }

    /// A newer connection waits for this client ID. Sends DISCONNECT 0x8E, then releases the claim.
    pub(super) fn taken_over(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        self.end(key, Ending::with(ReasonCode::SESSION_TAKEN_OVER, "session taken over"), out);
    }

    /// Ends a connection: with DISCONNECT if the client is served, with CONNACK if its CONNECT is not answered. The
    /// claim is released once that packet is flushed.
    pub(super) fn end(&mut self, key: ConnKey, ending: Ending, out: &mut Vec<Effect>) {
        self.end_with(key, ending, Farewell::after(ending), out);
    }

    fn end_with(&mut self, key: ConnKey, ending: Ending, farewell: Farewell, out: &mut Vec<Effect>) {
        match self.clients.progress(key) {
            None | Some(Progress::Over) => return,
            Some(Progress::Connecting(version)) => return self.refuse(key, for_connack(ending), version, out),
            Some(Progress::Greeting) => {}
            Some(Progress::Active) => {
                if self.tells(key, ending) {
                    self.clients.send_disconnect(key, ending, &self.elsewhere);
                }
                *self.stats.disconnects_sent.entry(ending.reason.value()).or_default() += 1;
            }
        }
        self.close(key, farewell, out);
    }

    /// Whether the client gets a packet with the reason before its socket is closed.
    fn tells(&self, key: ConnKey, ending: Ending) -> bool {
        let reason = if ending == NO_MEMORY { ReasonCode::SERVER_BUSY } else { ending.reason };
        !(self.closes_on_transient && self.clients.withholds(key, reason))
    }

    fn close(&mut self, key: ConnKey, farewell: Farewell, out: &mut Vec<Effect>) {
        self.retire(key, true, farewell, out);
        self.clients.mark_dirty(key);
        out.push(Effect::Close { conn: key });
    }

    /// Ends a connection because of a client's error. The connection's phase decides what the client is told.
    pub(super) fn fault(&mut self, key: ConnKey, fault: Fault, out: &mut Vec<Effect>) {
        match fault {
            Fault::Refuse(ending, version) => self.refuse(key, ending, version, out),
            Fault::Silent(_) | Fault::End(_) => self.end(key, fault.ending(), out),
            Fault::Decode(error) => match (error.connack, self.clients.progress(key)) {
                (Some(version), Some(Progress::Greeting)) => self.refuse(key, error.into(), version, out),
                _ => self.end(key, error.into(), out),
            },
        }
    }

    fn refuse(&mut self, key: ConnKey, ending: Ending, version: Version, out: &mut Vec<Effect>) {
        if !self.clients.is_open(key) {
            return;
        }
        if self.tells(key, ending) {
            self.clients.send_refusal(key, ending, version, &self.elsewhere);
        }
        *self.stats.clients_refused.entry(ending.reason.value()).or_default() += 1;
        self.close(key, Farewell::lost(Cause::Server(ending)), out);
    }

    /// Ends the service of a connection, and releases the claim. `flush_first`: releases
    /// it after the output is flushed.
    fn retire(&mut self, key: ConnKey, flush_first: bool, farewell: Farewell, out: &mut Vec<Effect>) {
        let after = flush_first.then_some(key);
        self.drop_unsent(key);
        self.gates.cancel_requests(self.clock, key);
        match self.clients.retire(key, flush_first) {
            Remains::Nothing => {}
            Remains::Claim(admitted, nonce) => {
                self.tenants.give_connection(&admitted);
                out.push(Effect::Abandon { broker: admitted.broker, client: admitted.client, nonce });
            }
            Remains::Client(client, buffered) => self.retire_client(key, client, buffered, after, farewell, out),
            Remains::Resuming(resuming, buffered) => {
                let (_, client) = resuming.into_parts();
                out.push(release(&client, Leave::NEVER_SERVED, after));
                self.forget_client(key, client, buffered, out);
            }
        }
    }

    fn retire_client(
        &mut self,
        key: ConnKey,
        mut client: Box<Client>,
        buffered: usize,
        after: Option<ConnKey>,
        farewell: Farewell,
        out: &mut Vec<Effect>,
    ) {
        self.remember(key, &client, farewell.cause);
        self.report_disconnected(key, &client, farewell.cause, out);
        let leave = farewell.leave(&client);
        let owner = (client.broker(), client.id().clone());
        if client.session().feed().is_some() {
            // Nobody has these QoS 2 publishes, and the client repeats them.
            self.held.withdraw(&owner, |conn, ack| conn == key && client.session_mut().withdraw(ack));
        }
        self.end_consuming(&mut client, farewell.departure(), out);
        let report = self.close_feed(&mut client, leave.keep.is_some(), out);
        let may_be_overtaken = farewell.fire_will || client.has_unawaited();
        let awaits_all =
            may_be_overtaken && client.may_be_owed(self.clock) || self.held.has_of(&owner) || report.is_some();
        let shards = if leave.keep.is_some() { client.session_mut().owing_shards().to_vec() } else { Vec::new() };
        let (nonce, release) = (client.nonce(), release(&client, leave, after));
        let routes = client.unawaited_routes();
        let has_births = client.has_birth_topic();
        self.release_when_accepted(
            Releasing { owner, nonce, release, report, awaits_all, routes, has_births, shards },
            out,
        );
        self.drop_queue(&mut client);
        let first = out.len();
        self.forget_client(key, client, buffered, out);
        if leave.keep.is_some() {
            out[first..].iter_mut().for_each(delay_unsubscribe);
        }
    }

    /// Frees all that this worker has for a client whose connection has ended.
    fn forget_client(&mut self, key: ConnKey, mut client: Box<Client>, buffered: usize, out: &mut Vec<Effect>) {
        let tenant = client.tenant();
        self.tenants[tenant].connection_ended(buffered);
        self.tenants.uncount_session(tenant, client.kept_bytes());
        self.tenants.attribute(client.admitted(), client.kept_bytes(), 0);
        if client.leave_connection_limit() {
            self.tenants.give_connection(client.admitted());
        }
        self.forget_subscriptions(key, &client, out);
        self.redeliver_all(client);
        self.tenants.drop_idle(tenant);
    }

    /// Remembers for administrators how the connection ended.
    fn remember(&mut self, key: ConnKey, client: &Client, cause: Cause) {
        let Some(line) = self.clients.line(key) else { return };
        let (began, ended) = (self.calendar.at(line.since), self.calendar.at(self.clock));
        let user = client.admitted().user().cloned();
        let past = Past { from: line.from, credential: client.admitted().jti.clone(), user, began, ended, cause };
        self.history.add(&(client.broker(), client.id().clone()), past);
    }

    /// Undoes all that was done for an unanswered CONNECT, and sends the client nothing.
    pub(super) fn withdraw_connect(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        self.retire(key, false, Farewell::lost(Cause::Lost), out);
    }

    /// The socket is gone.
    pub(super) fn on_closed(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        self.retire(key, false, Farewell::lost(Cause::Lost), out);
        self.clients.remove(key);
    }

    /// Ends several connections. Their unacknowledged shared messages are not given to each other.
    pub(super) fn end_all(&mut self, all: Vec<(ConnKey, Ending)>, out: &mut Vec<Effect>) {
        self.end_all_with(all, Farewell::after, out);
    }

    /// The same, but their sessions go on whatever the reason code is.
    pub(super) fn end_all_keeping_sessions(&mut self, all: Vec<(ConnKey, Ending)>, out: &mut Vec<Effect>) {
        self.end_all_with(all, |ending| Farewell::lost(Cause::Server(ending)), out);
    }

    fn end_all_with(&mut self, all: Vec<(ConnKey, Ending)>, farewell: fn(Ending) -> Farewell, out: &mut Vec<Effect>) {
        self.clients.set_ending(all.iter().map(|(key, _)| *key).collect());
        for (key, ending) in all {
            self.end_with(key, ending, farewell(ending), out);
        }
        self.clients.set_ending(BTreeSet::new());
        self.redeliver_waiting(self.clock);
    }

    /// The node stops serving: ends all connections. `greeting`: including those that have sent no CONNECT.
    pub(super) fn stop_serving(&mut self, greeting: bool, reason: ReasonCode, view: &dyn View, out: &mut Vec<Effect>) {
        let ending = Ending::with(reason, "the node stops serving");
        self.parking.refuse_all(ending);
        let all: Vec<_> = self.clients.to_end(greeting).into_iter().map(|key| (key, ending)).collect();
        self.end_all_naming_others(all, view, out);
    }

    /// As [`Core::end_all`]. Clients that are told to use another server get the addresses of other nodes.
    pub(super) fn end_all_naming_others(
        &mut self,
        all: Vec<(ConnKey, Ending)>,
        view: &dyn View,
        out: &mut Vec<Effect>,
    ) {
        if all.iter().any(|(_, ending)| ending.reason == ReasonCode::USE_ANOTHER_SERVER) {
            self.elsewhere = references(view);
        }
        self.end_all(all, out);
        self.elsewhere.clear();
    }
}

/// The Server Reference for each transport.
fn references(view: &dyn View) -> BTreeMap<Transport, String> {
    let transports = [Transport::Tcp, Transport::Tls, Transport::Ws, Transport::Wss];
    transports.into_iter().filter_map(|by| Some((by, view.elsewhere(by)?))).collect()
}

/// The effect that releases the client's claim.
fn release(client: &Client, leave: Leave, after: Option<ConnKey>) -> Effect {
    let (broker, epoch, nonce) = (client.broker(), client.epoch(), client.nonce());
    Effect::Release { broker, client: client.id().clone(), epoch, nonce, leave, after }
}

/// The ending with a reason code that is valid in CONNACK (MQTT 5 §3.2.2.2).
fn for_connack(ending: Ending) -> Ending {
    match ending.reason {
        ReasonCode::USE_ANOTHER_SERVER | ReasonCode::SERVER_UNAVAILABLE => ending,
        _ => Ending { reason: ReasonCode::SERVER_UNAVAILABLE, ..ending },
    }
}

/// The shard of a kept session still has its queued filters, so no PUBACK depends on this worker's.
fn delay_unsubscribe(effect: &mut Effect) {
    if let Effect::Unsubscribe { broker, filter, need: Need::Unqueued } = effect {
        *effect = Effect::UnsubscribeSoon { broker: *broker, filter: filter.clone() };
    }
}
