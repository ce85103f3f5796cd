//! What nodes tell administrators about the push subscriptions that they run.

use std::time::Duration;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{NodeId, PushId};

/// A push subscription that a node runs, or tries to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenPush {
    /// The subscription.
    pub id: PushId,
    /// The node.
    pub node: NodeId,
    /// How it goes.
    pub progress: PushProgress,
}

/// How a push subscription goes. A node knows this only for the time since it has run the subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PushProgress {
    /// Whether the node has the session, and the session has the filter.
    pub subscribed: bool,
    /// Requests that have failed since the URL last took messages.
    pub failures: u32,
    /// Messages that are not delivered yet.
    pub backlog: u64,
    /// How long ago the node took the oldest of them from the session.
    pub lag: Duration,
    /// When the URL last took messages.
    pub delivered_on: Option<UnixMillis>,
    /// When something last went wrong, and what.
    pub error: Option<(UnixMillis, String)>,
}
