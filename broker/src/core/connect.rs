//! From CONNECT to CONNACK: the token is checked, the claim on the client ID is granted, and the session is loaded (see
//! `resume`). Then the client is served.

use rookery_base::clock::Moment;
use rookery_base::ids::{Epoch, Nonce};
use rookery_shard::footprint;
use rookery_shard::worker_api::{ClaimEvent, ClaimRefusal, ClaimRequest, ClaimWill, Leave, QueueState, SessionGrant};

use super::clients::{ClaimedWill, Client, Clients, Credentials, Durable};
use super::end::NO_MEMORY;
use super::gates::{GateId, Waiting};
use super::home::CUT_OFF;
use super::parking::Parked;
use super::read::Fault;
use super::refusals::OTHER_OWNER;
use super::tenants::{Lacking, of_acl, of_session, of_will};
use super::view::Principal;
use super::will::birth::BirthTopic;
use super::will::owner;
use super::{Admitted, ConnKey, Core, Effect, View};
use crate::mqtt::codec::{Packet, PacketType, ReasonCode, Sender, decode};
use crate::mqtt::session::{Ending, Session, Tolerance, allow, connect};

const NOT_SERVING: Ending = Ending::with(
    ReasonCode::SERVER_UNAVAILABLE,
    "this node has no lease: it is starting or stopping, or does not reach a majority",
);
const NOT_STORED: Ending =
    Ending::with(ReasonCode::IMPLEMENTATION_SPECIFIC, "the session's shard did not store the subscription");
const SHARD_FULL: Ending =
    Ending::with(ReasonCode::QUOTA_EXCEEDED, "the broker has reached its limit of stored subscriptions");
const TOO_MANY_CONNECTIONS: Ending =
    Ending::with(ReasonCode::QUOTA_EXCEEDED, "the broker has reached its limit of connections on this node");
const WILL_DROPPED: Ending = Ending::with(
    ReasonCode::NOT_AUTHORIZED,
    "the topic of the will is forbidden, so the client is served without a will",
);

/// How much more memory a connection's will and ACL need than those of the client's current connection.
fn more_for_will_and_acl(clients: &Clients, admitted: &Admitted, will_bytes: usize) -> usize {
    match of_will(will_bytes) + of_acl(&admitted.acl) {
        0 => 0,
        needed => needed.saturating_sub(clients.predecessor(admitted).map_or(0, Client::will_and_acl_bytes)),
    }
}

fn no_room(lacking: Lacking) -> Ending {
    Ending::with(ReasonCode::QUOTA_EXCEEDED, lacking.text())
}

impl Core {
    /// Handles the first packet of a connection.
    pub(super) fn on_greeting(
        &mut self,
        key: ConnKey,
        first: u8,
        body: &[u8],
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        if PacketType::of(first) != Some(PacketType::Connect) {
            return Err(Fault::Silent("the first packet is not a CONNECT"));
        }
        let Packet::Connect(connect) = decode(None, Sender::Client, first, body)? else {
            return Err(Fault::Silent("the first packet is not a CONNECT"));
        };
        self.clients.set_tolerance(key, Tolerance::of(&connect));
        if connect::takes_nothing(&connect) {
            return Err(Fault::Silent("the client's Maximum Packet Size is too small for any CONNACK"));
        }
        if let Some(ending) = self.lapsed.then_some(NOT_SERVING).or(connect::check_unauthenticated(&connect).err()) {
            self.note_refused_connect(key, None, &connect.client_id, ending);
            return Err(Fault::Refuse(ending, connect.version));
        }
        match self.clients.authenticate(key, *connect) {
            Some(Credentials::Unchecked(request)) => out.push(Effect::Authenticate { conn: key, request }),
            Some(Credentials::Checked(admitted)) => self.greeted = Some((key, admitted)),
            None => self.stats.impossible("a connect of no connection"),
        }
        Ok(())
    }

    pub(super) fn on_authenticated(
        &mut self,
        now: Moment,
        key: ConnKey,
        result: Result<Admitted, ReasonCode>,
        view: &dyn View,
        out: &mut Vec<Effect>,
    ) {
        // The client may be gone by now.
        let Some(version) = self.clients.authenticating(key).map(|connect| connect.version) else { return };
        match (result, self.take_unparked(key)) {
            (Ok(admitted), _) if !view.serves_broker(admitted.broker) => self.pass_on(key, admitted, out),
            (Ok(admitted), Some(Parked { refusal: Some(ending), .. })) => {
                self.note_refused_connect(key, Some(admitted.broker), &admitted.client, ending);
                self.end_all_naming_others(vec![(key, ending)], view, out);
            }
            (Ok(admitted), Some(parked)) => {
                self.clients.listen(key);
                self.request_claim(now, key, admitted, parked.epoch_at_arrival(now), out);
            }
            (Ok(admitted), None) if self.gates.closed(GateId::Connects, admitted.broker).is_some() => {
                let shard = self.feeds.shard_of(admitted.broker, &admitted.client);
                self.gates.wait(now, GateId::Connects, admitted.broker, Waiting::Connection(key), Some(shard));
                self.clients.queue(now, key, admitted);
            }
            (Ok(admitted), None) => self.request_claim(now, key, admitted, None, out),
            // Whoever has checked the credential knows why, and has noted the refusal.
            (Err(reason), _) => self.fault(key, Fault::Refuse(Ending::with(reason, "not admitted"), version), out),
        }
    }

    pub(super) fn on_turn_to_connect(&mut self, now: Moment, key: ConnKey, out: &mut Vec<Effect>) {
        if let Some((admitted, epoch_at_arrival)) = self.clients.dequeue(now, key) {
            self.request_claim(now, key, admitted, epoch_at_arrival, out);
        }
    }

    /// Checks the CONNECT of an authenticated client, and asks its shard for the client ID.
    fn request_claim(
        &mut self,
        now: Moment,
        key: ConnKey,
        admitted: Admitted,
        epoch_at_arrival: Option<Epoch>,
        out: &mut Vec<Effect>,
    ) {
        let Some(connect) = self.clients.authenticating(key) else { return };
        let version = connect.version;
        let checked = connect::check(connect, &admitted.client, &admitted.settings, &admitted.acl);
        let will = match checked.and_then(|()| connect::will(connect, &admitted.settings, admitted.forwarded(false))) {
            Ok(will) => will,
            Err(ending) => {
                self.note_refused_connect(key, Some(admitted.broker), &admitted.client, ending);
                return self.fault(key, Fault::Refuse(ending, version), out);
            }
        };
        if self.redirects(&admitted) {
            return self.redirect(key, out);
        }
        let (broker, client) = (admitted.broker, admitted.client.clone());
        let (clean_start, ownership) = (connect.clean_start, admitted.ownership);
        let session_expiry = connect::session_expiry(connect, &admitted.settings);
        let has_forbidden_will = connect.will.as_ref().is_some_and(|will| match admitted.is_anonymous() {
            true => !admitted.acl.may_publish(&will.topic),
            false => !allow::has_will_right(will, &client, &admitted.acl),
        });
        let (is_will_dropped, will) = (has_forbidden_will && will.is_some(), will.filter(|_| !has_forbidden_will));
        let will_bytes = will.as_ref().map_or(0, |(message, _)| message.len());
        let will_owner = if connect.will.as_ref().is_some_and(|will| will.retain) { ownership.owner } else { None };
        let will = will.map(|(message, delay)| ClaimWill { message: owner::append(message, will_owner), delay });
        let watched = self.describe_connection(key, connect, &admitted);
        if is_will_dropped {
            self.note_refused_connect(key, Some(broker), &client, WILL_DROPPED);
        }
        // The connection is counted before its claim, which ends the client's connection at any node.
        let more = more_for_will_and_acl(&self.clients, &admitted, will_bytes);
        let refusal = if !self.tenants.may_keep(broker, ownership.owner, more) {
            Some(NO_MEMORY)
        } else if !self.tenants.take_connection(&admitted) {
            Some(TOO_MANY_CONNECTIONS)
        } else {
            None
        };
        if let Some(ending) = refusal {
            self.note_refused_connect(key, Some(broker), &client, ending);
            return self.fault(key, Fault::Refuse(ending, version), out);
        }
        let lacking = will.as_ref().and_then(|will| self.lacking_for_will(&admitted, will, session_expiry));
        let claimed_will = ClaimedWill { bytes: will_bytes, lacking };
        let Some(nonce) = self.clients.claim(now, key, self.worker, admitted, claimed_will, watched.is_some()) else {
            return self.stats.impossible("a claim for a connect that was not checked");
        };
        let worker = self.worker;
        let claim = ClaimRequest {
            broker,
            client,
            nonce,
            worker,
            clean_start,
            session_expiry,
            will,
            may_add_will: lacking.is_none(),
            watched,
            patient: true,
            epoch_at_arrival,
            ownership,
        };
        self.gates.begin_request(now, GateId::Connects, broker, (key, None));
        out.push(Effect::Claim(claim));
    }

    pub(super) fn on_claim(&mut self, now: Moment, event: ClaimEvent, view: &dyn View, out: &mut Vec<Effect>) {
        match event {
            ClaimEvent::Granted { broker, client, nonce, epoch, session } => {
                if !self.granted(now, nonce, epoch, session, view, out) {
                    let leave = Leave::untouched(session);
                    out.push(Effect::Release { broker, client, epoch, nonce, leave, after: None });
                    self.on_eviction(nonce, true, out);
                }
            }
            ClaimEvent::Revoked { broker, client, nonce, epoch } => match self.clients.by_claim(nonce) {
                Some(key) if self.clients.client(key).is_some() => self.taken_over(key, out),
                // Its DISCONNECT is being flushed, and the claim is released right after that (P3).
                Some(key) if self.clients.is_releasing(key, nonce) => {}
                _ if self.held_claims.has(nonce) => {}
                // The claim is not granted yet, or was released long ago. If the grant arrives later, no connection may
                // use it (P3).
                _ => {
                    self.claim_refused(nonce, ClaimRefusal::Superseded, out);
                    let leave = Leave::UNKNOWN;
                    out.push(Effect::Release { broker, client, epoch, nonce, leave, after: None });
                }
            },
            ClaimEvent::Persisted { nonce, token, stored } => {
                let stored = if stored { Ok(()) } else { Err(NOT_STORED) };
                self.on_session_stored(nonce, token, stored, out);
            }
            ClaimEvent::OverQuota { nonce, token } => {
                self.on_session_stored(nonce, token, Err(SHARD_FULL), out);
            }
            ClaimEvent::Recalled { nonce, subscriptions } => self.on_recalled(nonce, subscriptions, out),
            ClaimEvent::Resumed { nonce, subscriptions, queue, is_announced } => {
                self.on_resumed(nonce, &subscriptions, *queue, is_announced, out);
            }
            ClaimEvent::Progressed { nonce, stored } => self.on_progressed(now, nonce, stored, out),
            ClaimEvent::Released { nonce } => self.gates.finish_disconnect(now, nonce),
            ClaimEvent::Refused { nonce, why, .. } => self.claim_refused(nonce, why, out),
        }
    }

    /// The claim `nonce` is granted; returns whether its connection is still there to use it.
    fn granted(
        &mut self,
        now: Moment,
        nonce: Nonce,
        epoch: Epoch,
        grant: Option<SessionGrant>,
        view: &dyn View,
        out: &mut Vec<Effect>,
    ) -> bool {
        let Some(key) = self.clients.by_claim(nonce) else { return false };
        if let Some(client) = self.clients.client(key) {
            // The shard repeats its notice until it is confirmed. The first one was enough.
            return client.epoch() == epoch;
        }
        let Some(admitted) = self.clients.claiming(key) else { return false };
        // Other clients may have taken the memory since the CONNECT was checked.
        let is_new_session = grant.is_some_and(|grant| !grant.present);
        let for_session = if is_new_session { of_session(&admitted.client) } else { 0 };
        let will_bytes = self.clients.claimed_will(key).bytes;
        let more = for_session + more_for_will_and_acl(&self.clients, admitted, will_bytes);
        // The token may have been revoked since it was checked (P2). The reason code from `admits` is for DISCONNECT
        // and not always valid in CONNACK, so it is not used here.
        let refusal = if let Err(withdrawn) = view.admits(admitted) {
            Some(Ending::with(ReasonCode::NOT_AUTHORIZED, withdrawn.what))
        } else if self.is_cut_off && !view.serves_cut_off(admitted.broker) {
            Some(CUT_OFF)
        } else if !self.tenants.may_keep(admitted.broker, admitted.ownership.owner, more) {
            Some(NO_MEMORY)
        } else if is_new_session {
            let session = footprint::of_session(&admitted.client);
            self.tenants.check_storing(admitted.broker, admitted.ownership.owner, session).err().map(no_room)
        } else {
            None
        };
        if let Some(ending) = refusal {
            self.refuse_claimed(key, ending, out);
            return false;
        }
        let Some((connect, mut admitted)) = self.clients.take_claiming(key) else { return false };
        let mut session = Session::new(&connect, &admitted.settings, now);
        session.gets_stamps = admitted.principal == Principal::Push;
        let expiry = connect::session_expiry(&connect, &admitted.settings);
        let tenant = self.tenants.of(admitted.broker);
        self.tenants[tenant].connection_began();
        admitted.settings = self.tenants[tenant].shared(admitted.settings);
        let durable = grant.map(|grant| Durable { id: grant.id, expiry });
        let birth_topic = match &connect.will {
            Some(will) if will_bytes > 0 && self.feeds.queues_births() => BirthTopic::of(will),
            _ => None,
        };
        let mut client = Box::new(
            Client::new(session, admitted, (nonce, epoch), tenant, durable)
                .with_will(will_bytes, birth_topic)
                .with_user_name(connect.user_name.as_deref()),
        );
        self.feeds.begin(&mut client, QueueState::default());
        self.tenants.count_session(tenant, client.kept_bytes());
        self.tenants.attribute(client.admitted(), 0, client.kept_bytes());
        if grant.is_some_and(|grant| grant.present) {
            self.begin_resume(key, connect, client, out);
        } else {
            self.activate(key, &connect, client, false, out);
        }
        true
    }

    /// `None` if the shards have room for this will. Only the client's shard knows whether it has room reserved.
    fn lacking_for_will(&self, admitted: &Admitted, will: &ClaimWill, session_expiry: u32) -> Option<Lacking> {
        let more = will.footprint(session_expiry);
        let checked = self.tenants.check_storing(admitted.broker, admitted.ownership.owner, more);
        checked.err().filter(|_| self.feeds.bounds_wills())
    }

    fn claim_refused(&mut self, nonce: Nonce, why: ClaimRefusal, out: &mut Vec<Effect>) {
        let Some(key) = self.clients.by_claim(nonce) else { return self.on_eviction(nonce, false, out) };
        let ending = match why {
            ClaimRefusal::Superseded => {
                Ending::with(ReasonCode::SERVER_UNAVAILABLE, "a newer connection of this client replaced this one")
            }
            ClaimRefusal::Unavailable => {
                Ending::with(ReasonCode::SERVER_UNAVAILABLE, "too few nodes are reachable to accept the client")
            }
            ClaimRefusal::OtherOwner => OTHER_OWNER,
            ClaimRefusal::NoRoomForWill => no_room(self.clients.claimed_will(key).lacking.unwrap_or(Lacking::Memory)),
            ClaimRefusal::TooFast => {
                Ending::with(ReasonCode::CONNECTION_RATE_EXCEEDED, "this client ID is taken over too often")
            }
            ClaimRefusal::QuotaExceeded => {
                Ending::with(ReasonCode::QUOTA_EXCEEDED, "the broker has reached its limit of sessions")
            }
            ClaimRefusal::EventsBehind => {
                Ending::with(ReasonCode::SERVER_BUSY, "too many client events of this broker wait to be published")
            }
        };
        self.refuse_claimed(key, ending, out);
    }

    /// Refuses the CONNECT of a client that waits for its claim. Does nothing if the client is served already, or gone.
    fn refuse_claimed(&mut self, key: ConnKey, ending: Ending, out: &mut Vec<Effect>) {
        if let Some(admitted) = self.clients.claiming(key) {
            self.tenants.give_connection(admitted);
            self.note_last_refusal(key, ending);
        }
        if let Some(version) = self.clients.unclaim(key) {
            self.fault(key, Fault::Refuse(ending, version), out);
        }
    }
}
