//! The connection that serves one HTTP request: a subscription, or a request to a device.

use std::net::SocketAddr;
use std::time::Duration;

use rookery_base::ids::ClientId;
use rookery_base::quota::{Exceeded, Limits, Permit, Tier};
use rookery_broker::core::{Admitted, Transport};
use rookery_broker::mqtt::codec::{Connect, ReasonCode, Version};

use super::sessions::InUse;
use super::subscriber::Subscriber;
use super::{Local, Refused};

/// Most such connections at one time. The API's port has a higher limit, which leaves room for other requests.
pub(super) const CONNECTIONS: Limits = Limits { node: 1536, client: 32, ..Limits::NONE };
/// A program that reads nothing for one and a half times as long is disconnected, seconds.
const KEEP_ALIVE: u16 = 60;

/// It counts for the limits of the node and of the client as long as it exists.
pub(super) struct HttpConnection {
    pub subscriber: Subscriber,
    /// The user properties of its CONNACK.
    pub properties: Vec<(String, String)>,
    _permit: Permit,
    _session: Option<InUse>,
}

impl Local {
    /// Connects with the rights of `by`, for a request from `from`. The connection has a client ID of its own, `id`, so
    /// that it does not take over the client's MQTT connection.
    pub(super) async fn connect_http(
        &self,
        by: &Admitted,
        id: ClientId,
        from: SocketAddr,
        options: impl FnOnce(&mut Connect),
    ) -> Result<HttpConnection, Refused> {
        let holder = self.0.node.holder(by.broker).client(&by.client);
        let permit = self.0.connections.try_take(holder, 1).map_err(too_many)?;
        let mut connect = Connect { keep_alive: KEEP_ALIVE, ..Connect::new(Version::V5, String::new()) };
        options(&mut connect);
        let kept_for = connect.properties.session_expiry.map(|seconds| by.settings.session_expiry(seconds));
        let mut session = kept_for.map(|_| self.use_session(by, id.clone())).transpose()?;
        let by = Admitted { client: id, subject: by.subject.clone().or_else(|| Some(by.client.clone())), ..by.clone() };
        let (client, connack) = self.connect(by, (from, Transport::Http), connect).await?;
        if let Some(session) = &mut session {
            session.kept_for = Duration::from_secs(kept_for.unwrap_or_default().into());
        }
        let subscriber = Subscriber::new(client, connack.properties.server_keep_alive.unwrap_or(KEEP_ALIVE));
        Ok(HttpConnection {
            subscriber,
            properties: connack.properties.user_properties,
            _permit: permit,
            _session: session,
        })
    }
}

fn too_many(Exceeded(tier): Exceeded) -> Refused {
    if tier != Tier::Client {
        return Refused::busy("the node has no room for more subscribers over HTTP: try another node");
    }
    let most = CONNECTIONS.client;
    let why = format!("the client has {most} subscriptions and requests over HTTP at this node, which is the maximum");
    Refused::with(ReasonCode::QUOTA_EXCEEDED, why)
}
