//! Queries about clients, and both ends of the call `Control.Clients`, which also carries the status of pushes and links.

mod wire;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::ids::{BrokerId, CellId, NodeId};
use rookery_base::limits::{CLAIM_TIMEOUT, MAX_GRPC_MESSAGE_BYTES};
use rookery_broker::core::PAST_CONNECTIONS;
use rookery_cluster::control::broker_from_wire;
use rookery_net::Purpose;
use rookery_proto::control::clients_request::Asked;
use rookery_proto::control::control_client::ControlClient;
use rookery_proto::control::{ClientsRequest, ClientsResponse};
use rookery_shard::worker_api::{CLIENTS_PER_PAGE, ClientsAsked, ClientsFound, KickedSession, TrafficAsked};
use tonic::Status;

use crate::numbered::encode;
use crate::status::{LinkStatus, PushStatus};
use crate::{PROMPT, Peer, Queries, Query};

/// How long a node may take to end a session without a connection: it claims the client ID.
const EVICTION: Duration = CLAIM_TIMEOUT.saturating_add(Duration::from_secs(1));

impl Query for ClientsAsked {
    type Reply = ClientsFound;

    fn deadline(&self) -> Duration {
        if matches!(self, Self::Kick { session: true, .. }) { EVICTION } else { PROMPT }
    }

    fn broker(&self) -> Option<BrokerId> {
        match self {
            Self::List(wanted) if wanted.brokers.len() == 1 => Some(wanted.brokers[0]),
            Self::Trace(wanted) => Some(wanted.broker),
            Self::Describe((broker, _))
            | Self::Kick { client: (broker, _), .. }
            | Self::Receivers { broker, .. }
            | Self::Partitions(broker) => Some(*broker),
            Self::Traffic(TrafficAsked::Sample(wanted)) => Some(wanted.broker),
            Self::Traffic(TrafficAsked::Retained(wanted)) => Some(wanted.broker),
            Self::List(_) | Self::LookUp(_) | Self::Traffic(TrafficAsked::Counters(_)) => None,
        }
    }

    async fn send(self, to: Peer<'_>) -> Result<ClientsFound, Status> {
        wire::found_from_wire(to.node, call(to, wire::asked_to_wire(&self)).await?)
    }
}

/// Joins the replies of several workers or nodes to `asked`.
pub fn join(asked: &ClientsAsked, replies: Vec<ClientsFound>) -> ClientsFound {
    let most = match asked {
        ClientsAsked::List(wanted) => wanted.most.clamp(1, CLIENTS_PER_PAGE),
        ClientsAsked::LookUp(keys) => keys.len(),
        ClientsAsked::Describe(_) | ClientsAsked::Kick { .. } => 1,
        _ => 0,
    };
    ClientsFound::join(replies, most, PAST_CONNECTIONS)
}

/// A command for the clients of a hub. The hubs' server encodes it and its reply.
#[derive(Clone)]
pub struct HubCommand {
    /// The encoded command.
    pub bytes: Bytes,
    /// How long the sender waits. It is not sent.
    pub deadline: Duration,
}

impl HubCommand {
    /// A command that a node answers at once.
    pub fn prompt(bytes: Bytes) -> Self {
        Self { bytes, deadline: PROMPT }
    }
}

impl Query for HubCommand {
    type Reply = Bytes;

    fn deadline(&self) -> Duration {
        self.deadline
    }

    async fn send(self, to: Peer<'_>) -> Result<Bytes, Status> {
        call(to, Asked::Hub(self.bytes)).await?.hub.pop().ok_or_else(|| Status::internal("the reply is empty"))
    }
}

pub(crate) async fn call(to: Peer<'_>, asked: Asked) -> Result<ClientsResponse, Status> {
    let mut client =
        ControlClient::new(to.channel(Purpose::Control)?).max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES);
    Ok(client.clients(ClientsRequest { asked: Some(asked) }).await?.into_inner())
}

impl Queries {
    /// The joined reply of `nodes`, and the silent ones. Once the client to disconnect is found, the others do not matter.
    pub async fn clients(&self, nodes: Vec<NodeId>, asked: ClientsAsked) -> (ClientsFound, BTreeSet<NodeId>) {
        let is_kicked =
            |found: &ClientsFound| found.kicked.disconnected || found.kicked.session == KickedSession::Ended;
        let replies = self.ask_until(nodes, asked.clone(), is_kicked).await;
        (join(&asked, replies.by_node.into_values().collect()), replies.silent)
    }

    /// Serves `Control.Clients` from this node's handlers.
    ///
    /// # Errors
    /// The request is malformed, or this node cannot answer now.
    pub async fn serve_clients(&self, request: ClientsRequest) -> Result<ClientsResponse, Status> {
        let handlers = self.handlers()?;
        let cell = CellId::CLUSTER;
        let mut response = ClientsResponse::default();
        match request.asked {
            Some(Asked::Pushes(broker)) => {
                let pushes = handlers.answer(cell, PushStatus(broker_from_wire(&broker)?)).await?;
                response.pushes = pushes.into_iter().map(Into::into).collect();
            }
            Some(Asked::Links(broker)) => {
                let links = handlers.answer(cell, LinkStatus(broker_from_wire(&broker)?)).await?;
                response.links = links.iter().map(encode).collect::<Result<_, _>>()?;
            }
            Some(Asked::Hub(bytes)) => response.hub.push(handlers.answer(cell, HubCommand::prompt(bytes)).await?),
            asked => response = wire::found_to_wire(handlers.answer(cell, wire::asked_from_wire(asked)?).await?),
        }
        Ok(response)
    }
}
