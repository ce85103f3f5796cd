//! Sends one batch of a push subscription to PostgreSQL or Kafka.

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::blocking::spawn_blocking;
use rookery_base::consensus::BoxFuture;
use rookery_edge::client::{Trust, tls_config};
use rookery_edge::outbound::Outbound;
use rookery_metadata::{Push, PushKind};
use rookery_sinks::kafka::Kafka;
use rookery_sinks::postgres::Postgres;
use rookery_sinks::{Connector, Message, Network, Rejected, Sink, Socket};

use super::Parts;
use super::destination::{Secrets, Server};
use super::message::Taken;

/// Every connection passes the rules for outgoing connections, also one to an address that Kafka has named.
struct CheckedNetwork(Arc<Outbound>);

impl Network for CheckedNetwork {
    fn connect<'a>(&'a self, host: &'a str, port: u16, is_tls: bool) -> BoxFuture<'a, Result<Box<dyn Socket>, String>> {
        Box::pin(async move {
            let stream = self.0.connect(host, port, is_tls).await.map_err(|why| why.to_string())?;
            Ok(Box::new(stream) as Box<dyn Socket>)
        })
    }
}

/// The client of one lane. It keeps its connections between batches.
#[derive(Default)]
pub(super) struct Client(Option<(Arc<Push>, Box<dyn Sink>)>);

impl Client {
    /// Returns the rejected messages, or why the destination is unavailable.
    pub async fn write(
        &mut self,
        parts: &Parts,
        push: &Arc<Push>,
        batch: &[Arc<Taken>],
    ) -> Result<Vec<Rejected>, String> {
        let sink = match self.0.take() {
            Some((opened_for, sink)) if opened_for.target == push.target => sink,
            _ => open(parts, push).await?,
        };
        let (_, sink) = self.0.insert((push.clone(), sink));
        let messages = Vec::from_iter(batch.iter().map(|taken| message(taken, push.target.destination.kind)));
        sink.write(&messages).await.map_err(|outage| outage.0)
    }
}

/// Connects, logs in, and checks the table or the topic.
pub(super) async fn try_server(parts: &Parts, push: &Push) -> Result<(), String> {
    open(parts, push).await?.check().await.map_err(|outage| outage.0)
}

async fn open(parts: &Parts, push: &Push) -> Result<Box<dyn Sink>, String> {
    let to = &push.target.destination;
    let Secrets { password, key } = Secrets::unseal(push.broker, push.target.headers.as_ref(), &parts.sealer)?;
    let server = Server::parse(&push.target.url, to, &password)?;
    let mut connector = Connector {
        network: Arc::new(CheckedNetwork(parts.outbound.clone())),
        tls: None,
        rng: parts.rng.clone(),
        clock: parts.clock.clone(),
    };
    if server.is_tls() {
        let trust = if to.ca.is_empty() { parts.trust.clone() } else { Trust::CaPem(to.ca.clone()) };
        let certificate = to.certificate.clone();
        let read = move || tls_config(&trust, (!key.is_empty()).then_some((certificate.as_str(), key.as_str())));
        let config = spawn_blocking(read).await.map_err(|why| why.to_string())?;
        connector.tls = Some(Arc::new(config.map_err(|why| why.to_string())?));
    }
    Ok(match server {
        Server::Postgres(url, table) => Box::new(Postgres::new(connector, url, table)),
        Server::Kafka { settings, .. } => Box::new(Kafka::new(connector, settings)),
    })
}

fn message(taken: &Taken, kind: PushKind) -> Message {
    Message {
        id: taken.id.0,
        time: taken.id.time(),
        topic: taken.message.topic.clone(),
        client: taken.client.clone().unwrap_or_default(),
        payload: taken.message.payload.clone(),
        headers: if kind == PushKind::Kafka { headers(taken) } else { Vec::new() },
    }
}

fn headers(taken: &Taken) -> Vec<(String, Bytes)> {
    let properties = &taken.message.properties;
    let standard = [
        ("mqtt-content-type", properties.content_type.clone().map(Bytes::from)),
        ("mqtt-response-topic", properties.response_topic.clone().map(Bytes::from)),
        ("mqtt-correlation-data", properties.correlation_data.clone()),
    ];
    let own = properties.user_properties.iter().map(|(name, value)| (name.clone(), Bytes::from(value.clone())));
    own.chain(standard.into_iter().filter_map(|(name, value)| value.map(|value| (name.to_owned(), value)))).collect()
}
