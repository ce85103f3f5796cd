//! How the last connections of each client ended, for administrators. A worker remembers the connections that it
//! served; they are gone when it stops.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::sync::Arc;

use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::NodeId;
use rookery_shard::worker_api::{ClientKey, EndedConnection};

use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::Ending;

/// Connections of one client that are remembered.
pub const CONNECTIONS_PER_CLIENT: usize = 10;
/// Connections that a worker remembers, of all clients together: about 6 MiB, and their user names. Beyond that, it
/// forgets the client whose last connection ended first.
const CONNECTIONS: usize = 32_768;
/// The two clocks are not read at the same instant. Following a smaller difference would put dates out of order.
const CLOCK_TOLERANCE_MS: u64 = 500;

/// Turns moments into dates.
#[derive(Debug, Default)]
pub struct Calendar {
    /// The date of [`Moment::default`], milliseconds since 1970.
    zero: u64,
}

impl Calendar {
    /// Notes that the wall clock is at `wall` now.
    pub fn set(&mut self, now: Moment, wall: UnixMillis) {
        let zero = wall.0.saturating_sub(millis(now));
        if self.zero == 0 || zero.abs_diff(self.zero) > CLOCK_TOLERANCE_MS {
            self.zero = zero;
        }
    }

    /// The date of `moment`.
    pub fn at(&self, moment: Moment) -> UnixMillis {
        UnixMillis(self.zero.saturating_add(millis(moment)))
    }
}

fn millis(moment: Moment) -> u64 {
    u64::try_from(moment.0.as_millis()).unwrap_or(u64::MAX)
}

/// What ended a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The client's DISCONNECT, with this reason code.
    Client(ReasonCode),
    /// The connection broke, or the client closed it without a DISCONNECT.
    Lost,
    /// This server.
    Server(Ending),
}

impl Cause {
    /// The reason code of the DISCONNECT, of whichever side.
    pub fn code(self) -> Option<ReasonCode> {
        match self {
            Self::Client(reason) | Self::Server(Ending { reason, .. }) => Some(reason),
            Self::Lost => None,
        }
    }

    /// What happened, for people.
    pub fn text(self) -> String {
        match self {
            Self::Client(ReasonCode::NORMAL_DISCONNECTION) => "the client disconnected".to_owned(),
            Self::Client(reason) => format!("the client disconnected: {}", reason.name()),
            Self::Lost => "the connection broke, or the client closed it without a DISCONNECT".to_owned(),
            Self::Server(ending) => ending.what.to_owned(),
        }
    }
}

/// A connection that has ended.
#[derive(Debug)]
pub struct Past {
    /// The client's address.
    pub from: SocketAddr,
    /// The ID of the credential.
    pub credential: Arc<str>,
    /// The name that the client has authenticated with.
    pub user: Option<Arc<str>>,
    /// When it began.
    pub began: UnixMillis,
    /// When it ended.
    pub ended: UnixMillis,
    /// Why.
    pub cause: Cause,
}

/// The connections of one client.
#[derive(Debug)]
struct OfClient {
    /// Its key in [`History::order`].
    turn: u64,
    /// The oldest first.
    connections: Vec<Past>,
}

/// The last connections of a worker's clients.
#[derive(Debug)]
pub struct History {
    /// Makes the hashes unpredictable: client IDs with the same hash share their connections.
    seed: u64,
    most: usize,
    /// By a hash of broker and client ID, which may be long.
    by_client: BTreeMap<u64, OfClient>,
    /// The clients, beginning with the one whose last connection ended first.
    order: BTreeMap<u64, u64>,
    next_turn: u64,
    /// How many connections there are.
    len: usize,
}

impl History {
    /// Nothing is remembered yet.
    pub fn new(seed: u64) -> Self {
        Self { seed, most: CONNECTIONS, by_client: BTreeMap::new(), order: BTreeMap::new(), next_turn: 0, len: 0 }
    }

    fn hash(&self, client: &ClientKey) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.seed, client).hash(&mut hasher);
        hasher.finish()
    }

    /// Remembers a connection of `client` that has just ended.
    pub fn add(&mut self, client: &ClientKey, past: Past) {
        let hash = self.hash(client);
        self.next_turn += 1;
        let turn = self.next_turn;
        let known = self.by_client.entry(hash).or_insert(OfClient { turn, connections: Vec::new() });
        self.order.remove(&std::mem::replace(&mut known.turn, turn));
        self.order.insert(turn, hash);
        if known.connections.len() == CONNECTIONS_PER_CLIENT {
            known.connections.remove(0);
            self.len -= 1;
        }
        // Most clients have few connections, so a growing vector would waste most of its memory.
        known.connections.reserve_exact(1);
        known.connections.push(past);
        self.len += 1;
        while self.len > self.most
            && let Some((_, oldest)) = self.order.pop_first()
        {
            self.len -= self.by_client.remove(&oldest).map_or(0, |gone| gone.connections.len());
        }
    }

    /// The last connections of `client`, the newest first.
    pub fn of(&self, client: &ClientKey, node: NodeId) -> Vec<EndedConnection> {
        let known = self.by_client.get(&self.hash(client)).map(|known| &known.connections[..]).unwrap_or_default();
        known.iter().rev().map(|past| past.seen(node)).collect()
    }
}

impl Past {
    fn seen(&self, node: NodeId) -> EndedConnection {
        EndedConnection {
            node,
            from: self.from,
            credential: self.credential.to_string(),
            user: self.user.as_deref().unwrap_or_default().to_owned(),
            began: self.began,
            ended: self.ended,
            reason: self.cause.code().map(ReasonCode::value),
            why: self.cause.text(),
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::BrokerId;

    use super::*;

    fn past(ended: u64) -> Past {
        let (from, credential) = (SocketAddr::from(([127, 0, 0, 1], 9)), "jti".into());
        Past { from, credential, user: None, began: UnixMillis(0), ended: UnixMillis(ended), cause: Cause::Lost }
    }

    fn ended(history: &History, client: &str) -> Vec<u64> {
        let client = (BrokerId(1), client.into());
        history.of(&client, NodeId(1)).iter().map(|connection| connection.ended.0).collect()
    }

    #[test]
    fn one_client_cannot_displace_the_others() {
        let mut history = History { most: 20, ..History::new(7) };
        for (client, at) in [("a", 1), ("b", 2), ("a", 3)] {
            history.add(&(BrokerId(1), client.into()), past(at));
        }
        for at in 10..1000 {
            history.add(&(BrokerId(1), "busy".into()), past(at));
        }
        assert_eq!(ended(&history, "a"), [3, 1]);
        assert_eq!(ended(&history, "busy"), (990..1000).rev().collect::<Vec<_>>());
        assert_eq!(history.of(&(BrokerId(2), "a".into()), NodeId(1)), []);
    }

    #[test]
    fn the_client_that_was_away_longest_is_forgotten_first() {
        let mut history = History { most: 3, ..History::new(7) };
        for (client, at) in [("a", 1), ("b", 2), ("a", 3), ("c", 4)] {
            history.add(&(BrokerId(1), client.into()), past(at));
        }
        assert_eq!(["a", "b", "c"].map(|client| ended(&history, client).len()), [2, 0, 1]);
        assert_eq!((history.len, history.by_client.len(), history.order.len()), (3, 2, 2));
    }
}
