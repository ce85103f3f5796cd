//! A session that the node itself uses, without an HTTP request behind it. The caller acknowledges each message.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::time::Duration;

use rookery_base::backoff::Backoff;
use rookery_broker::core::{Admitted, Transport};
use rookery_broker::mqtt::codec::{Connect, PacketId, Publish, QoS, RetainHandling, SubscribeFilter, Version};
use rookery_broker::pipe::Pipe;
use rookery_shard::worker_api::{ClientKey, ClientsFound};

use super::subscriber::Subscriber;
use super::{Local, Refused};

/// What administrators see: the connection comes from nowhere, and its messages leave in HTTP requests.
const NOWHERE: (SocketAddr, Transport) = (SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0), Transport::Http);
/// How long the nodes may take to say how many messages wait.
const COUNT_WITHIN: Duration = Duration::from_secs(1);

/// How long such a session is kept while no node uses it, seconds.
pub const SESSION_EXPIRY: u32 = 7 * 24 * 3600;
/// How often a node tries to end one that is not needed any more. If no node succeeds, the session expires.
const END_TRIES: u32 = 20;
const END_PAUSES: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));

/// The connection of such a session. When it is dropped, the session stays.
pub struct Durable {
    subscriber: Subscriber,
    local: Local,
    key: ClientKey,
}

impl Local {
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
        let mut subscriber = Subscriber::new(self.connect(by.clone(), NOWHERE, connect).await?.0, 0);
        let wanted = SubscribeFilter::new(filter, QoS::AtLeastOnce);
        subscriber.subscribe(vec![SubscribeFilter { retain_handling: RetainHandling::Never, ..wanted }]).await?;
        Ok(Durable { subscriber, local: self.clone(), key: (by.broker, by.client.clone()) })
    }

    /// A stream to the worker of `by`, for a caller that speaks MQTT 5 on it as it does to other servers.
    ///
    /// # Errors
    /// The node serves no clients now.
    pub fn stream(&self, by: Admitted) -> Result<Pipe, Refused> {
        let charge = self.node().charge(by.broker);
        self.open(by, (NOWHERE.0, Transport::Tcp), &charge).map(|(_, stream)| stream)
    }

    /// What this node and its shard know of a client. `None`: a node did not answer in time.
    pub async fn describe(&self, client: ClientKey) -> Option<ClientsFound> {
        tokio::time::timeout(COUNT_WITHIN, self.node().describe(client)).await.ok()?
    }

    /// Ends the session of a deleted push subscription or link. Every node does this, because the node with the session
    /// may have just died. `by` gives `None` if the broker was deleted, which ends its sessions.
    pub async fn end_unused_session(&self, by: impl Fn() -> Option<Admitted>) {
        for failures in 1..=END_TRIES {
            let Some(by) = by() else { return };
            match self.end_session(&by).await {
                Ok(()) => return,
                Err(_) if failures < END_TRIES => tokio::time::sleep(END_PAUSES.after(failures)).await,
                Err(error) => {
                    tracing::warn!(client = %by.client, %error, "this node could not delete the session of a deleted push subscription or bridge; if `rookery client list` shows it, kick it with --session");
                }
            }
        }
    }

    /// Ends the session of `by`, on whichever node it is.
    ///
    /// # Errors
    /// The session may still exist.
    pub async fn end_session(&self, by: &Admitted) -> Result<(), Refused> {
        let mut connect = Connect::new(Version::V5, String::new());
        connect.clean_start = true;
        let (client, _) = self.connect(by.clone(), NOWHERE, connect).await?;
        // The session has ended with the CONNACK.
        client.disconnect().await;
        Ok(())
    }
}

impl Durable {
    /// Waits for the next message. Can be cancelled without losing one.
    ///
    /// # Errors
    /// The connection has ended.
    pub async fn next(&mut self) -> Result<Publish, Refused> {
        self.subscriber.next().await
    }

    /// Tells the session that it can forget these messages.
    ///
    /// # Errors
    /// The connection has ended, so the messages come again.
    pub async fn acknowledge(&mut self, ids: Vec<PacketId>) -> Result<(), Refused> {
        ids.into_iter().for_each(|id| self.subscriber.acknowledge(id));
        self.subscriber.flush().await
    }

    /// Checks that this node may still serve clients. Otherwise another node may have the session.
    ///
    /// # Errors
    /// It may not.
    pub fn check(&self) -> Result<(), Refused> {
        self.local.worker(self.key.0, &self.key.1).map(drop)
    }

    /// How many messages the session has that are not acknowledged. The shard hears of acknowledgements up to a second
    /// late. `None`: a node did not answer in time.
    ///
    /// # Errors
    /// The connection has ended. So a caller that reads no messages learns it too.
    pub async fn count(&mut self) -> Result<Option<u64>, Refused> {
        let Some(found) = self.local.describe(self.key.clone()).await else { return Ok(None) };
        let seen = found.clients.first().filter(|seen| seen.connection.is_some());
        let seen = seen.ok_or_else(|| Refused::busy("the node closed the connection to its worker"))?;
        Ok(Some(u64::from(seen.queued) + u64::from(seen.unacknowledged)))
    }
}
