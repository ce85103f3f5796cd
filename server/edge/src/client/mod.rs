//! A small MQTT client for `rookery pub`, `rookery sub` and the tests: 3.1.1 and 5.0 over TCP, TLS, WebSocket and
//! WebSocket over TLS, with all QoS levels.
//!
//! The client has no background task: the connection makes progress only while a call is awaited. [`Client::next`]
//! answers pings and acknowledges messages, so a subscriber should always await it. Every call can be cancelled without
//! losing a byte in either direction.

mod connection;
mod dial;
mod duplex;
mod error;
mod options;
mod pinned;
mod silence;
mod text;
mod ws;

#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
pub use connection::Connection;
pub use dial::system_authorities;
pub use dial::{check_identity, loopback_name, tls_config, upgrade, websocket_request};
pub use duplex::{Duplex, Frame};
pub use error::ClientError;
pub use options::{Options, Scheme, ServerUrl, Trust};
use rookery_broker::mqtt::codec::{
    Ack, Connack, Connect, Disconnect, MAX_PACKET, Packet, PacketId, Publish, QoS, ReasonCode, Subscribe,
    SubscribeFilter, Unsubscribe, Version,
};
use rookery_broker::mqtt::session::ask_for_reason_codes;
use rookery_net::BoxStream;
pub use text::read_text;

/// A connected client.
pub struct Client {
    connection: Connection,
    version: Version,
    client_id: String,
    last_id: u16,
    /// Events that arrived while the client waited for another one. Only the server limits their number, as for a
    /// receive buffer.
    waiting: VecDeque<Event>,
    /// QoS 2 messages whose PUBREL has not come.
    unreleased: BTreeSet<PacketId>,
}

/// Something that arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A message, already acknowledged.
    Message(Box<Publish>),
    /// The server has finished the publish with this packet identifier. A reason code of 0x80 or more means that it
    /// failed.
    Acked(PacketId, ReasonCode),
    /// The answer to a SUBSCRIBE or UNSUBSCRIBE, with a reason code for each filter.
    Answered(PacketId, Vec<ReasonCode>),
}

impl Client {
    /// Connects and waits for the CONNACK.
    ///
    /// # Errors
    /// The connection could not be opened, or was refused; a refusal has its reason code.
    pub async fn connect(options: &Options) -> Result<(Self, Connack), ClientError> {
        tokio::time::timeout(options.timeout, Self::connect_unbounded(options))
            .await
            .unwrap_or_else(|_| Err(ClientError::Timeout { what: "connack", after: options.timeout }))
    }

    async fn connect_unbounded(options: &Options) -> Result<(Self, Connack), ClientError> {
        Self::greet(dial::dial(options).await?, connect_packet(options)).await
    }

    async fn greet(stream: BoxStream, connect: Connect) -> Result<(Self, Connack), ClientError> {
        let (version, requested_id) = (connect.version, connect.client_id.clone());
        let (connection, connack) = Connection::open(stream, connect, MAX_PACKET).await?;
        let client_id = connack.properties.assigned_client_id.clone().unwrap_or(requested_id);
        let client =
            Self { connection, version, client_id, last_id: 0, waiting: VecDeque::new(), unreleased: BTreeSet::new() };
        Ok((client, connack))
    }

    /// The client ID that was requested, or the one that the server assigned.
    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    /// Publishes a message and waits until the server has finished it (QoS 0: until it is written).
    ///
    /// # Errors
    /// The connection ended, or the server refused the message.
    pub async fn publish(
        &mut self,
        topic: &str,
        payload: impl Into<Bytes>,
        qos: QoS,
        retain: bool,
    ) -> Result<ReasonCode, ClientError> {
        self.publish_message(Publish { retain, ..message(topic, payload.into(), qos) }).await
    }

    /// As [`Client::publish`], with properties.
    ///
    /// # Errors
    /// The same.
    pub async fn publish_message(&mut self, message: Publish) -> Result<ReasonCode, ClientError> {
        let Some(id) = self.start_publish(message)? else {
            self.connection.flush().await?;
            return Ok(ReasonCode::SUCCESS);
        };
        let is_mine = |event: &Event| matches!(event, Event::Acked(acked, _) if *acked == id);
        match self.wait_for(is_mine).await? {
            Event::Acked(_, reason) if reason.is_error() => Err(ClientError::Failed { what: "publish", reason }),
            Event::Acked(_, reason) => Ok(reason),
            _ => Ok(ReasonCode::SUCCESS),
        }
    }

    /// Queues a publish for the next call that waits. [`Client::next`] returns its [`Event::Acked`]. Returns the packet
    /// identifier (QoS 0: none). The caller must respect the server's Receive Maximum.
    ///
    /// # Errors
    /// The message cannot be encoded.
    pub fn start_publish(&mut self, mut message: Publish) -> Result<Option<PacketId>, ClientError> {
        message.packet_id = (message.qos != QoS::AtMostOnce).then(|| self.fresh_id());
        let id = message.packet_id;
        self.connection.send(&Packet::Publish(Box::new(message)))?;
        Ok(id)
    }

    /// Subscribes and waits for the SUBACK. Returns a reason code for each filter, in order.
    ///
    /// # Errors
    /// The connection ended, or the server refused a filter.
    pub async fn subscribe(&mut self, filters: &[(&str, QoS)]) -> Result<Vec<ReasonCode>, ClientError> {
        self.subscribe_to(filters.iter().map(|&(filter, qos)| SubscribeFilter::new(filter, qos)).collect()).await
    }

    /// As [`Client::subscribe`], with all options of the subscriptions.
    ///
    /// # Errors
    /// The same.
    pub async fn subscribe_to(&mut self, filters: Vec<SubscribeFilter>) -> Result<Vec<ReasonCode>, ClientError> {
        let packet_id = self.fresh_id();
        let packet = Subscribe { packet_id, filters, subscription_id: None, user_properties: Vec::new() };
        self.connection.send(&Packet::Subscribe(packet))?;
        self.answer(packet_id, "subscribe").await
    }

    /// Unsubscribes and waits for the UNSUBACK. Returns a reason code for each filter (3.1.1 has none).
    ///
    /// # Errors
    /// The connection ended, or the server refused a filter.
    pub async fn unsubscribe(&mut self, filters: &[&str]) -> Result<Vec<ReasonCode>, ClientError> {
        let packet_id = self.fresh_id();
        let filters = filters.iter().map(|&filter| filter.to_owned()).collect();
        self.connection.send(&Packet::Unsubscribe(Unsubscribe { packet_id, filters, user_properties: Vec::new() }))?;
        self.answer(packet_id, "unsubscribe").await
    }

    /// Waits for the next event. On a quiet connection it waits for ever and sends pings.
    ///
    /// # Errors
    /// The connection ended: [`ClientError::Disconnected`] if the server gave a reason.
    pub async fn next(&mut self) -> Result<Event, ClientError> {
        match self.waiting.pop_front() {
            Some(event) => Ok(event),
            None => self.receive().await,
        }
    }

    /// Sends a PINGREQ now. The next call that waits consumes the PINGRESP.
    ///
    /// # Errors
    /// The connection ended.
    pub async fn ping(&mut self) -> Result<(), ClientError> {
        self.connection.send(&Packet::Pingreq)?;
        self.connection.flush().await
    }

    /// Waits at most `limit` until the server has handled everything that was sent. The server answers a ping after
    /// everything that came before it. If it refuses a QoS 0 publish, it ends the connection instead.
    ///
    /// # Errors
    /// The connection ended, or there was no answer in time.
    pub async fn settle(&mut self, limit: Duration) -> Result<(), ClientError> {
        self.connection.ping()?;
        let settled = async {
            while self.connection.is_pinged() {
                let packet = self.connection.next().await?;
                let event = self.on_packet(packet)?;
                self.waiting.extend(event);
            }
            Ok(())
        };
        tokio::time::timeout(limit, settled)
            .await
            .unwrap_or(Err(ClientError::Timeout { what: "response to a ping", after: limit }))
    }

    /// Writes everything that is queued.
    ///
    /// # Errors
    /// The connection ended.
    pub async fn flush(&mut self) -> Result<(), ClientError> {
        self.connection.flush().await
    }

    /// Sends a DISCONNECT and closes the connection.
    ///
    /// # Errors
    /// The connection had already ended.
    pub async fn disconnect(mut self) -> Result<(), ClientError> {
        self.connection.send(&Packet::Disconnect(Disconnect::new(ReasonCode::NORMAL_DISCONNECTION)))?;
        self.connection.flush().await?;
        self.connection.shutdown().await
    }

    async fn answer(&mut self, id: PacketId, what: &'static str) -> Result<Vec<ReasonCode>, ClientError> {
        let is_mine = |event: &Event| matches!(event, Event::Answered(answered, _) if *answered == id);
        let Event::Answered(_, reasons) = self.wait_for(is_mine).await? else { return Ok(Vec::new()) };
        match reasons.iter().find(|reason| reason.is_error()) {
            Some(&reason) => Err(ClientError::Failed { what, reason }),
            None => Ok(reasons),
        }
    }

    async fn wait_for(&mut self, wanted: impl Fn(&Event) -> bool) -> Result<Event, ClientError> {
        loop {
            let event = self.receive().await?;
            if wanted(&event) {
                return Ok(event);
            }
            self.waiting.push_back(event);
        }
    }

    async fn receive(&mut self) -> Result<Event, ClientError> {
        loop {
            let packet = self.connection.next().await?;
            if let Some(event) = self.on_packet(packet)? {
                return Ok(event);
            }
        }
    }

    fn on_packet(&mut self, packet: Packet) -> Result<Option<Event>, ClientError> {
        match packet {
            Packet::Publish(message) => self.on_publish(message),
            Packet::Puback(ack) | Packet::Pubcomp(ack) => Ok(Some(Event::Acked(ack.packet_id, ack.reason))),
            Packet::Pubrec(ack) if ack.reason.is_error() => Ok(Some(Event::Acked(ack.packet_id, ack.reason))),
            Packet::Pubrec(ack) => self.reply(Packet::Pubrel(Ack::new(ack.packet_id, ReasonCode::SUCCESS))),
            Packet::Pubrel(ack) => {
                self.unreleased.remove(&ack.packet_id);
                self.reply(Packet::Pubcomp(Ack::new(ack.packet_id, ReasonCode::SUCCESS)))
            }
            Packet::Suback(answer) => Ok(Some(Event::Answered(answer.packet_id, answer.reasons))),
            Packet::Unsuback(answer) => Ok(Some(Event::Answered(answer.packet_id, answer.reasons))),
            Packet::Pingresp => Ok(None),
            Packet::Disconnect(end) => {
                let (text, elsewhere) = (end.properties.reason_string, end.properties.server_reference);
                Err(ClientError::Disconnected { reason: end.reason, text, elsewhere })
            }
            other => Err(ClientError::Unexpected { packet: other.packet_type() }),
        }
    }

    fn on_publish(&mut self, message: Box<Publish>) -> Result<Option<Event>, ClientError> {
        let ack = message.packet_id.map(|id| (id, Ack::new(id, ReasonCode::SUCCESS)));
        match (message.qos, ack) {
            (QoS::AtLeastOnce, Some((_, ack))) => self.connection.send(&Packet::Puback(ack))?,
            (QoS::ExactlyOnce, Some((id, ack))) => {
                self.connection.send(&Packet::Pubrec(ack))?;
                if !self.unreleased.insert(id) {
                    return Ok(None);
                }
            }
            _ => {}
        }
        Ok(Some(Event::Message(message)))
    }

    fn reply(&mut self, packet: Packet) -> Result<Option<Event>, ClientError> {
        self.connection.send(&packet)?;
        Ok(None)
    }

    /// The next packet identifier; after 65,535 comes 1.
    fn fresh_id(&mut self) -> PacketId {
        self.last_id = self.last_id.checked_add(1).unwrap_or(1);
        PacketId::new(self.last_id).unwrap_or(PacketId::MIN)
    }

    /// The protocol version of the connection.
    pub fn version(&self) -> Version {
        self.version
    }
}

/// A PUBLISH without properties.
pub fn message(topic: &str, payload: impl Into<Bytes>, qos: QoS) -> Publish {
    Publish {
        dup: false,
        qos,
        retain: false,
        topic: topic.to_owned(),
        packet_id: None,
        topic_alias: None,
        subscription_ids: Vec::new(),
        properties: Default::default(),
        payload: payload.into(),
    }
}

fn connect_packet(options: &Options) -> Connect {
    let mut connect = Connect::new(options.version, options.client_id.clone());
    connect.clean_start = options.clean_start;
    connect.keep_alive = u16::try_from(options.keep_alive.as_secs()).unwrap_or(u16::MAX);
    connect.user_name = options.user_name.clone();
    connect.password = options.password.clone().map(Bytes::from);
    connect.will = options.will.clone();
    connect.properties.session_expiry = options.session_expiry;
    ask_for_reason_codes(&mut connect);
    connect
}
