//! Connects a link to one of its brokers.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::blocking::spawn_blocking;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, ClientId};
use rookery_base::limits::USUAL_PACKET_BYTES;
use rookery_base::topics::{TopicRules, Variables, name_hash};
use rookery_broker::core::{Admitted, Principal, Settings};
use rookery_broker::mqtt::codec::{
    Connack, Connect, Disconnect, MAX_PACKET, Packet, Publish, QoS, ReasonCode, Sender, Version, Will, decode, split,
};
use rookery_broker::mqtt::session::LINK;
use rookery_edge::admission::settings_of;
use rookery_edge::auth::LinkSecrets;
use rookery_edge::client::{ClientError, Connection, ServerUrl, Trust, tls_config, upgrade};
use rookery_edge::local::{Local, SESSION_EXPIRY};
use rookery_edge::outbound::CONNECT_TIMEOUT;
use rookery_metadata::{Link, RemoteServer, Side};
use rookery_net::BoxStream;
use rookery_shard::worker_api::{ClientsAsked, RetainedWanted, SeenRetained, TrafficAsked};
use tokio::time::{sleep, timeout};

use super::dialect::{Dialect, is_unknown, may_be_unknown};
use super::splice::Terms;
use super::topics::{Topics, notes_of};
use crate::context::Context;

/// Most unfinished messages in each direction. With QoS 2 and round trips of 150 ms, that allows 50,000 a second.
pub const WINDOW: u16 = 16_384;
/// The same towards a server of MQTT 3.1.1, which cannot name its limit. Mosquitto takes 20.
const WINDOW_311: u16 = 20;
/// Seconds. A server may count only whole packets, and a large one takes minutes on a slow line. The link pings more often.
const KEEP_ALIVE: u16 = 300;
/// Maximum number of a link's subscriptions in this cluster. During an update, it has those of the old and the new rules.
const MAX_SUBSCRIPTIONS: usize = 256;
/// Most retained messages in a page.
const PAGE_MESSAGES: usize = 1024;
/// How often the link asks for a page that the node cannot read now, and the pause in between.
const PAGE_ATTEMPTS: u32 = 20;
const PAGE_PAUSE: Duration = Duration::from_millis(250);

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
    /// How long it keeps the link's session, in seconds.
    pub session_expiry: u32,
}

/// Why there is no connection.
enum Unopened {
    /// The answer to the CONNECT.
    Answer(ClientError),
    Other(String),
}

impl From<String> for Unopened {
    fn from(why: String) -> Self {
        Self::Other(why)
    }
}

impl From<Unopened> for String {
    fn from(why: Unopened) -> Self {
        match why {
            Unopened::Answer(error) => error.to_string(),
            Unopened::Other(why) => why,
        }
    }
}

impl Dialer {
    /// The settings of the broker at `side`. `None` unless that is an existing broker of this cluster.
    pub fn settings(&self, link: &Link, side: Side) -> Option<Settings> {
        let state = self.context.metadata.view();
        Some(settings_of(&state, state.broker(link.broker_at(side)?)?))
    }

    /// How many unfinished messages the link sends to `side` at most. A hook has room for fewer than the shards have.
    pub fn window(&self, link: &Link, side: Side) -> u16 {
        let Some(settings) = self.settings(link, side) else { return WINDOW };
        let window = if settings.hook.is_some() { settings.receive_maximum } else { WINDOW };
        // The link's acknowledgements for the other direction wait behind the messages that a ceiling delays.
        match u16::try_from(settings.ceilings.messages_per_second) {
            Ok(rate @ 1..) => window.min(rate.max(WINDOW_311)),
            _ => window,
        }
    }

    /// How many messages wait for a session. `None` if a node does not answer.
    pub async fn waiting(&self, broker: BrokerId, client: ClientId) -> Option<u64> {
        let found = self.local.describe((broker, client)).await?;
        Some(found.clients.first().map_or(0, |it| u64::from(it.queued) + u64::from(it.unacknowledged)))
    }

    /// The retained message of a topic, or its deletion if it has none. `None` if this node cannot tell now.
    pub async fn retained(&self, broker: BrokerId, topic: String) -> Option<Publish> {
        let wanted = RetainedWanted { broker, filter: topic.clone(), after: None, most: 1 };
        let asked = ClientsAsked::Traffic(TrafficAsked::Retained(wanted));
        let (found, _) = self.context.queries.clients(vec![self.context.node], asked).await;
        let Some(SeenRetained { packet, .. }) = found.traffic.retained?.0.pop() else {
            return Some(Publish { topic, qos: QoS::AtLeastOnce, ..Publish::default() });
        };
        publish_in(&packet)
    }

    /// Calls `each` with the retained messages that match a filter, and their times. Returns whether these were all.
    pub async fn each_retained(
        &self,
        broker: BrokerId,
        filter: &str,
        mut each: impl FnMut(UnixMillis, Publish),
    ) -> bool {
        let mut wanted = RetainedWanted { broker, filter: filter.to_owned(), after: None, most: PAGE_MESSAGES };
        let mut failures = 0;
        while failures < PAGE_ATTEMPTS {
            let asked = ClientsAsked::Traffic(TrafficAsked::Retained(wanted.clone()));
            let (found, _) = self.context.queries.clients(vec![self.context.node], asked).await;
            let Some((page, next)) = found.traffic.retained else {
                failures += 1;
                sleep(PAGE_PAUSE).await;
                continue;
            };
            for SeenRetained { at, packet } in page {
                if let Some(message) = publish_in(&packet) {
                    each(at, message);
                }
            }
            if next.is_none() {
                return true;
            }
            wanted.after = next;
        }
        false
    }

    /// The client that stands for the link at `side`. `None` unless that is an existing broker of this cluster.
    pub fn admitted(&self, link: &Link, side: Side) -> Option<Admitted> {
        // The limits for a device's connection do not fit here.
        let own = Settings {
            max_session_expiry: SESSION_EXPIRY,
            send_maximum: WINDOW,
            receive_maximum: u16::MAX,
            writes_link_notes: side == Side::Local,
            ..Settings::default()
        };
        let mut settings = self.settings(link, side)?.with_exemptions(&own);
        settings.max_subscriptions = match settings.ceilings.subscriptions {
            0 => MAX_SUBSCRIPTIONS,
            most => MAX_SUBSCRIPTIONS.min(most as usize),
        };
        let written = link.rules().filter_map(|rule| rule.destination_filter(side)).chain(link.state_topic(side));
        let written = written.chain((side == Side::Local).then(|| notes_of(link) + "+"));
        let rights = TopicRules {
            publish: written.filter(|it| it.starts_with('$')).chain(["#".to_owned()]).collect(),
            subscribe: link.rules().filter_map(|rule| rule.source_filter(side)).collect(),
            deny: Vec::new(),
        };
        let client = link.client_id();
        let acl = Arc::new(rights.acl(&Variables::of(&client)));
        Some(Admitted { acl, ..Admitted::new(link.broker_at(side)?, client, Principal::Link, Arc::new(settings)) })
    }

    /// Begins or resumes the link's session at `side`, which may then send `window` unfinished messages. `dialect`: the
    /// one that the link's server has accepted before.
    ///
    /// # Errors
    /// What went wrong, for the link's owner.
    pub async fn resume(
        &self,
        link: &Link,
        side: Side,
        window: u16,
        dialect: &mut Option<Dialect>,
    ) -> Result<Opened, String> {
        let clean_start = link.options.clean_session.is_at(side);
        let mut connect = Connect { clean_start, keep_alive: 0, ..Connect::new(Version::V5, String::new()) };
        connect.properties.session_expiry = (!clean_start).then_some(SESSION_EXPIRY);
        connect.properties.receive_maximum = NonZeroU16::new(window);
        connect.will = self.will(link, side);
        match link.server() {
            Some(server) if side == Side::Remote => self.negotiate(link, server, &connect, dialect).await,
            _ => Ok(self.open(link, side, connect, Dialect::Link).await?),
        }
    }

    fn will(&self, link: &Link, side: Side) -> Option<Will> {
        let topic = link.state_topic(side)?;
        let settings = self.settings(link, side).unwrap_or_default();
        let (qos, retain) = (settings.qos().min(QoS::AtLeastOnce), settings.retain());
        Some(Will { qos, retain, topic, payload: "0".into(), delay: None, properties: <_>::default() })
    }

    /// Ends the link's session at its server.
    ///
    /// # Errors
    /// The session may still exist.
    pub async fn end_remote_session(&self, link: &Link, dialect: &mut Option<Dialect>) -> Result<(), String> {
        let Some(server) = link.server() else { return Ok(()) };
        let connect = Connect { clean_start: true, ..Connect::new(Version::V5, String::new()) };
        disconnect(self.negotiate(link, server, &connect, dialect).await?.connection).await
    }

    /// Connects in the `known` dialect, or else finds one.
    async fn negotiate(
        &self,
        link: &Link,
        server: &RemoteServer,
        connect: &Connect,
        known: &mut Option<Dialect>,
    ) -> Result<Opened, String> {
        if let Some(dialect) = *known {
            match self.open(link, Side::Remote, connect.clone(), dialect).await {
                Err(Unopened::Answer(error)) if is_unknown(&error) => *known = None,
                result => return Ok(result?),
            }
        }
        let all = Dialect::all_for(server, &Topics::of(link));
        let (mut dialect, mut opened) = self.first_accepted(link, connect, &all).await?;
        // The server may have come back from an outage after the better dialects were tried.
        if Some(&dialect) != all.first() {
            let had_session = opened.terms.had_session;
            disconnect(opened.connection).await?;
            (dialect, opened) = self.first_accepted(link, connect, &all).await?;
            opened.terms.had_session &= had_session;
        }
        *known = Some(dialect);
        Ok(opened)
    }

    async fn first_accepted(
        &self,
        link: &Link,
        connect: &Connect,
        all: &[Dialect],
    ) -> Result<(Dialect, Opened), String> {
        let mut first_error = None;
        for &dialect in all {
            match self.open(link, Side::Remote, connect.clone(), dialect).await {
                Ok(opened) => return Ok((dialect, opened)),
                Err(Unopened::Answer(error)) if may_be_unknown(&error) => _ = first_error.get_or_insert(error),
                Err(Unopened::Answer(ClientError::Encode(_))) if first_error.is_some() => break,
                Err(why) => return Err(why.into()),
            }
        }
        Err(first_error.map(text).unwrap_or_default())
    }

    async fn open(&self, link: &Link, side: Side, mut connect: Connect, dialect: Dialect) -> Result<Opened, Unopened> {
        let server = if side == Side::Remote { link.server() } else { None };
        connect.version = dialect.version();
        connect.dialect.is_bridge = dialect == Dialect::Bridge311;
        if dialect == Dialect::Link {
            let qos = link.rules().map(|rule| rule.qos).max().unwrap_or_default();
            connect.properties.user_properties.push((LINK.to_owned(), qos.to_string()));
        }
        let opened = async {
            let stream = match server {
                Some(server) => self.dial(link, server, &mut connect).await?,
                None => {
                    let by = self.admitted(link, side).ok_or_else(|| "it was deleted".to_owned())?;
                    Box::pin(self.local.stream(by).map_err(text)?)
                }
            };
            // A broker of this cluster may get a higher limit while the link is connected.
            let most = if server.is_some() { self.read_bytes(link) } else { MAX_PACKET };
            Connection::open(stream, connect, most).await.map_err(Unopened::Answer)
        };
        let late = |_| format!("it did not accept the bridge within {} s", CONNECT_TIMEOUT.as_secs());
        let (connection, connack) = timeout(CONNECT_TIMEOUT, opened).await.map_err(late)??;
        let said = &connack.properties;
        let window = match dialect.version() {
            Version::V311 => WINDOW_311,
            Version::V5 => said.receive_maximum.map_or(u16::MAX, NonZeroU16::get).min(self.window(link, side)),
        };
        let session_expiry = said.session_expiry.unwrap_or(SESSION_EXPIRY);
        Ok(Opened { connection, terms: self.terms(link, side, dialect, &connack), window, session_expiry })
    }

    fn terms(&self, link: &Link, side: Side, dialect: Dialect, connack: &Connack) -> Terms {
        let (said, version) = (&connack.properties, dialect.version());
        let own_name = said.user_properties.iter().find(|(name, _)| name == LINK).map(|(_, id)| id);
        let name = own_name.or(link.server().map(|it| &it.url)).map_or("", String::as_str);
        let announced = said.maximum_packet_size.map_or(MAX_PACKET, |bytes| bytes.get() as usize);
        // MQTT 3.1.1 cannot announce a maximum, and servers without MQTT 5 often lack QoS 2, as NATS 2.9 does.
        let has_fallen_back = version == Version::V311 && link.server().is_some_and(|it| it.falls_back);
        let usual_qos = if has_fallen_back { QoS::AtLeastOnce } else { QoS::ExactlyOnce };
        Terms {
            name: name_in_routes(name),
            url_names: Vec::new(),
            version,
            is_rookery: own_name.is_some(),
            has_bridge_bit: dialect == Dialect::Bridge311,
            had_session: connack.session_present,
            max_qos: said.maximum_qos.unwrap_or(usual_qos),
            max_packet: self.settings(link, side).map_or(announced, |it| it.max_packet),
            retains: said.retain_available.unwrap_or(true),
            has_subscription_ids: version == Version::V5 && said.subscription_ids_available.unwrap_or(true),
            spare_window: 0,
        }
    }

    /// The largest packet that is read whole. One that is too large for its destination does not stop the link.
    /// A server is not told this size, because it would drop larger messages silently.
    fn read_bytes(&self, link: &Link) -> usize {
        let limits = Side::BOTH.into_iter().filter_map(|side| Some(self.settings(link, side)?.max_packet));
        2 * limits.fold(USUAL_PACKET_BYTES, usize::max)
    }

    /// Opens a stream to a server, and adds the credentials to `connect`.
    async fn dial(&self, link: &Link, server: &RemoteServer, connect: &mut Connect) -> Result<BoxStream, String> {
        let Context { sealer, outbound, config, .. } = &*self.context;
        let LinkSecrets { password, key } = LinkSecrets::unseal(link.id, &server.secrets, sealer).map_err(text)?;
        (connect.client_id, connect.keep_alive) = (server.client_id.clone(), KEEP_ALIVE);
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
        let mut tls =
            if url.scheme.is_tls() { Some(spawn_blocking(read).await.map_err(text)?.map_err(text)?) } else { None };
        if let Some(tls) = &mut tls
            && !server.alpn.is_empty()
        {
            tls.alpn_protocols = vec![server.alpn.clone().into_bytes()];
        }
        upgrade(tcp, &url, tls).await.map_err(text)
    }
}

/// The name of the broker that has this ID or URL.
pub fn name_in_routes(broker: &str) -> String {
    format!("{:016x}", name_hash(broker))
}

fn publish_in(packet: &[u8]) -> Option<Publish> {
    let frame = split(packet, MAX_PACKET).ok()??;
    match decode(Some(Version::V5), Sender::Server, frame.first_byte, frame.body(packet)) {
        Ok(Packet::Publish(message)) => Some(*message),
        _ => None,
    }
}

async fn disconnect(mut connection: Connection) -> Result<(), String> {
    connection.send(&Packet::Disconnect(Disconnect::new(ReasonCode::SUCCESS))).map_err(text)?;
    timeout(CONNECT_TIMEOUT, connection.flush()).await.map_err(text)?.map_err(text)
}

pub fn text(error: impl ToString) -> String {
    error.to_string()
}
