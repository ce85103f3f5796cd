//! A session that the node itself uses, without an HTTP request behind it. The caller acknowledges each message.

use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use rookery_broker::core::Admitted;
use rookery_broker::mqtt::codec::{Connect, PacketId, Publish, QoS, RetainHandling, SubscribeFilter, Version};
use rookery_broker::{Mail, Mailbox};
use rookery_cluster::handle::{ClientKey, ClientsAsked};
use tokio::sync::oneshot;

use super::{Messages, Refused};
use crate::client::{Client, Event};

/// The address that administrators see: the connection comes from nowhere.
const NOWHERE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
/// How long a worker may take to say how many messages wait.
const COUNT_WITHIN: Duration = Duration::from_secs(1);

/// The connection of such a session. When it is dropped, the session stays.
pub struct Durable {
    client: Client,
    messages: Messages,
    worker: Arc<Mailbox>,
    key: ClientKey,
}

impl Messages {
    /// Begins or continues the session of `by`, and subscribes to `filter` at QoS 1, without retained messages. The
    /// session's expiry and its window are the largest that `by` allows.
    ///
    /// # Errors
    /// The broker refuses it.
    pub async fn resume(&self, by: &Admitted, filter: &str) -> Result<Durable, Refused> {
        let mut connect = Connect::new(Version::V5, String::new());
        // The caller may read nothing for a long time, and this connection cannot break unnoticed.
        (connect.clean_start, connect.keep_alive) = (false, 0);
        connect.properties.session_expiry = Some(by.settings.max_session_expiry);
        connect.properties.receive_maximum = NonZeroU16::new(by.settings.send_maximum);
        let (mut client, worker) = self.open(by, by.client.clone(), NOWHERE, connect).await?;
        client.leave_acks();
        let wanted = SubscribeFilter::new(filter, QoS::AtLeastOnce);
        client.subscribe_to(vec![SubscribeFilter { retain_handling: RetainHandling::Never, ..wanted }]).await?;
        Ok(Durable { client, messages: self.clone(), worker, key: (by.broker, by.client.clone()) })
    }

    /// Ends the session of `by`, on whichever node it is.
    ///
    /// # Errors
    /// The session may still exist.
    pub async fn end_session(&self, by: &Admitted) -> Result<(), Refused> {
        let mut connect = Connect::new(Version::V5, String::new());
        connect.clean_start = true;
        let (client, _) = self.open(by, by.client.clone(), NOWHERE, connect).await?;
        // The session has ended with the CONNACK.
        let _ = client.disconnect().await;
        Ok(())
    }
}

impl Durable {
    /// Waits for the next message. Can be cancelled without losing one.
    ///
    /// # Errors
    /// The connection has ended.
    pub async fn next(&mut self) -> Result<Publish, Refused> {
        loop {
            if let Event::Message(message) = self.client.next().await? {
                return Ok(*message);
            }
        }
    }

    /// Tells the session that it can forget these messages.
    ///
    /// # Errors
    /// The connection has ended, so the messages come again.
    pub async fn acknowledge(&mut self, ids: Vec<PacketId>) -> Result<(), Refused> {
        ids.into_iter().try_for_each(|id| self.client.acknowledge(id))?;
        Ok(self.client.flush().await?)
    }

    /// Checks that this node may still serve clients. Otherwise another node may have the session.
    ///
    /// # Errors
    /// It may not.
    pub fn check(&self) -> Result<(), Refused> {
        self.messages.worker(self.key.0, &self.key.1).map(drop)
    }

    /// How many messages the session has that are not acknowledged. `None`: its worker did not answer in time.
    ///
    /// # Errors
    /// The connection has ended. So a caller that reads no messages learns it too.
    pub async fn count(&mut self) -> Result<Option<u64>, Refused> {
        let (tell, told) = oneshot::channel();
        let asked = Arc::new(ClientsAsked::Describe(self.key.clone()));
        self.worker.post(Mail::Clients { asked, answer: Box::new(|found| drop(tell.send(found))) });
        let Ok(Ok(found)) = tokio::time::timeout(COUNT_WITHIN, told).await else { return Ok(None) };
        let seen = found.clients.first().filter(|seen| seen.connection.is_some());
        let seen = seen.ok_or_else(|| Refused::busy("the node ended the connection to its worker"))?;
        Ok(Some(u64::from(seen.queued) + u64::from(seen.unacknowledged)))
    }
}
