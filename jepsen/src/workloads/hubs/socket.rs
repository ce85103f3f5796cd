//! One WebSocket to a hub, with JSON or MQTT inside. An error is the reason why the socket has ended.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use bytes::BytesMut;
use futures_util::{SinkExt, StreamExt};
use rookery_check::history::Message;
use rookery_check::history::hubs::{Permission, Protocol};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, WebSocketConfig};
use tokio_tungstenite::tungstenite::{ClientRequestBuilder, Message as Frame};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

use super::service::name;
use crate::mqtt::parse_payload;
use crate::mqtt::wire::{self, Connect, Packet, Publish, Version};

const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const NOT_AUTHORIZED: u8 = 0x87;

/// What the hub says.
pub enum Heard {
    /// The system message `connected`.
    Connected {
        id: String,
        token: String,
    },
    Connack {
        session_present: bool,
    },
    /// `number` is its `sequenceId` or its packet identifier.
    Message {
        message: Message,
        number: Option<u64>,
    },
    Answer {
        request: u16,
        is_allowed: bool,
    },
    /// Close code 1008.
    Refused(String),
    /// A pong, or an answer that says nothing about permissions.
    Other,
}

pub struct Socket {
    stream: WebSocketStream<TcpStream>,
    /// `None` for JSON.
    version: Option<Version>,
    input: BytesMut,
    /// The text of the system message `disconnected`.
    farewell: String,
}

impl Socket {
    /// Opens the WebSocket. An MQTT client also sends its CONNECT.
    pub async fn open(address: &str, path: &str, protocol: Protocol, client: &str) -> Result<Self> {
        let (subprotocol, version) = match protocol {
            Protocol::Reliable => ("json.reliable.webpubsub.azure.v1", None),
            Protocol::Plain => ("json.webpubsub.azure.v1", None),
            Protocol::Mqtt5 => ("mqtt", Some(Version::V5)),
            Protocol::Mqtt311 => ("mqtt", Some(Version::V311)),
        };
        let tcp = timeout(DIAL_TIMEOUT, TcpStream::connect(address)).await??;
        tcp.set_nodelay(true)?;
        let request =
            ClientRequestBuilder::new(format!("ws://{address}{path}").parse()?).with_sub_protocol(subprotocol);
        let config = WebSocketConfig::default().read_buffer_size(1024);
        let (stream, _) = client_async_with_config(request, tcp, Some(config)).await?;
        let mut socket = Self { stream, version, input: BytesMut::new(), farewell: String::new() };
        if let Some(version) = version {
            let connect = Connect { client, token: Some(""), persistent: true, keep_alive: 60, will: None };
            let bytes = wire::connect(version, connect).map_err(|error| anyhow!("{error}"))?;
            socket.stream.send(Frame::binary(bytes)).await?;
        }
        Ok(socket)
    }

    async fn send(&mut self, json: Value, packet: Packet) {
        let frame = self.version.map_or_else(
            || Frame::text(json.to_string()),
            |version| {
                let mut bytes = BytesMut::new();
                wire::write(version, packet, &mut bytes).expect("the client makes only valid packets");
                Frame::binary(bytes)
            },
        );
        // After a failed write there may still be a close code to read. The read fails after that.
        let _ = self.stream.send(frame).await;
    }

    pub async fn ping(&mut self) {
        self.send(json!({"type": "ping"}), Packet::Ping).await;
    }

    pub async fn acknowledge(&mut self, number: u64) {
        self.send(json!({"type": "sequenceAck", "sequenceId": number}), Packet::Puback(number as u16, 0)).await;
    }

    /// Makes a request that needs the permission.
    pub async fn ask(&mut self, id: u16, permission: Permission) {
        let topic = name(permission).to_owned();
        let (json, packet) = match permission {
            Permission::Join => {
                (json!({"type": "joinGroup", "group": topic, "ackId": id}), Packet::Subscribe(id, topic, 1))
            }
            Permission::Send => (
                json!({"type": "sendToGroup", "group": topic, "ackId": id, "data": 0}),
                Packet::Publish(Publish {
                    id,
                    topic,
                    payload: "0".into(),
                    qos: 1,
                    retain: false,
                    dup: false,
                    expiry: None,
                }),
            ),
        };
        self.send(json, packet).await;
    }

    /// Sends a close code, and waits a moment for the node's own. Unread bytes would reset the TCP connection.
    pub async fn close(mut self, code: u16) {
        let _ = self.stream.close(Some(CloseFrame { code: code.into(), reason: "".into() })).await;
        let _ = timeout(DIAL_TIMEOUT, async { while let Some(Ok(_)) = self.stream.next().await {} }).await;
    }

    /// It may be cancelled at any time.
    pub async fn hear(&mut self) -> Result<Heard> {
        loop {
            if let Some(version) = self.version
                && let Some(packet) = wire::read(version, &mut self.input).map_err(|error| anyhow!("{error}"))?
            {
                return of_packet(packet);
            }
            match self.stream.next().await.context("closed")?? {
                Frame::Binary(bytes) => self.input.extend_from_slice(&bytes),
                Frame::Text(text) => match serde_json::from_str::<Value>(&text)? {
                    frame if frame["event"] == "disconnected" => self.farewell = frame["message"].to_string(),
                    frame => return Ok(of_json(&frame)),
                },
                Frame::Close(Some(CloseFrame { code, reason })) => {
                    let why = format!("{code} {}", if reason.is_empty() { &self.farewell } else { reason.as_str() });
                    let is_final = code == CloseCode::Policy && self.version.is_none();
                    return if is_final { Ok(Heard::Refused(why)) } else { Err(anyhow!(why)) };
                }
                _ => {}
            }
        }
    }
}

fn of_packet(packet: Packet) -> Result<Heard> {
    Ok(match packet {
        Packet::Connack { code: 0, session_present, .. } => Heard::Connack { session_present },
        Packet::Connack { code, reason, .. } => bail!("CONNACK {code:#x} {reason}"),
        Packet::Disconnect(code) => bail!("DISCONNECT {code:#x}"),
        Packet::Publish(it) => {
            Heard::Message { message: parse_payload(&it.payload).0, number: (it.qos > 0).then_some(it.id.into()) }
        }
        Packet::Puback(request, code) | Packet::Suback(request, code) if code < 0x80 || code == NOT_AUTHORIZED => {
            Heard::Answer { request, is_allowed: code < 0x80 }
        }
        _ => Heard::Other,
    })
}

fn of_json(frame: &Value) -> Heard {
    let text = |name: &str| frame[name].as_str().unwrap_or_default();
    match text("type") {
        "system" => {
            Heard::Connected { id: text("connectionId").to_owned(), token: text("reconnectionToken").to_owned() }
        }
        "message" => {
            Heard::Message { message: text("data").parse().unwrap_or(0), number: frame["sequenceId"].as_u64() }
        }
        "ack" if frame["success"] == true || frame["error"]["name"] == "Forbidden" => {
            Heard::Answer { request: frame["ackId"].as_u64().unwrap_or(0) as u16, is_allowed: frame["success"] == true }
        }
        _ => Heard::Other,
    }
}
