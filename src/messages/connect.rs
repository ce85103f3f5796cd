//! An MQTT connection inside the node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_broker::core::{Admitted, Transport};
use rookery_broker::mqtt::codec::{Connect, Version};
use rookery_broker::transport::Incoming;
use rookery_broker::{Mail, Mailbox};
use rookery_cluster::ids::{BrokerId, ClientId};
use tokio::io::DuplexStream;
use tokio::sync::OwnedSemaphorePermit;

use super::shares::Place;
use super::{Messages, Refused, Ticket};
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
    _permit: OwnedSemaphorePermit,
    _place: Place,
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
        let full = |_| Refused::busy("the node has no room for more subscribers over HTTP: try another node");
        let permit = self.0.connections.clone().try_acquire_owned().map_err(full)?;
        let mut connect = Connect::new(Version::V5, String::new());
        connect.keep_alive = KEEP_ALIVE;
        options(&mut connect);
        let kept_for = connect.properties.session_expiry.map(|seconds| by.settings.session_expiry(seconds));
        let mut place = self.place(by, kept_for.is_some().then(|| id.clone()))?;
        let (client, _) = self.open(by, id, from, connect).await?;
        place.kept_for = Duration::from_secs(kept_for.unwrap_or_default().into());
        Ok(Inside { client, _permit: permit, _place: place })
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
