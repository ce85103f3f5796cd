//! Connects a link to one of its brokers.

use std::num::{NonZeroU16, NonZeroU32};
use std::sync::Arc;

use rookery_base::blocking::spawn_blocking;
use rookery_base::ids::BrokerId;
use rookery_base::limits::USUAL_PACKET_BYTES;
use rookery_base::topics::{Acl, name_hash};
use rookery_broker::core::{Admitted, Principal, Settings};
use rookery_broker::mqtt::codec::{Connect, Disconnect, MAX_PACKET, Packet, QoS, ReasonCode, Version};
use rookery_broker::mqtt::session::LINK;
use rookery_edge::admission::settings_of;
use rookery_edge::auth::LinkSecrets;
use rookery_edge::client::{Connection, ServerUrl, Trust, tls_config, upgrade};
use rookery_edge::local::{Local, SESSION_EXPIRY};
use rookery_edge::outbound::CONNECT_TIMEOUT;
use rookery_metadata::{Link, Remote, RemoteServer};
use rookery_net::BoxStream;
use tokio::time::timeout;

use super::splice::Terms;
use super::topics::{Side, Topics};
use crate::context::Context;

/// Most unfinished messages in each direction. With QoS 2 and round trips of 150 ms, that allows 50,000 a second.
const WINDOW: u16 = 16_384;
/// The same towards a server of MQTT 3.1.1, which cannot name its limit. Mosquitto takes 20.
const WINDOW_311: u16 = 20;
/// Seconds. A server may count only whole packets, and a large one takes minutes on a slow line. The link pings more often.
const KEEP_ALIVE: u16 = 300;

/// Connects links.
pub struct Dialer {
    pub context: Arc<Context>,
    pub local: Local,
}

/// A broker that has admitted the link.
pub struct Opened {
    pub connection: Connection,
    pub terms: Terms,
    /// How many unfinished messages it takes.
    pub window: u16,
    pub had_session: bool,
}

/// The broker at `side`, if it is in this cluster.
pub fn broker_at(link: &Link, side: Side) -> Option<BrokerId> {
    match (side, &link.remote) {
        (Side::Local, _) => Some(link.broker),
        (Side::Remote, Remote::Broker(other)) => Some(*other),
        (Side::Remote, Remote::Server(_)) => None,
    }
}

impl Dialer {
    fn settings(&self, link: &Link, side: Side) -> Option<Settings> {
        let state = self.context.metadata.view();
        Some(settings_of(&state, state.broker(broker_at(link, side)?)?))
    }

    /// How many unfinished messages the link sends to `side` at most. A hook has room for fewer than the shards have.
    pub fn window(&self, link: &Link, side: Side) -> u16 {
        self.settings(link, side).filter(|it| it.hook.is_some()).map_or(WINDOW, |it| it.receive_maximum)
    }

    /// The client that stands for the link at `side`. `None` unless that is an existing broker of this cluster.
    pub fn admitted(&self, link: &Link, side: Side) -> Option<Admitted> {
        // The limits for a device's connection do not fit here.
        let own = Settings {
            max_session_expiry: SESSION_EXPIRY,
            send_maximum: WINDOW,
            receive_maximum: u16::MAX,
            ..Settings::default()
        };
        let (settings, client) = (Arc::new(self.settings(link, side)?.with_exemptions(&own)), link.client_id());
        let filter = Topics::of(&link.traffic).filter(side).map(str::to_owned);
        let acl = Arc::new(Acl::new(&["#".to_owned()], filter.as_slice(), &client).ok()?);
        Some(Admitted { acl, ..Admitted::new(broker_at(link, side)?, client, Principal::Link, settings) })
    }

    /// Begins or resumes the link's session at `side`, which may then send `window` unfinished messages.
    ///
    /// # Errors
    /// What went wrong, for the link's owner.
    pub async fn resume(&self, link: &Link, side: Side, window: u16) -> Result<Opened, String> {
        let mut connect = Connect { clean_start: false, keep_alive: 0, ..Connect::new(Version::V5, String::new()) };
        connect.properties.session_expiry = Some(SESSION_EXPIRY);
        connect.properties.receive_maximum = NonZeroU16::new(window);
        connect.properties.user_properties.push((LINK.to_owned(), link.traffic.qos.to_string()));
        self.open(link, side, connect).await
    }

    /// Ends the link's session at its server.
    ///
    /// # Errors
    /// The session may still exist.
    pub async fn end_remote_session(&self, link: &Link) -> Result<(), String> {
        let connect = Connect { clean_start: true, ..Connect::new(Version::V5, String::new()) };
        let mut connection = self.open(link, Side::Remote, connect).await?.connection;
        connection.send(&Packet::Disconnect(Disconnect::new(ReasonCode::SUCCESS))).map_err(text)?;
        connection.flush().await.map_err(text)
    }

    async fn open(&self, link: &Link, side: Side, mut connect: Connect) -> Result<Opened, String> {
        let server = link.server().filter(|_| side == Side::Remote);
        let version = if server.is_some_and(|it| it.is_mqtt_311) { Version::V311 } else { Version::V5 };
        let opened = async {
            let stream = match server {
                Some(server) => self.dial(link, server, &mut connect).await?,
                None => Box::pin(self.local.stream(self.admitted(link, side).ok_or("it was deleted")?).map_err(text)?),
            };
            // A broker of this cluster may get a higher limit while the link is connected.
            let most = if server.is_some() { self.read_bytes(link) } else { MAX_PACKET };
            Connection::open(stream, Connect { version, ..connect }, most).await.map_err(text)
        };
        let late = |_| format!("it did not accept the bridge within {} s", CONNECT_TIMEOUT.as_secs());
        let (connection, connack) = timeout(CONNECT_TIMEOUT, opened).await.map_err(late)??;
        let said = connack.properties;
        let own_name = said.user_properties.iter().find(|(name, _)| name == LINK).map(|(_, id)| id);
        let (name, window) = match version {
            // Such a server drops the names in a message. So all of them count as one, which a message leaves only once.
            Version::V311 => ("", WINDOW_311),
            Version::V5 => {
                let name = own_name.or(server.map(|it| &it.url)).map_or("", String::as_str);
                (name, said.receive_maximum.map_or(u16::MAX, NonZeroU16::get).min(self.window(link, side)))
            }
        };
        let announced = said.maximum_packet_size.map_or(MAX_PACKET, |bytes| bytes.get() as usize);
        let terms = Terms {
            name: format!("{:016x}", name_hash(name)),
            version,
            max_qos: said.maximum_qos.unwrap_or(QoS::ExactlyOnce),
            max_packet: self.settings(link, side).map_or(announced, |it| it.max_packet),
            retains: said.retain_available.unwrap_or(true),
        };
        Ok(Opened { connection, terms, window, had_session: connack.session_present })
    }

    /// The largest packet that is read. One that is too large for its destination is dropped, and does not stop the link.
    fn read_bytes(&self, link: &Link) -> usize {
        let limits = Side::BOTH.into_iter().filter_map(|side| Some(self.settings(link, side)?.max_packet));
        2 * limits.fold(USUAL_PACKET_BYTES, usize::max)
    }

    /// Opens a stream to a server, and adds the credentials to `connect`.
    async fn dial(&self, link: &Link, server: &RemoteServer, connect: &mut Connect) -> Result<BoxStream, String> {
        let Context { sealer, outbound, config, .. } = &*self.context;
        let LinkSecrets { password, key } = LinkSecrets::unseal(link.id, &server.secrets, sealer).map_err(text)?;
        (connect.client_id, connect.keep_alive) = (server.client_id.clone(), KEEP_ALIVE);
        connect.properties.maximum_packet_size = NonZeroU32::new(self.read_bytes(link) as u32);
        connect.user_name = Some(server.user_name.clone()).filter(|it| !it.is_empty());
        connect.password = (!password.is_empty()).then(|| password.into());
        let url: ServerUrl = server.url.parse().map_err(text)?;
        let tcp = outbound.connect(&url.host, url.port, url.scheme.is_tls()).await.map_err(text)?;
        let trust = match server.ca.is_empty() {
            true => config.outbound.ca.clone().map_or(Trust::System, Trust::SystemAnd),
            false => Trust::CaPem(server.ca.clone()),
        };
        let certificate = server.certificate.clone();
        let read = move || tls_config(&trust, (!key.is_empty()).then_some((&certificate, &key)));
        let tls =
            if url.scheme.is_tls() { Some(spawn_blocking(read).await.map_err(text)?.map_err(text)?) } else { None };
        upgrade(tcp, &url, tls, Some(self.read_bytes(link))).await.map_err(text)
    }
}

pub fn text(error: impl ToString) -> String {
    error.to_string()
}
