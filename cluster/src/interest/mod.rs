//! PURE. Subscription interest: the filters that have subscribers on this node's workers and on each live peer, and the
//! barrier that a SUBACK waits for (P8, R11). Each node has an [`Exchange`], which takes [`Input`]s and returns
//! [`Output`]s. The forwarding driver performs them.
//!
//! Interest travels in two numbered streams:
//! - To this node's **workers**: lists of changes, numbered by *tokens*. Each worker gets all lists that concern it, in
//!   order, and reports when it has applied them.
//! - To each **peer**: messages with this node's filters. The first is a snapshot, and changes follow. The peer
//!   acknowledges a message when all its workers have applied it. A new link repeats what was not acknowledged.
//!
//! The exchange keeps only this node's filters. Those of peers pass through it into the `InterestTable`.
//!
//! While a few messages are unacknowledged, further changes are collected, and only the last change of each filter is
//! kept. So the backlog is bounded by the number of filters, and many SUBSCRIBEs cost few messages.
//!
//! A later barrier waits for everything that an earlier one waits for. So barriers end in the order in which they
//! began, and only the first one has to be checked.

mod barrier;
mod exchange;
mod inbound;
mod own;
mod sender;
mod workers;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use exchange::Exchange;
pub use own::Interests;
use rookery_base::ids::{BrokerId, Incarnation, IncarnationNumber, NodeId, WorkerId};
use rookery_shard::worker_api::Need;
pub use workers::List;

/// Messages that may be unacknowledged on one link, and lists that a worker may not have applied. More would not be
/// faster, because further changes are collected into one message.
pub const IN_FLIGHT: u64 = 4;

/// A filter of a broker that has subscribers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Interest {
    /// The broker.
    pub broker: BrokerId,
    /// A valid filter. A shared subscription keeps its `$share` prefix, because it is a different interest.
    pub filter: Arc<str>,
}

/// What the subscribers of each filter need now, or `None` if it has none. Cheap to clone.
pub type Changes = imbl::OrdMap<Interest, Option<Need>>;

/// The content of a message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// All filters that have subscribers on the sending node.
    Snapshot(Interests),
    /// Changes since the previous message.
    Changes(Changes),
}

/// A numbered message to a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Number from 1, without gaps, also across links.
    pub seq: u64,
    /// Its content.
    pub content: Content,
}

/// Number of a connection between two nodes, in one direction. The driver gives later ones larger numbers.
pub type Link = u64;

/// An event for [`Exchange::step`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The live set as this node knows it, without this node.
    Live(BTreeMap<NodeId, IncarnationNumber>),
    /// `worker` has a new subscription, and waits for a barrier that it calls `token`.
    Subscribe { worker: WorkerId, interest: Interest, need: Need, token: u64 },
    /// `worker` has no subscribers to the filter with this need any more.
    Unsubscribe { worker: WorkerId, interest: Interest, need: Need },
    /// The same for [`Need::Unqueued`], but it may wait briefly to share a message with the next change.
    UnsubscribeSoon { worker: WorkerId, interest: Interest },
    /// `worker` has applied all lists up to `token`.
    Seen { worker: WorkerId, token: u64 },
    /// The link that carries this node's interest to `peer` is up. `resumes`: see [`Exchange::has_filters_of`].
    Connected { peer: Incarnation, link: Link, resumes: bool },
    /// That link is down.
    Disconnected { peer: Incarnation, link: Link },
    /// All workers of `peer` have applied all messages up to `through`.
    Acknowledged { peer: Incarnation, link: Link, through: u64 },
    /// The link that carries the interest of `peer` to this node is up, and replaces an older one. There is no input
    /// for its end, because the peer's interest stays in force until then (R11).
    Opened { peer: Incarnation, link: Link },
    /// A message from `peer`.
    Received { peer: Incarnation, link: Link, message: Message },
    /// Time passed.
    Tick,
}

/// An action for the driver. Perform them in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Apply `list` to the `InterestTable`, and post the result to `workers` as `ClusterEvent::Interest`.
    Interest { workers: Vec<WorkerId>, token: u64, list: List },
    /// Post `ClusterEvent::Barrier` to `worker`.
    Barrier { worker: WorkerId, token: u64, seen: bool },
    /// Post `ClusterEvent::InterestComplete(true)` to all workers. This comes once. A peer that joins the live set
    /// later does not revoke it: by R1, this node is in that peer's live set from the beginning. So the peer sends no
    /// SUBACK before this node has acknowledged the filter.
    Complete,
    /// `peer` has left the live set: post `ClusterEvent::PeerExpired`, and close its links. A worker that has seen
    /// `token` has also seen that event.
    Expired { peer: Incarnation, token: u64 },
    /// Send `message` on the link to `peer`.
    Send { peer: Incarnation, link: Link, message: Message },
    /// Tell `peer` that all workers have applied its messages up to `through`.
    Acknowledge { peer: Incarnation, link: Link, through: u64 },
    /// Close the link from `peer`, which must connect again: it is not live, or a message was missing or out of order.
    Close { peer: Incarnation, link: Link },
    /// From now on, deliver publishes of `broker` from other nodes only to these workers.
    Serving { broker: BrokerId, workers: Vec<WorkerId> },
}

/// Counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Barriers that ended in time.
    pub barriers_passed: u64,
    /// Barriers that timed out after `limits::SUBACK_BARRIER`.
    pub barriers_timed_out: u64,
    /// Links that were closed because a message was missing or out of order.
    pub links_broken: u64,
}

#[cfg(test)]
mod tests;
