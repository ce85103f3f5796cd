//! Finds the queues in shards that make up a backlog, and names places in them.

use std::fmt;

use rookery_base::ids::{BrokerId, ClientId, QueueId};
use rookery_base::level::Level;
use rookery_base::topics::Partition;
use rookery_metadata::{Name, Remote};
use rookery_query::Query;
use rookery_query::backlogs::FindBacklog;
use rookery_shard::{Backlog, ClaimKey, Drops};

use crate::api::parse::{BrokerRef, name_in, word};
use crate::api::{ApiError, ApiResult, Caller};

/// What a backlog belongs to.
#[derive(Clone, Debug)]
pub enum Owner {
    Queue(Name),
    /// The dead letters of a named queue.
    DeadLetters(Name),
    Client(ClientId),
    /// A shared subscription, by its whole filter.
    Shared(ClientId),
    Push(Name),
    Link(Name),
}

/// The words for the kinds of owners.
pub const KINDS: &[&str] = &["queue", "dead-letters", "client", "shared", "push", "link"];

impl Owner {
    pub fn parse(kind: &str, name: &str) -> ApiResult<Self> {
        let kinds = Vec::from_iter(KINDS.iter().map(|kind| (*kind, *kind)));
        match word("kind", kind, &kinds)? {
            Some("queue") => Ok(Self::Queue(name_in("name", name)?)),
            Some("dead-letters") => Ok(Self::DeadLetters(name_in("name", name)?)),
            Some("client") if name.is_empty() => Err(ApiError::invalid("the client ID is missing")),
            Some("client") => Ok(Self::Client(name.into())),
            Some("shared") if name.starts_with("$share/") && Partition::parse(name).is_none() => {
                Ok(Self::Shared(name.into()))
            }
            Some("shared") => Err(ApiError::invalid("a shared subscription has the form $share/NAME/FILTER")),
            Some("push") => Ok(Self::Push(name_in("name", name)?)),
            Some("link") => Ok(Self::Link(name_in("name", name)?)),
            _ => Err(ApiError::invalid(format!("kind must be one of {}", KINDS.join(", ")))),
        }
    }

    /// The parts of the backlog. A named queue has one for each partition, and a link one for each of its brokers that
    /// the caller may see.
    pub fn parts(&self, caller: &Caller, of: &BrokerRef) -> ApiResult<Vec<Backlog>> {
        let state = &caller.state;
        let broker = caller.broker(of)?.id;
        if state.level() < Level::WORK_QUEUES {
            return Err(ApiError::precondition(
                "backlogs can be read and changed once every node runs 0.3.0 or later: `rookery cluster members` shows \
                 the versions",
            ));
        }
        let session = |broker: BrokerId, client: ClientId| Backlog::Session(ClaimKey { broker, client });
        let parts = match self {
            Self::Queue(name) => {
                let keys = state.find_queue(broker, name)?.partition_keys();
                keys.map(|client| Backlog::Jobs(ClaimKey { broker, client })).collect()
            }
            Self::DeadLetters(name) => {
                let keys = state.find_queue(broker, name)?.partition_keys();
                keys.map(|client| Backlog::DeadLetters(ClaimKey { broker, client })).collect()
            }
            Self::Client(client) => vec![session(broker, client.clone())],
            Self::Shared(filter) => vec![Backlog::Jobs(ClaimKey { broker, client: filter.clone() })],
            Self::Push(name) => vec![session(broker, state.find_push(broker, name)?.client_id())],
            Self::Link(name) => {
                let link = state.find_link(broker, name)?;
                let mut parts = vec![session(broker, link.client_id())];
                if let Remote::Broker(other) = link.remote
                    && caller.covers_broker(other)
                {
                    caller.note_broker(other);
                    parts.push(session(other, link.client_id()));
                }
                parts
            }
        };
        caller.check_unpaused().map(|()| parts)
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Queue(name) => write!(f, "queue {name}"),
            Self::DeadLetters(name) => write!(f, "the dead-letter queue of {name}"),
            Self::Client(client) => write!(f, "client {client:?}"),
            Self::Shared(filter) => write!(f, "shared subscription {filter:?}"),
            Self::Push(name) => write!(f, "push subscription {name}"),
            Self::Link(name) => write!(f, "bridge {name}"),
        }
    }
}

/// The reply of the leader of a part's shard. `None` also if a move has paused the broker meanwhile.
pub async fn ask<Q: Query>(caller: &Caller, part: &Backlog, query: Q) -> Option<Q::Reply> {
    let ClaimKey { broker, client } = part.key();
    let reply = caller.queries.ask_leader(caller.state.group_of_client(*broker, client), query).await;
    reply.filter(|_| caller.check_unpaused().is_ok())
}

/// What the queue of a client's session has dropped at a limit. `None` also if the shard's leader does not reply.
pub async fn drops_of_session(caller: &Caller, broker: BrokerId, client: ClientId) -> Option<Drops> {
    if caller.state.level() < Level::WORK_QUEUES {
        return None;
    }
    let session = Backlog::Session(ClaimKey { broker, client });
    ask(caller, &session, FindBacklog(session.clone())).await??.drops
}

/// A place in a backlog. As text, it is the ID of the message there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The index in [`Owner::parts`].
    pub part: usize,
    /// Keeps an old ID from naming a message of a later session with the same client ID.
    pub queue: QueueId,
    pub position: u64,
}

impl Place {
    /// `None` unless the text is a place in a backlog with so many `parts`.
    pub fn parse(text: &str, parts: usize) -> Option<Self> {
        let (part, rest) = text.split_once('-')?;
        let (queue, position) = rest.split_once('-')?;
        let place =
            Self { part: part.parse().ok()?, queue: QueueId(queue.parse().ok()?), position: position.parse().ok()? };
        (place.part < parts && place.position < u64::MAX).then_some(place)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.part, self.queue.0, self.position)
    }
}
