//! Typed queries between nodes. The type of a request fixes its reply, its deadline and its encoding.
//!
//! To add a query, declare it in [`requests`], give it a handler with [`Handlers::add_numbered`], and send it with
//! [`Queries`]. A node of an earlier release that does not know the query counts as silent.
//!
//! The queries of [`clients`] and [`status`] have protobuf messages of their own, which nodes of 0.2.0 expect.

pub mod backlogs;
pub mod certificates;
pub mod clients;
pub mod diagnostics;
mod handlers;
pub mod ingests;
mod numbered;
mod queries;
pub mod requests;
pub mod status;
#[cfg(test)]
mod tests;
pub mod transfer;
pub mod usage;

use std::time::Duration;

use rookery_base::ids::{BrokerId, CellId, NodeId};
use rookery_net::{PeerChannels, Purpose};
use tonic::Status;
use tonic::transport::Channel;

pub use self::handlers::Handlers;
pub use self::numbered::Numbered;
pub use self::queries::{Queries, Replies};

/// The deadline of a query that a node answers at once.
const PROMPT: Duration = Duration::from_secs(3);

/// A request to one node.
pub trait Query: Clone + Send + Sync + 'static {
    /// The node's response.
    type Reply: Send + 'static;

    /// A node that has not replied after this time counts as silent.
    fn deadline(&self) -> Duration {
        PROMPT
    }

    /// The broker whose nodes must all reply for a complete result, if there is one.
    fn broker(&self) -> Option<BrokerId> {
        None
    }

    /// Makes the call to another node, without a deadline.
    fn send(self, to: Peer<'_>) -> impl Future<Output = Result<Self::Reply, Status>> + Send;
}

/// The receiver of a query.
#[derive(Clone, Copy)]
pub struct Peer<'a> {
    channels: &'a dyn PeerChannels,
    node: NodeId,
    cell: CellId,
}

impl Peer<'_> {
    fn channel(self, purpose: Purpose) -> Result<Channel, Status> {
        self.channels.channel(self.node, purpose).ok_or_else(|| Status::unavailable("the node's address is unknown"))
    }
}
