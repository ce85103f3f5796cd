//! A scripted MQTT server, for tests.
#![expect(clippy::unwrap_used, reason = "only tests run this")]

use std::pin::Pin;

use bytes::BytesMut;
use rookery_broker::mqtt::codec::{
    Connack, Connect, MAX_PACKET, Packet, ReasonCode, Sender, Version, decode, encode, split,
};
use rookery_net::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::Options;

/// A server for one client, whose packets and answers the test decides.
pub struct Script {
    pub stream: Pin<Box<dyn Stream>>,
    input: BytesMut,
    version: Option<Version>,
}

impl Script {
    pub async fn listen() -> (TcpListener, Options) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("mqtt://{}", listener.local_addr().unwrap());
        (listener, Options::new(url.parse().unwrap()))
    }

    pub async fn accept(listener: TcpListener) -> (Self, Connect) {
        Self::accept_on(Box::pin(listener.accept().await.unwrap().0)).await
    }

    pub async fn accept_on(stream: Pin<Box<dyn Stream>>) -> (Self, Connect) {
        let mut script = Self { stream, input: BytesMut::new(), version: None };
        let Packet::Connect(connect) = script.expect().await else { panic!("no connect") };
        script.version = Some(connect.version);
        (script, *connect)
    }

    pub async fn expect(&mut self) -> Packet {
        loop {
            if let Some(frame) = split(&self.input, MAX_PACKET).unwrap() {
                let bytes = self.input.split_to(frame.total);
                return decode(self.version, Sender::Client, frame.first_byte, frame.body(&bytes)).unwrap();
            }
            assert_ne!(self.stream.read_buf(&mut self.input).await.unwrap(), 0);
        }
    }

    pub async fn send(&mut self, packet: Packet) {
        let mut out = BytesMut::new();
        encode(&packet, self.version.unwrap(), &mut out).unwrap();
        self.stream.write_all(&out).await.unwrap();
        self.stream.flush().await.unwrap();
    }

    pub async fn welcome(&mut self) {
        self.send(Packet::Connack(Box::new(Connack::new(false, ReasonCode::SUCCESS)))).await;
    }
}
