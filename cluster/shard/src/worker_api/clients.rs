//! What nodes tell administrators about their clients.

use std::net::SocketAddr;
use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, ClientId, Epoch, NodeId};
use rookery_base::topics::Permissions;
use serde::{Deserialize, Serialize};

use super::{Owner, SeenPartition, SeenTraffic, Subscription, TraceWanted, TracedStep, TrafficAsked};

/// A client, by its broker and its client ID. Lists have this order.
pub type ClientKey = (BrokerId, ClientId);

/// Most clients in one answer of a node.
pub const CLIENTS_PER_PAGE: usize = 1000;

/// Most steps of messages in one answer: with the longest texts, it fits into a message between nodes.
const STEPS: usize = 4000;

/// Most subscriptions in the description of a client.
const SUBSCRIPTIONS: usize = 1000;
/// Most bytes of their filters; the last one may exceed it.
const FILTER_BYTES: usize = 1 << 20;

/// The first of a client's subscriptions, as many as its description has.
pub fn shown_subscriptions(all: impl IntoIterator<Item = Subscription>) -> Vec<Subscription> {
    let mut bytes = 0;
    let fits = |(filter, _): &Subscription| {
        bytes += filter.len();
        bytes - filter.len() < FILTER_BYTES
    };
    all.into_iter().take(SUBSCRIPTIONS).take_while(fits).collect()
}

/// What an administrator asks of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientsAsked {
    /// Some of its clients.
    List(ClientsWanted),
    /// At most [`CLIENTS_PER_PAGE`] clients, as a list shows them.
    LookUp(Vec<ClientKey>),
    /// One client, with its subscriptions and its last connections.
    Describe(ClientKey),
    /// Disconnect a client.
    Kick {
        /// The client.
        client: ClientKey,
        /// Whether its session ends too.
        session: bool,
    },
    /// The steps of messages since the last such question.
    Trace(TraceWanted),
    /// Who would get a message with this topic now.
    Receivers {
        /// The broker.
        broker: BrokerId,
        /// The topic name.
        topic: Arc<str>,
    },
    /// The partitions of the named queues of a broker.
    Partitions(BrokerId),
    /// A question about messages.
    Traffic(TrafficAsked),
}

/// Which clients are listed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientsWanted {
    /// Their brokers, sorted. Empty: all.
    pub brokers: Vec<BrokerId>,
    /// What their client IDs begin with.
    pub prefix: ClientId,
    /// Only clients after this one.
    pub after: Option<ClientKey>,
    /// How many, at most [`CLIENTS_PER_PAGE`].
    pub most: usize,
}

/// Where a search goes on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seek {
    /// This client is wanted.
    Wanted,
    /// Neither this client nor any other before that key is wanted.
    SkipTo(ClientKey),
    /// No further client is wanted.
    End,
}

impl ClientsWanted {
    /// How far a search has come that skips to `next`. The caller sees this position. It must not contain the ID of a
    /// skipped client, which may be another tenant's.
    pub fn position_before(&self, next: &ClientKey) -> Option<ClientKey> {
        self.after.clone().max(Some((BrokerId(next.0.0.saturating_sub(1)), "\u{10ffff}".into())))
    }

    /// Whether the client `key` is wanted. If not, where the next wanted one can be.
    pub fn seek(&self, (broker, client): &ClientKey) -> Seek {
        let from = |broker: BrokerId| Seek::SkipTo((broker, self.prefix.clone()));
        if !self.brokers.is_empty()
            && let Err(at) = self.brokers.binary_search(broker)
        {
            return self.brokers.get(at).map_or(Seek::End, |next| from(*next));
        }
        if client.starts_with(&*self.prefix) {
            Seek::Wanted
        } else if **client < *self.prefix {
            from(*broker)
        } else {
            broker.0.checked_add(1).map_or(Seek::End, |next| from(BrokerId(next)))
        }
    }
}

/// A client that is connected, or whose session waits for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenClient {
    /// Its broker and its client ID.
    pub key: ClientKey,
    /// The node that has it.
    pub node: NodeId,
    /// The epoch of its last claim.
    pub epoch: Epoch,
    /// Its connection. `None`: only the session is there.
    pub connection: Option<SeenConnection>,
    /// When the connection began. Without one: since when the node has kept the session, or 0 if that is unknown.
    pub since: UnixMillis,
    /// The ID of its credential; empty if the node does not know it.
    pub credential: String,
    /// The user of its connection; empty if there is none.
    pub user: String,
    /// The fingerprint of its user. A shard does not know the name.
    pub owner: Option<Owner>,
    /// The permissions of its connection.
    pub permissions: Option<Permissions>,
    /// How long its session outlives the connection, seconds.
    pub session_expiry: u32,
    /// Messages that wait in its queue.
    pub queued: u32,
    /// The size of its queue.
    pub queued_bytes: u64,
    /// Messages that were sent, and that it has yet to acknowledge.
    pub unacknowledged: u32,
    /// How many subscriptions it has.
    pub subscribed: u32,
    /// Some of its subscriptions, only in the answer to [`ClientsAsked::Describe`].
    pub subscriptions: Vec<Subscription>,
}

/// A client's connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenConnection {
    /// The client's address.
    pub from: SocketAddr,
    /// `mqtt`, `mqtts`, `ws` or `wss`.
    pub transport: String,
    /// `3.1.1` or `5.0`.
    pub version: String,
    /// Seconds; 0 if it is off.
    pub keep_alive: u16,
}

/// A connection that has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndedConnection {
    /// The node that had it.
    pub node: NodeId,
    /// The client's address.
    pub from: SocketAddr,
    /// The ID of the credential.
    pub credential: String,
    /// Its user; empty if there was none.
    pub user: String,
    /// When it began.
    pub began: UnixMillis,
    /// When it ended.
    pub ended: UnixMillis,
    /// The reason code of the DISCONNECT, of whichever side. `None`: there was none.
    pub reason: Option<u8>,
    /// Why it ended, for people.
    pub why: String,
}

/// What became of a client that was to be disconnected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Kicked {
    /// Whether a connection was ended.
    pub disconnected: bool,
    /// Its session.
    pub session: KickedSession,
}

/// What became of a client's session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum KickedSession {
    /// The node has none that outlives the connection.
    #[default]
    None,
    /// It waits for the client.
    Kept,
    /// It was to end, but its shard did not agree in time.
    Refused,
    /// It has ended.
    Ended,
}

/// The answer of a worker, a node, or all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientsFound {
    /// In the order of their keys.
    pub clients: Vec<SeenClient>,
    /// Clients after this one may be missing. `None`: the list is complete.
    pub up_to: Option<ClientKey>,
    /// How the client's last connections ended, the newest first.
    pub ended: Vec<EndedConnection>,
    /// The outcome of [`ClientsAsked::Kick`].
    pub kicked: Kicked,
    /// Steps of messages, the oldest first.
    pub steps: Vec<TracedStep>,
    /// How many steps are missing, because there were too many between two questions.
    pub missed: u64,
    /// The answer to [`ClientsAsked::Partitions`]. While a shard has no leader, several nodes name its partitions.
    pub partitions: Vec<SeenPartition>,
    /// The answer to [`ClientsAsked::Traffic`].
    pub traffic: SeenTraffic,
}

impl ClientsFound {
    /// Joins several answers to one with at most `most` clients and `most_ended` connections.
    ///
    /// While a client moves, two nodes may have its session. Then only the newer one counts.
    pub fn join(all: Vec<Self>, most: usize, most_ended: usize) -> Self {
        let mut up_to = all.iter().filter_map(|found| found.up_to.as_ref()).min().cloned();
        let (mut clients, mut ended, mut kicked) = (Vec::new(), Vec::new(), Kicked::default());
        let mut steps = Vec::new();
        let mut missed = 0;
        let mut partitions = Vec::new();
        let mut traffic = Vec::new();
        for found in all {
            let reached = |client: &SeenClient| up_to.as_ref().is_none_or(|up_to| client.key <= *up_to);
            clients.extend(found.clients.into_iter().filter(reached));
            ended.extend(found.ended);
            kicked.disconnected |= found.kicked.disconnected;
            kicked.session = kicked.session.max(found.kicked.session);
            steps.extend(found.steps);
            missed += found.missed;
            traffic.push(found.traffic);
            partitions.extend(found.partitions);
        }
        let rank = |client: &SeenClient| (client.connection.is_some(), client.epoch);
        clients.sort_by(|a, b| a.key.cmp(&b.key).then_with(|| rank(b).cmp(&rank(a))));
        clients.dedup_by(|later, first| {
            // A shard has no epoch here. It knows the whole queue, of which the client's worker has only the beginning.
            if later.key == first.key && later.epoch == Epoch(0) {
                let in_shard = later.queued.saturating_add(later.unacknowledged);
                first.queued = first.queued.max(in_shard.saturating_sub(first.unacknowledged));
                first.queued_bytes = later.queued_bytes;
            }
            later.key == first.key
        });
        if clients.len() > most {
            clients.truncate(most);
            up_to = clients.last().map(|client| client.key.clone());
        }
        ended.sort_by_key(|connection| std::cmp::Reverse((connection.ended, connection.began)));
        ended.truncate(most_ended);
        steps.sort_by_key(|step: &TracedStep| step.at);
        missed += steps.len().saturating_sub(STEPS) as u64;
        steps.truncate(STEPS);
        Self { clients, up_to, ended, kicked, steps, missed, partitions, traffic: SeenTraffic::join(traffic) }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn key(broker: u128, client: &str) -> ClientKey {
        (BrokerId(broker), client.into())
    }

    fn seen(broker: u128, client: &str, node: u64, epoch: u64, connected: bool) -> SeenClient {
        let from = SocketAddr::from(([127, 0, 0, 1], 9));
        let connection = SeenConnection { from, transport: "mqtt".into(), version: "5.0".into(), keep_alive: 60 };
        SeenClient {
            key: key(broker, client),
            node: NodeId(node),
            epoch: Epoch(epoch),
            connection: connected.then_some(connection),
            since: UnixMillis(5),
            credential: "jti".into(),
            session_expiry: 0,
            queued: 0,
            queued_bytes: 0,
            user: String::new(),
            owner: None,
            permissions: None,
            unacknowledged: 0,
            subscribed: 0,
            subscriptions: Vec::new(),
        }
    }

    fn page(clients: &[SeenClient], up_to: Option<ClientKey>) -> ClientsFound {
        ClientsFound { clients: clients.to_vec(), up_to, ..ClientsFound::default() }
    }

    /// The clients that a search finds, and the number of its steps.
    fn search(index: &BTreeSet<ClientKey>, wanted: &ClientsWanted) -> (Vec<ClientKey>, usize) {
        let (mut found, mut steps, mut at) = (Vec::new(), 0, index.first());
        while let Some(key) = at {
            steps += 1;
            at = match wanted.seek(key) {
                Seek::Wanted => {
                    found.push(key.clone());
                    index.range((std::ops::Bound::Excluded(key.clone()), std::ops::Bound::Unbounded)).next()
                }
                Seek::SkipTo(next) => index.range(next..).next(),
                Seek::End => None,
            };
        }
        (found, steps)
    }

    #[test]
    fn a_search_skips_what_is_not_wanted() {
        let names = ["a", "dev-1", "dev-2", "devil", "e", "z"];
        let index: BTreeSet<_> = (1..=100).flat_map(|broker| names.map(|name| key(broker, name))).collect();
        let wanted = |brokers: &[u128], prefix: &str| ClientsWanted {
            brokers: brokers.iter().copied().map(BrokerId).collect(),
            prefix: prefix.into(),
            ..ClientsWanted::default()
        };
        for (brokers, prefix) in [(&[][..], "dev-"), (&[7, 50], "dev-"), (&[7], ""), (&[], ""), (&[500], "")] {
            let expected: Vec<_> = index
                .iter()
                .filter(|(broker, client)| {
                    (brokers.is_empty() || brokers.contains(&{ broker.0 })) && client.starts_with(prefix)
                })
                .cloned()
                .collect();
            let (found, steps) = search(&index, &wanted(brokers, prefix));
            assert_eq!(found, expected);
            let places = if brokers.is_empty() { 100 } else { brokers.len() };
            assert!(steps <= expected.len() + 2 * places + 1, "{brokers:?} {prefix:?}: {steps}");
        }
        assert_eq!(wanted(&[], "b").seek(&key(u128::MAX, "c")), Seek::End);
    }

    #[test]
    fn answers_are_joined_only_as_far_as_all_of_them_reach() {
        let one = page(&[seen(1, "a", 1, 1, true), seen(1, "d", 1, 1, true)], Some(key(1, "d")));
        let two = page(&[seen(1, "b", 2, 1, true), seen(1, "e", 2, 1, true)], None);
        let joined = ClientsFound::join(vec![one.clone(), two.clone()], 10, 0);
        let names = |found: &ClientsFound| found.clients.iter().map(|c| c.key.1.to_string()).collect::<Vec<_>>();
        assert_eq!((names(&joined), joined.up_to), (vec!["a".into(), "b".into(), "d".into()], Some(key(1, "d"))));
        let short = ClientsFound::join(vec![one, two], 2, 0);
        assert_eq!((names(&short), short.up_to), (vec!["a".into(), "b".into()], Some(key(1, "b"))));
    }

    #[test]
    fn a_client_that_moves_is_listed_once() {
        let left = page(&[seen(1, "a", 1, 9, false), seen(1, "b", 1, 3, false)], None);
        let came = page(&[seen(1, "a", 2, 2, true), seen(1, "b", 2, 4, false)], None);
        let joined = ClientsFound::join(vec![left, came], 10, 0);
        assert_eq!(joined.clients.iter().map(|c| c.node.0).collect::<Vec<_>>(), [2, 2]);
    }
}
