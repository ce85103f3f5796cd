//! An MQTT connection inside the node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_broker::core::{Admitted, Transport};
use rookery_broker::mqtt::codec::{Connect, ReasonCode, Version};
use rookery_broker::transport::Incoming;
use rookery_broker::{Mail, Mailbox};
use rookery_cluster::ids::{BrokerId, ClientId};
use rookery_cluster::quota::{Exceeded, Permit, Tier};
use tokio::io::DuplexStream;

use super::sessions::InUse;
use super::{CONNECTIONS, Messages, Refused, Ticket};
use crate::client::Client;

/// Bytes that may wait in each direction between the worker and the HTTP response.
const PIPE_BYTES: usize = 64 << 10;
/// Longest time until the CONNACK: a session may have to move here from a node that has died.
const CONNECT_WITHIN: Duration = Duration::from_secs(10);
/// A program that reads nothing for one and a half times as long is disconnected, seconds.
const KEEP_ALIVE: u16 = 60;

/// A connection, which counts for the limits of the node and of the client as long as it exists.
pub(super) struct Inside {
    pub client: Client,
    _permit: Permit,
    _session: Option<InUse>,
}

impl Messages {
    /// Connects with the client ID `id` and the rights of `by`. `from` is where the HTTP request came from.
    pub(super) async fn connect(
        &self,
        by: &Admitted,
        id: ClientId,
        from: SocketAddr,
        options: impl FnOnce(&mut Connect),
    ) -> Result<Inside, Refused> {
        let holder = self.0.gate.holder(by.broker).client(&by.client);
        let permit = self.0.connections.try_take(holder, 1).map_err(too_many)?;
        let mut connect = Connect::new(Version::V5, String::new());
        connect.keep_alive = KEEP_ALIVE;
        options(&mut connect);
        let kept_for = connect.properties.session_expiry.map(|seconds| by.settings.session_expiry(seconds));
        let mut session = kept_for.map(|_| self.use_session(by, id.clone())).transpose()?;
        let (client, _) = self.open(by, id, from, connect).await?;
        if let Some(session) = &mut session {
            session.kept_for = Duration::from_secs(kept_for.unwrap_or_default().into());
        }
        Ok(Inside { client, _permit: permit, _session: session })
    }

    /// The worker for the client ID `id`.
    pub(super) fn worker(&self, broker: BrokerId, id: &ClientId) -> Result<Arc<Mailbox>, Refused> {
        self.0.gate.worker(broker, id).ok_or_else(|| Refused::busy("this node serves no clients at the moment"))
    }

    /// Sends `connect` to a worker, and waits for the CONNACK. Returns the worker too. The caller bounds the number of
    /// its connections.
    pub(super) async fn open(
        &self,
        by: &Admitted,
        id: ClientId,
        from: SocketAddr,
        mut connect: Connect,
    ) -> Result<(Client, Arc<Mailbox>), Refused> {
        let (near, ticket, worker) = self.dial(by, id, from)?;
        connect.password = Some(Bytes::from(ticket.password.clone()));
        let (client, _) = Client::over(near, connect, CONNECT_WITHIN).await?;
        Ok((client, worker))
    }

    /// Opens a byte stream to the worker for the client ID `id`. Its CONNECT must have the ticket's password. The caller
    /// bounds the number of its connections.
    ///
    /// # Errors
    /// The node serves no clients now.
    pub fn dial(
        &self,
        by: &Admitted,
        id: ClientId,
        from: SocketAddr,
    ) -> Result<(DuplexStream, Ticket, Arc<Mailbox>), Refused> {
        let worker = self.worker(by.broker, &id)?;
        let ticket = self.0.gate.ticket(by, id);
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        worker.post(Mail::Adopt {
            incoming: Box::new(Incoming::Inside(far)),
            from,
            server_name: None,
            transport: Transport::Http,
            spent: Duration::ZERO,
        });
        Ok((near, ticket, worker))
    }
}

fn too_many(Exceeded(tier): Exceeded) -> Refused {
    if tier != Tier::Client {
        return Refused::busy("the node has no room for more subscribers over HTTP: try another node");
    }
    let most = CONNECTIONS.client;
    let why = format!("the client has {most} subscriptions and requests over HTTP at this node, and may have no more");
    Refused::with(ReasonCode::QUOTA_EXCEEDED, why)
}
