//! What nodes tell administrators about the push subscriptions that they run.

use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, NodeId, PushId};
use rookery_proto::control::PushRecord;
use rookery_proto::control::clients_request::Asked;
use tonic::Status;

use crate::{Peer, Query, clients};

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
    /// Requests that have failed since the destination last took messages.
    pub failures: u32,
    /// Messages that are not delivered yet.
    pub backlog: u64,
    /// The age of the oldest of them.
    pub lag: Duration,
    /// When the destination last took messages.
    pub delivered_on: Option<UnixMillis>,
    /// When something last went wrong, and what.
    pub error: Option<(UnixMillis, String)>,
}

/// The push subscriptions of a broker that the node runs. While one moves, two nodes may name it.
#[derive(Clone)]
pub struct PushStatus(pub BrokerId);

impl Query for PushStatus {
    type Reply = Vec<SeenPush>;

    fn broker(&self) -> Option<BrokerId> {
        Some(self.0)
    }

    async fn send(self, to: Peer<'_>) -> Result<Self::Reply, Status> {
        let response = clients::call(to, Asked::Pushes(Bytes::copy_from_slice(&self.0.0.to_be_bytes()))).await?;
        response.pushes.into_iter().map(|push| push_from_wire(to.node, push)).collect()
    }
}

impl From<SeenPush> for PushRecord {
    fn from(push: SeenPush) -> Self {
        let PushProgress { subscribed, failures, backlog, lag, delivered_on, error } = push.progress;
        let (error_on, error) = error.unzip();
        Self {
            id: Bytes::copy_from_slice(&push.id.0.to_be_bytes()),
            subscribed,
            failures,
            backlog,
            lag_ms: u64::try_from(lag.as_millis()).unwrap_or(u64::MAX),
            delivered_on: delivered_on.map(|at| at.0),
            error_on: error_on.map(|at| at.0),
            error: error.unwrap_or_default(),
        }
    }
}

fn push_from_wire(node: NodeId, push: PushRecord) -> Result<SeenPush, Status> {
    let PushRecord { id, subscribed, failures, backlog, lag_ms, delivered_on, error_on, error } = push;
    let id = id[..].try_into().map_err(|_| Status::invalid_argument("the ID of a push subscription is malformed"))?;
    let (lag, delivered_on) = (Duration::from_millis(lag_ms), delivered_on.map(UnixMillis));
    let error = error_on.map(|at| (UnixMillis(at), error));
    let progress = PushProgress { subscribed, failures, backlog, lag, delivered_on, error };
    Ok(SeenPush { id: PushId(u128::from_be_bytes(id)), node, progress })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_survives_the_wire() {
        let progress = PushProgress {
            subscribed: true,
            failures: 1,
            backlog: 2,
            lag: Duration::from_millis(3),
            delivered_on: Some(UnixMillis(4)),
            error: Some((UnixMillis(5), "late".into())),
        };
        let push = SeenPush { id: PushId(u128::MAX - 2), node: NodeId(3), progress };
        assert_eq!(push_from_wire(NodeId(3), push.clone().into()).ok(), Some(push));
    }
}
