//! Moves a session to this worker after its client has connected here (R14). The old home may be on this node or on
//! another one.
//!
//! This worker asks the home for the session's subscriptions, and subscribes to the same filters. It takes the
//! session's state only after all workers and nodes know of this (P8). In the meantime both workers get new messages.
//! Their deduplication keys ensure that the client gets each only once.

mod awaited;
mod drain;
mod ended;
mod entrusted;
mod give;
mod given;
mod lost;

use std::collections::BTreeMap;

use bytes::Bytes;
use rookery_cluster::handle::{Home, QueueState, SessionAsked, Subscription};
use rookery_cluster::ids::{BrokerId, ClientId, Incarnation, Nonce};

use self::awaited::Awaited;
use self::ended::Rounds;
pub(super) use self::entrusted::Pending;
pub use self::entrusted::{Entrusted, Whereabouts};
use self::give::WaitingRequest;
use self::given::Given;
use super::clients::{Client, Importing, Stage};
use super::subscribe::BarrierWaiter;
use super::tenants::Options;
use super::{ConnKey, Core, Effect};
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::Ending;

/// The answer of a worker that was asked for a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fetched {
    /// The session's subscriptions. The worker goes on queueing messages.
    Described(Vec<Subscription>),
    /// The session's state. The worker has deleted the session.
    State(Bytes),
    /// The worker does not have the session.
    Gone,
    /// The worker has the session, but its state is still at this home.
    Awaits(Home),
    /// The session has continued under a later claim than that of the request.
    Superseded,
    /// No answer came. The worker may or may not have given the state away.
    Unreachable,
}

/// Sessions that move to this worker or away from it.
#[derive(Debug, Default)]
pub(super) struct Moves {
    /// Sessions that are kept here without their state, by the key under which the state was requested.
    awaited: BTreeMap<ConnKey, Awaited>,
    /// Sessions that this worker is to keep, until all workers and nodes know of their subscriptions.
    entrusted: BTreeMap<ConnKey, Pending>,
    /// Sessions whose state was lost, with their last homes. An entry is removed when the client returns.
    lost_at: BTreeMap<ConnKey, Home>,
    /// Requests of other workers for sessions that cannot leave yet.
    waiting_requests: Vec<WaitingRequest>,
    /// Copies of states that were given away recently, in case the answer was lost.
    given: Given,
    /// Progress of the search for ended sessions, see `ended`.
    rounds: Rounds,
}

impl Moves {
    /// A session of the client is kept here.
    pub fn parks(&mut self, broker: BrokerId, client: &ClientId) {
        self.given.forget(broker, client);
    }

    /// Whether `key` is an entrusted session and not a connection.
    pub fn is_entrusted(&self, key: ConnKey) -> bool {
        self.entrusted.contains_key(&key)
    }

    /// Whether all sessions that are kept here have their state.
    pub fn are_settled(&self) -> bool {
        self.awaited.is_empty() && self.entrusted.is_empty()
    }

    /// Removes and returns an entrusted session.
    pub fn take_entrusted(&mut self, key: ConnKey) -> Option<Pending> {
        self.entrusted.remove(&key)
    }

    /// The session of `key` is kept here. If `home` is given, the state was lost there.
    pub fn parked_without_state(&mut self, key: ConnKey, home: Option<Home>) {
        self.lost_at.extend(home.map(|home| (key, home)));
    }

    /// The session of `key` is not kept here any more.
    pub fn unparks(&mut self, key: ConnKey) {
        self.lost_at.remove(&key);
    }
}

#[cfg(test)]
impl Moves {
    /// Fills the list of states that were given away.
    pub fn fill_given(&mut self, now: rookery_cluster::clock::Moment) {
        self.given.fill(now);
    }
}

impl Core {
    /// Begins to fetch the session that the client of the connection `key` resumes.
    pub(super) fn fetch_session(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        let Some(importing) = self.clients.importing(key) else {
            return self.stats.impossible("a session is fetched for nobody");
        };
        let (home, (broker, client), nonce) = (importing.home(), importing.owner(), importing.client().nonce());
        let Some(home) = home else {
            if !self.resume_here(key, out) {
                out.push(Effect::Recall { broker, client, nonce });
            }
            return;
        };
        self.ask_home(key, home, false, out);
    }

    fn ask_home(&mut self, key: ConnKey, home: Home, take: bool, out: &mut Vec<Effect>) {
        let asked = self.clients.client(key).and_then(|client| ask(client, take, self.incarnation));
        out.extend(asked.map(|asked| Effect::Fetch { conn: key, home, asked }));
    }

    /// Resumes the session of the connection `key` from this worker's own copy. Returns `false` if there is none.
    fn resume_here(&mut self, key: ConnKey, out: &mut Vec<Effect>) -> bool {
        let Some(importing) = self.clients.importing(key) else { return false };
        let ((broker, client), durable) = (importing.owner(), importing.client().durable());
        let Some((parked, kept)) = durable.and_then(|durable| self.unpark(broker, &client, Some(durable.id))) else {
            return false;
        };
        let Some(importing) = self.clients.take_importing(key) else { return false };
        let (connect, client) = importing.into_parts();
        let client = Box::new(client.resuming(*kept, &connect, self.clock));
        self.rekey(parked, key, &client);
        self.activate(key, &connect, client, true, out);
        true
    }

    /// A session's home has answered.
    pub(super) fn on_fetched(&mut self, key: ConnKey, reply: Fetched, out: &mut Vec<Effect>) {
        if self.moves.awaited.contains_key(&key) {
            return self.on_awaited(key, reply, out);
        }
        let (here, now) = (self.here(), self.clock);
        // The client may be gone by now.
        let Some(importing) = self.clients.importing(key) else { return };
        match (reply, importing.stage()) {
            (Fetched::Described(subscriptions), Stage::Describing) => {
                // A copy that is kept here is outdated.
                let (broker, client) = importing.owner();
                self.discard(broker, &client, None, out);
                self.advertise(key, &subscriptions, out);
            }
            (Fetched::Gone, Stage::Describing) => {
                if self.resume_here(key, out) {
                    return;
                }
                let Some(importing) = self.clients.importing(key) else { return };
                importing.forget_home();
                let ((broker, client), nonce) = (importing.owner(), importing.client().nonce());
                out.push(Effect::Recall { broker, client, nonce });
            }
            (Fetched::State(bytes), Stage::Taking) => {
                if let Err(error) = importing.client_mut().session_mut().adopt(now, &bytes) {
                    tracing::error!(client = %importing.client().id(), %error, "queued messages are lost");
                }
                self.imported(key, out);
            }
            (Fetched::Gone, Stage::Taking) => self.imported(key, out),
            // Another worker took over the subscriptions, but not the state. All messages since then were also sent
            // here, so this worker's copy is complete.
            (Fetched::Awaits(home), Stage::Describing) if home == here => {
                let resumed = self.resume_here(key, out);
                if !resumed {
                    self.not_imported(key, "the session is just moving to another node", out);
                }
            }
            (Fetched::Superseded, _) => {
                importing.begin(Stage::Describing);
                self.not_imported(key, "the session has continued on another connection", out);
            }
            (Fetched::Unreachable | Fetched::Awaits(_), stage) => {
                self.not_imported(key, "the node that keeps the session cannot be reached", out);
                // The home may have given the state away. So the session is kept here now, and its state is requested
                // again.
                if let Some(awaited) = self.moves.awaited.get_mut(&key).filter(|_| stage == Stage::Taking) {
                    awaited.ask_again();
                }
            }
            // An answer to an earlier request.
            _ => {}
        }
    }

    /// The shard has answered with the subscriptions of a session without a home; `None` if it cannot be reached.
    pub(super) fn on_recalled(
        &mut self,
        nonce: Nonce,
        subscriptions: Option<Vec<Subscription>>,
        out: &mut Vec<Effect>,
    ) {
        let Some(key) = self.clients.by_claim(nonce) else { return };
        if self.clients.importing(key).is_none_or(|importing| importing.stage() != Stage::Recalling) {
            return;
        }
        match subscriptions {
            // The shard has yet to learn that the cluster has queues, so it has none.
            Some(subscriptions) if self.feeds.are_on() => {
                self.on_resumed(nonce, &subscriptions, QueueState::default(), out)
            }
            Some(subscriptions) => self.on_state_lost(key, &subscriptions, out),
            None => self.not_imported(key, "too few nodes can be reached to read the session", out),
        }
    }

    /// The shard has answered for a connection that resumes a session.
    pub(super) fn on_resumed(
        &mut self,
        nonce: Nonce,
        subscriptions: &[Subscription],
        queue: QueueState,
        out: &mut Vec<Effect>,
    ) {
        let Some(key) = self.clients.by_claim(nonce) else { return };
        let Some(importing) = self.clients.importing(key).filter(|it| it.stage() == Stage::Recalling) else { return };
        self.feeds.begin(importing.client_mut(), queue);
        self.advertise(key, subscriptions, out);
    }

    fn not_imported(&mut self, key: ConnKey, what: &'static str, out: &mut Vec<Effect>) {
        self.end(key, Ending::with(ReasonCode::SERVER_UNAVAILABLE, what), out);
    }

    /// Subscribes for the session, and tells all workers and nodes.
    fn advertise(&mut self, key: ConnKey, subscriptions: &[Subscription], out: &mut Vec<Effect>) {
        let wills = self.wills.came();
        if let Some(importing) = self.clients.importing(key) {
            importing.client_mut().moves_here(wills);
        }
        let mut waiting = 0;
        for (filter, options) in subscriptions {
            self.count_moved(key, filter);
            if let Some(importing) = self.clients.importing(key).filter(|_| options & Options::UNREAD != 0) {
                importing.client_mut().read_retained(filter);
            }
            let barrier = self.add_subscription(key, filter, Options::from_bits(*options), out);
            if barrier.is_some_and(|token| self.await_barrier(token, BarrierWaiter::Import(key))) {
                waiting += 1;
            }
        }
        let Some(importing) = self.clients.importing(key) else { return };
        importing.begin(Stage::Advertising(waiting));
        if waiting == 0 {
            self.advertised(key, out);
        }
    }

    /// A barrier of a moving session ended. `seen`: all workers and live nodes know the filter.
    pub(super) fn import_barrier(&mut self, key: ConnKey, seen: bool, out: &mut Vec<Effect>) {
        let Some(importing) = self.clients.importing(key) else { return };
        let Stage::Advertising(waiting) = importing.stage() else { return };
        importing.begin(Stage::Advertising(waiting - 1));
        if !seen {
            self.not_imported(key, "not every live node confirmed the session's subscriptions", out);
        } else if waiting == 1 {
            self.advertised(key, out);
        }
    }

    fn advertised(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        let Some(importing) = self.clients.importing(key) else { return };
        let Some(home) = importing.home() else { return self.imported(key, out) };
        importing.begin(Stage::Taking);
        self.ask_home(key, home, true, out);
    }

    fn imported(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        if self.settle_entrusted(key, true, out) {
            return;
        }
        if let Some((connect, client)) = self.clients.take_importing(key).map(Importing::into_parts) {
            self.activate(key, &connect, client, true, out);
        }
    }
}

/// A request for the client's session: for its subscriptions, or with `take` for its state. `None` if the session ends
/// with its connection.
fn ask(client: &Client, take: bool, incarnation: Incarnation) -> Option<SessionAsked> {
    let session = client.durable()?.id;
    let (broker, epoch, by) = (client.broker(), client.epoch(), Some(incarnation));
    Some(SessionAsked { broker, client: client.id().clone(), session, take, epoch, by })
}
