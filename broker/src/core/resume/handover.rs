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
use rookery_base::ids::{BrokerId, ClientId, Incarnation};
use rookery_shard::worker_api::{Home, SessionAsked, Subscription};

use self::awaited::Awaited;
use self::ended::Rounds;
pub(in crate::core) use self::entrusted::Pending;
pub use self::entrusted::{Entrusted, Whereabouts};
use self::give::WaitingRequest;
use self::given::Given;
use crate::core::clients::{Client, Stage};
use crate::core::{ConnKey, Core, Effect};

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
pub(in crate::core) struct Moves {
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
    pub fn fill_given(&mut self, now: rookery_base::clock::Moment) {
        self.given.fill(now);
    }
}

impl Core {
    pub(super) fn ask_home(&mut self, key: ConnKey, home: Home, take: bool, out: &mut Vec<Effect>) {
        let asked = self.clients.client(key).and_then(|client| ask(client, take, self.incarnation));
        out.extend(asked.map(|asked| Effect::Fetch { conn: key, home, asked }));
    }

    /// Resumes the session of the connection `key` from this worker's own copy. Returns `false` if there is none.
    pub(super) fn resume_here(&mut self, key: ConnKey, out: &mut Vec<Effect>) -> bool {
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
    pub(in crate::core) fn on_fetched(&mut self, key: ConnKey, reply: Fetched, out: &mut Vec<Effect>) {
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
}

/// A request for the client's session: for its subscriptions, or with `take` for its state. `None` if the session ends
/// with its connection.
fn ask(client: &Client, take: bool, incarnation: Incarnation) -> Option<SessionAsked> {
    let session = client.durable()?.id;
    let (broker, epoch, by) = (client.broker(), client.epoch(), Some(incarnation));
    Some(SessionAsked { broker, client: client.id().clone(), session, take, epoch, by })
}
