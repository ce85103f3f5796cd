//! Server certificates and host names: which one each port serves, their expiry, and custom domains.

mod acme;
mod rotation;
mod shared_port;

use std::fs;
use std::path::Path;
use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::rng::SystemRng;
use rookery_broker::mqtt::codec::QoS;
use rookery_edge::client::{Client, ClientError, Scheme};
use rookery_net::pki::testing::{CLUSTER, ca, now};
use rookery_net::pki::{ClusterCa, crypto_provider, install_crypto, validities_in};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio_rustls::TlsConnector;

use crate::dev::{Cluster, DEADLINE, until};
use crate::harness::{PROGRAM, get, json_of, next_message, output, reconfigure, refusal, split, start, three};

const DAY_MS: u64 = 86_400_000;

fn trusting(bundle: &str) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(bundle.as_bytes()).flatten());
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
    builder.with_safe_default_protocol_versions().expect("versions").with_root_certificates(roots).with_no_client_auth()
}

/// The certificate at `address`, if a client that trusts `bundle` accepts it for `name`.
async fn verified(address: &str, name: &str, bundle: &str) -> Option<CertificateDer<'static>> {
    let socket = TcpStream::connect(address).await.expect("connects");
    let name = ServerName::try_from(name.to_owned()).expect("a name");
    let stream = TlsConnector::from(Arc::new(trusting(bundle))).connect(name, socket).await.ok()?;
    stream.get_ref().1.peer_certificates()?.first().cloned()
}

/// Writes `STEM.crt` and `STEM.key`, which are valid for 30 days from `at`. Returns the expiry.
fn write_pair(stem: &Path, ca: &ClusterCa, names: &[&str], at: UnixMillis) -> UnixMillis {
    let names: Vec<_> = names.iter().map(ToString::to_string).collect();
    let issued = ca.issue_server_cert(&names, at, &SystemRng).expect("is signed");
    fs::write(stem.with_extension("key"), issued.key_pem).expect("is written");
    fs::write(stem.with_extension("crt"), &issued.chain_pem).expect("is written");
    validities_in(&issued.chain_pem).next().expect("has dates").until
}

/// Restarts node 1 with further lines in these sections of its configuration.
async fn configure(cluster: &mut Cluster, lines: &[(&str, &str)]) {
    let add = |text: String, (section, line): &(&str, &str)| {
        text.replace(&format!("[{section}]\n"), &format!("[{section}]\n{line}\n"))
    };
    reconfigure(cluster, |text| lines.iter().fold(text.to_owned(), add)).await;
}

fn cluster_ca(cluster: &Cluster) -> String {
    fs::read_to_string(&cluster.info().ca).expect("reads")
}

async fn error_of(cluster: &Cluster, words: &str) -> String {
    cluster.cli(1, &Vec::from_iter(words.split(' '))).await.expect_err(words).to_string()
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn each_port_chooses_its_certificate_by_name_and_reports_the_expiry() {
    let mut cluster = start(1).await;
    let node = cluster.info().node(1).clone();
    let generated = cluster_ca(&cluster);
    assert!(verified(&node.mqtts, "rookery.localhost", &generated).await.is_some(), "the cluster's domain");
    json_of(&cluster, "broker update hello --namespace demo --auth-type MTLS_OR_TOKEN --client-ca own").await;

    let public = ca(CLUSTER);
    let directory = cluster.folder().join("tls");
    let default = cluster.folder().join("default");
    fs::create_dir(&directory).unwrap();
    write_pair(&default, &public, &["*.example.com", "localhost"], now());
    let expiry = write_pair(&directory.join("org"), &public, &["example.org"], UnixMillis(now().0 - 28 * DAY_MS));
    write_pair(&directory.join("unused-old"), &public, &["example.org"], UnixMillis(now().0 - 40 * DAY_MS));
    write_pair(&directory.join("unused-next"), &public, &["example.org"], UnixMillis(now().0 + DAY_MS));
    fs::write(directory.join("lonely.key"), "").unwrap();
    let files = format!("tls_dir = {directory:?}\ntls_cert = '{0}.crt'\ntls_key = '{0}.key'", default.display());
    let lines = [
        ("listeners", &*files),
        ("api", "tls = 'on'\nnames = 'api.example.com'"),
        ("node", "names = 'lb.test, 192.0.2.7'"),
    ];
    configure(&mut cluster, &lines).await;

    for port in [&node.mqtts, &node.wss, &node.rest, &node.grpc] {
        for name in ["mqtt.example.com", "example.org"] {
            assert!(verified(port, name, public.cert_pem()).await.is_some(), "{name} at {port}");
        }
        for name in ["lb.test", "hello.demo.rookery.localhost"] {
            assert!(verified(port, name, &generated).await.is_some(), "{name} at {port}");
        }
    }
    for port in [&node.rest, &node.grpc] {
        for name in ["localhost", "127.0.0.1", "192.0.2.7", "api.example.com", "rookery.localhost"] {
            assert!(verified(port, name, &generated).await.is_some(), "{name} at {port}");
        }
    }

    let data = cluster.folder().join("node-1");
    let status = async || output(Command::new(PROGRAM).args(["cluster", "status", "--data-dir"]).arg(&data)).await;
    let said = status().await;
    assert!(said.contains("org.crt expires at") && said.contains("lonely.crt: No such file"), "{said}");
    assert!(!said.contains("default.crt") && !said.contains("unused-"), "{said}");
    let metrics = get(&node.http, "/metrics").await.unwrap();
    assert!(!metrics.contains("unused-"));
    let file = format!("kind=\"file\",name={:?}", directory.join("org.crt"));
    for line in [
        &format!("expiry_timestamp_seconds{{{file}}} {}", expiry.seconds()),
        &format!("expiring{{{file}}} 1"),
        r#"expiring{kind="cluster_ca",name="pki/ca.crt"} 0"#,
        r#"expiring{kind="node",name="pki/node.crt"} 0"#,
        r#"expiring{kind="client_ca",name="demo/hello"} 0"#,
    ] {
        assert!(metrics.contains(&format!("rookery_certificate_{line}\n")), "{line}");
    }

    write_pair(&directory.join("org"), &public, &["example.org"], now());
    write_pair(&directory.join("lonely"), &public, &["example.net"], now());
    until("the warnings end", async || !status().await.contains("certificate")).await.unwrap();
    assert!(verified(&node.rest, "example.net", public.cert_pem()).await.is_some());

    // Certificates are backdated by an hour, so these become valid within seconds.
    let (next, soon) = (ca(CLUSTER), UnixMillis(now().0 + 3_608_000));
    write_pair(&directory.join("next"), &next, &["example.org"], UnixMillis(soon.0 + 3000));
    write_pair(&directory.join("lonely"), &next, &["example.net"], soon);
    let both = format!("{}{}", public.cert_pem(), next.cert_pem());
    for name in ["example.net", "example.org"] {
        let has_switched = async || {
            assert!(verified(&node.mqtts, name, &both).await.is_some(), "{name} has no valid certificate");
            verified(&node.mqtts, name, public.cert_pem()).await.is_none()
        };
        until("the next certificate is served", has_switched).await.unwrap();
    }

    configure(&mut cluster, &[("api", "prefer_certificate = 'operator'")]).await;
    assert!(verified(&node.rest, "localhost", public.cert_pem()).await.is_some());
    status().await;
}

/// Connects as the user `meter`, whose password does not identify a broker.
async fn meter(cluster: &Cluster, url: &str, address: &str) -> Result<Client, ClientError> {
    let mut options = cluster.info().options(1, Scheme::Mqtts, "meter", "a long password");
    options.url = url.parse().expect("a URL");
    options.dial = Some(address.to_owned());
    options.user_name = Some("meter".to_owned());
    Ok(Client::connect(&options).await?.0)
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_custom_domain_serves_websockets_and_http_on_one_port() {
    install_crypto();
    let mut cluster = start(1).await;
    let node = cluster.info().node(1).clone();
    assert!(get(&node.ws, "/v1/status").await.unwrap().starts_with("HTTP/1.1 404"), "it is off by default");
    let lines = [
        ("listeners", "serve_http = 'on'\ndefault_broker = 'hello.demo'"),
        ("node", "names = 'lb.test'"),
        ("api", "names = 'api.test'"),
    ];
    configure(&mut cluster, &lines).await;
    fs::write(cluster.folder().join("password"), "a long password").unwrap();
    json_of(&cluster, "namespace create acme").await;
    json_of(&cluster, "broker create main --namespace acme").await;
    let broker = "--broker main --namespace acme";
    json_of(&cluster, &format!("user create meter {broker} --password-file password --subscribe #")).await;
    refusal(meter(&cluster, "ws://iot.acme.test", &node.ws).await);

    let added = json_of(&cluster, "broker add-domain main IoT.acme.test. --namespace acme").await;
    assert_eq!(added["domains"][0], "iot.acme.test");
    let tenant =
        cluster.cli(1, &["token", "create", "tenant", "--role", "admin", "--namespace", "demo"]).await.unwrap();
    for (domain, reason) in [
        ("iot.acme.test", "belongs to another broker"),
        ("main.acme.rookery.localhost", "must be outside"),
        ("localhost", "a name of a node"),
        ("LB.test.", "a name of a node"),
        ("api.test", "a name of a node"),
        ("*.acme.test", "wildcard"),
        ("192.0.2.7", "IP address"),
        (&format!("new.acme.test --api-token {}", tenant.trim()), "not the whole cluster"),
    ] {
        let said = error_of(&cluster, &format!("broker add-domain --namespace demo hello {domain}")).await;
        assert!(said.contains(reason), "{said}");
    }
    meter(&cluster, "mqtts://iot.acme.test", &node.mqtts).await.unwrap().disconnect().await.unwrap();
    let mut subscriber = meter(&cluster, "wss://iot.acme.test", &node.wss).await.unwrap();
    subscriber.subscribe(&[("news", QoS::AtMostOnce)]).await.unwrap();

    let http =
        reqwest::Client::builder().no_proxy().timeout(DEADLINE).resolve("iot.acme.test", node.wss.parse().unwrap());
    let http = http.tls_backend_preconfigured(trusting(&cluster_ca(&cluster))).build().unwrap();
    let url = |path| format!("https://iot.acme.test:{}{path}", split(&node.wss).1);
    let token = fs::read_to_string(&cluster.info().api_token_file).unwrap();
    let ingest = json_of(&cluster, &format!("ingest create readings {broker}")).await;
    let send = async |key| http.post(url("/ingest")).header("x-api-key", key).body("{}").send().await.unwrap().status();
    assert_eq!(send("wrong").await, 401);
    assert!(send(ingest["api_key"].as_str().unwrap()).await.is_success());
    for path in ["/client/v4/accounts", "/console/"] {
        let published = http.post(url("/publish/news")).bearer_auth(token.trim()).body("hi").send().await.unwrap();
        published.error_for_status().unwrap().text().await.unwrap();
        assert_eq!(next_message(&mut subscriber).await.1, "hi");
        for connection in ["reused", "new"] {
            let response = http.get(url(path)).bearer_auth(token.trim()).send().await.unwrap();
            assert_eq!(response.status(), 404, "{path} on a {connection} connection");
        }
    }
    assert!(get(&node.ws, "/socket.io/").await.unwrap().contains("Web PubSub"), "hubs keep their paths");

    json_of(&cluster, "broker remove-domain main iot.acme.test --namespace acme").await;
    refusal(meter(&cluster, "ws://iot.acme.test", &node.ws).await);
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn the_name_of_another_node_is_no_custom_domain() {
    let mut cluster = three().await;
    json_of(&cluster, "broker add-domain hello early.test --namespace demo").await;
    configure(&mut cluster, &[("node", "names = 'lb.test, early.test'")]).await;
    let warns = async || json_of(&cluster, "cluster status").await.to_string().contains("early.test is in node.names");
    until("the status warns", warns).await.unwrap();
    let refused = cluster.cli(2, &["broker", "add-domain", "hello", "lb.test", "--namespace", "demo"]).await;
    assert!(refused.unwrap_err().to_string().contains("a name of a node"));
}
