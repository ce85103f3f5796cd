//! Links to mocks of two cloud services. Each mock has the habits that its service's documents describe:
//! the page "MQTT" of AWS IoT Core's developer guide, and the page on the MQTT features of Azure Event Grid.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::BytesMut;
use parking_lot::Mutex;
use rookery_broker::mqtt::codec::{
    Ack, Connack, Connect, MAX_PACKET, Packet, Publish, QoS, ReasonCode, Sender, Suback, Version, decode, encode, split,
};
use rookery_edge::client::message;
use rookery_net::pki::crypto_provider;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::{cli, gets, publish, shows, subscribed};
use crate::dev::{Cluster, until};
use crate::harness::{connect, credentials, start};

const ALPN: &str = "x-amzn-mqtt-ca";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Service {
    Aws,
    Azure,
}

/// A server whose policy allows the topics below `site/`, but not `site/forbidden`.
struct Mock {
    service: Service,
    /// It closes the connection at so many further publishes.
    failures: AtomicU32,
    /// The topics and payloads of the messages that it has accepted.
    received: Mutex<Vec<String>>,
}

impl Mock {
    /// Serves until `tasks` is dropped. Returns the options of a link to it.
    async fn start(service: Service, cluster: &Cluster, tasks: &mut JoinSet<()>) -> (Arc<Self>, String) {
        let [server, client] =
            ["127.0.0.1", "site"].map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).expect("is made"));
        for (file, pem) in [
            ("ca.pem", server.cert.pem()),
            ("cert.pem", client.cert.pem()),
            ("key.pem", client.signing_key.serialize_pem()),
        ] {
            std::fs::write(cluster.folder().join(format!("mock-{file}")), pem).expect("is written");
        }
        let mut roots = RootCertStore::empty();
        roots.add(client.cert.der().clone()).expect("is valid");
        let provider = Arc::new(crypto_provider());
        let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build();
        let key = PrivatePkcs8KeyDer::from(server.signing_key.serialize_der());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("are supported")
            .with_client_cert_verifier(clients.expect("has a root"))
            .with_single_cert(vec![server.cert.der().clone()], key.into())
            .expect("is valid");
        config.alpn_protocols = vec![ALPN.into()];
        let tls = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let at = listener.local_addr().expect("is bound");
        let mock = Arc::new(Self { service, failures: AtomicU32::new(0), received: Mutex::default() });
        let serving = mock.clone();
        tasks.spawn(async move {
            // A link has one connection at a time.
            while let Ok((tcp, _)) = listener.accept().await {
                serving.serve(&tls, tcp).await;
            }
        });
        let files = "--ca mock-ca.pem --cert mock-cert.pem --key mock-key.pem";
        (mock, format!("--filter site/# --direction both --to mqtts://{at} {files}"))
    }

    async fn serve(&self, tls: &TlsAcceptor, tcp: TcpStream) -> Option<()> {
        let mut stream = tls.accept(tcp).await.ok()?;
        if self.service == Service::Aws && stream.get_ref().1.alpn_protocol() != Some(ALPN.as_bytes()) {
            return None;
        }
        let (mut input, mut version) = (BytesMut::new(), None);
        loop {
            while let Some(frame) = split(&input, MAX_PACKET).expect("is a packet") {
                let bytes = input.split_to(frame.total);
                let packet = decode(version, Sender::Client, frame.first_byte, frame.body(&bytes)).expect("is valid");
                version = Some(Version::V5);
                let mut output = BytesMut::new();
                let Some(answers) = self.answers(packet) else {
                    // A reset could discard acknowledgements, and the link would rightly repeat those messages.
                    stream.shutdown().await.ok()?;
                    return tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.ok().map(drop);
                };
                for answer in answers {
                    encode(&answer, Version::V5, &mut output).expect("is valid");
                }
                stream.write_all(&output).await.ok()?;
            }
            if stream.read_buf(&mut input).await.ok()? == 0 {
                return None;
            }
        }
    }

    /// `None` closes the connection.
    fn answers(&self, packet: Packet) -> Option<Vec<Packet>> {
        match packet {
            Packet::Connect(connect) => Some(vec![Packet::Connack(Box::new(self.connack(&connect)))]),
            Packet::Pingreq => Some(vec![Packet::Pingresp]),
            Packet::Publish(publish) => self.on_publish(&publish),
            Packet::Subscribe(it) if it.filters[0].qos == QoS::ExactlyOnce => Some(Vec::new()),
            Packet::Subscribe(it) if it.subscription_id.is_none() => {
                let reasons = vec![ReasonCode::GRANTED_QOS_1];
                let granted = Packet::Suback(Suback { packet_id: it.packet_id, reasons, properties: <_>::default() });
                Some(vec![granted, Packet::Publish(Box::new(message("site/down", "0", QoS::AtMostOnce)))])
            }
            _ => None,
        }
    }

    fn connack(&self, connect: &Connect) -> Connack {
        if self.service == Service::Azure {
            if !connect.properties.user_properties.is_empty() {
                return Connack::new(false, ReasonCode::IMPLEMENTATION_SPECIFIC);
            }
            if connect.user_name.is_none() {
                return Connack::new(false, ReasonCode::NOT_AUTHORIZED);
            }
        }
        let mut connack = Connack::new(!connect.clean_start, ReasonCode::SUCCESS);
        let said = &mut connack.properties;
        said.maximum_qos = Some(QoS::AtLeastOnce);
        said.subscription_ids_available = Some(false);
        said.session_expiry = Some(3600);
        said.maximum_packet_size = NonZeroU32::new(if self.service == Service::Aws { 128 << 10 } else { 512 << 10 });
        connack
    }

    fn on_publish(&self, publish: &Publish) -> Option<Vec<Packet>> {
        if self.failures.load(Ordering::Relaxed) > 0 {
            self.failures.fetch_sub(1, Ordering::Relaxed);
            return None;
        }
        let is_allowed = publish.topic.starts_with("site/") && publish.topic != "site/forbidden";
        if publish.qos == QoS::ExactlyOnce || !is_allowed && self.service == Service::Aws {
            return None;
        }
        if is_allowed && publish.topic != "site/state" {
            self.received.lock().push(format!("{} {}", publish.topic, String::from_utf8_lossy(&publish.payload)));
        }
        let reason = if is_allowed { ReasonCode::SUCCESS } else { ReasonCode::NOT_AUTHORIZED };
        Some(Vec::from_iter(publish.packet_id.map(|id| Packet::Puback(Ack::new(id, reason)))))
    }
}

/// The link must adapt to the mock, outlast `failures` in order, and set aside the forbidden message.
async fn works_with(service: Service, options: &str, failures: u32) {
    let (cluster, mut tasks) = (start(1).await, JoinSet::new());
    let (mock, to) = Mock::start(service, &cluster, &mut tasks).await;
    let mut reader = subscribed(connect(&cluster, 1, &credentials(&cluster)[0]).await, "site/down").await;
    let made = cli(&cluster, &format!("link create cloud {to} {options}")).await;
    assert!(made["granted_qos"] == 1 && made["warnings"].to_string().contains("3600 s"), "{made}");
    gets(&mut reader, "site/down", 0..1).await;

    // With a backlog, the mock acknowledges some messages just before it closes. These must not come again.
    cli(&cluster, "link pause cloud").await;
    shows(&cluster, "cloud", "state", "paused").await;
    let mut writer = connect(&cluster, 1, &credentials(&cluster)[1]).await;
    publish(&mut writer, "site/first", 0..1).await;
    publish(&mut writer, "site/up", 0..1).await;
    publish(&mut writer, "site/forbidden", 0..1).await;
    writer.publish("site/large", vec![0; 600 << 10], QoS::AtLeastOnce, false).await.expect("is taken");
    publish(&mut writer, "site/up", 1..50).await;
    mock.failures.store(failures, Ordering::Relaxed);
    cli(&cluster, "link resume cloud").await;
    until("all have arrived", async || mock.received.lock().len() > 50).await.expect("in time");
    let sent = ["site/first 0".to_owned()].into_iter().chain((0..50).map(|number| format!("site/up {number}")));
    assert_eq!(*mock.received.lock(), Vec::from_iter(sent));
    shows(&cluster, "cloud", "dead_letters", 2).await;
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_link_works_with_a_mock_of_aws_iot_core() {
    works_with(Service::Aws, &format!("--alpn {ALPN} --state-topic site/state"), 0).await;
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_link_works_with_a_mock_of_azure_event_grid() {
    // The outage ends where the link would send a later message to test the server.
    works_with(Service::Azure, "--user site", 4).await;
}
