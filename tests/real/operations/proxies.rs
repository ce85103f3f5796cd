//! Clients whose broker is named by a proxy or by their listener. The proxies are the real HAProxy and nginx.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::http::StatusCode;
use futures_util::future::try_join_all;
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_edge::client::{Client, ClientError, Options, Scheme};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::dev::{Cluster, until};
use crate::harness::{Talker, free_address, get, json_of, listening, output, reconfigure, refusal, split, start};

const HOST: &str = "hello.demo.rookery.localhost";

/// Gives the broker a login server that allows everybody, but answers only while the sender has `true`. Also returns
/// the number of its requests.
async fn login_server(cluster: &Cluster) -> (watch::Sender<bool>, Arc<AtomicUsize>, JoinSet<std::io::Result<()>>) {
    let ((answers, mut open), asked) = (watch::channel(true), Arc::<AtomicUsize>::default());
    let counted = asked.clone();
    let allow = move |_body: String| async move {
        counted.fetch_add(1, Ordering::Relaxed);
        let _ = open.wait_for(|open| *open).await;
        (StatusCode::NO_CONTENT, [("cache-control", "no-store")])
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let at = listener.local_addr().expect("it is bound");
    let mut server = JoinSet::new();
    server.spawn(async move { axum::serve(listener, Router::new().fallback(allow)).await });
    json_of(cluster, &format!("broker login hello --namespace demo --ask http://{at}")).await;
    (answers, asked, server)
}

async fn log_in(cluster: &Cluster, at: SocketAddr, client: &str, password: &str) -> Result<Client, ClientError> {
    let options = Options { dial: Some(at.to_string()), ..cluster.info().options(1, Scheme::Mqtt, client, password) };
    Client::connect(&options).await.map(|(client, _)| client)
}

#[tokio::test]
#[ignore = "interop: needs HAProxy and nginx"]
async fn haproxy_passes_the_host_name_on_and_nginx_the_address() {
    let (mut cluster, [behind, haproxy, nginx]) = (start(1).await, [(); 3].map(|()| free_address()));
    let (mqtt, folder) = (cluster.info().node(1).mqtt.clone(), cluster.folder().to_owned());
    let listeners = format!("mqtt = '{mqtt}, {behind}'\nproxy = '{behind}'\nproxy_from = '127.0.0.0/8'");
    reconfigure(&mut cluster, |text| text.replace(&format!("mqtt = {mqtt:?}"), &listeners)).await;
    let _server = login_server(&cluster).await;
    let command = |line: &str| {
        let words = Vec::from_iter(line.split(' '));
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).current_dir(&folder);
        command
    };
    output(&mut command(
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=proxy -out proxy.crt -keyout proxy.crt.key",
    ))
    .await;
    let settings = format!(
        "global\n maxconn 20\nlisten mqtt\n bind {haproxy} ssl crt proxy.crt\n server a {behind} send-proxy-v2-ssl proxy-v2-options authority\n"
    );
    std::fs::write(folder.join("haproxy.cfg"), settings).expect("is written");
    let settings = format!(
        "include /etc/nginx/modules-enabled/*stream.conf; daemon off; master_process off; pid {0}/nginx.pid; events {{}}\n\
         stream {{ server {{ listen {nginx}; proxy_pass {behind}; proxy_bind 127.0.0.9; proxy_protocol on; }} }}\n",
        folder.display()
    );
    std::fs::write(folder.join("nginx.conf"), settings).expect("is written");
    let _haproxy = Talker::start(&mut command("haproxy -f haproxy.cfg"));
    let _nginx = Talker::start(command("nginx -e stderr -c").arg(folder.join("nginx.conf")));
    listening(haproxy).await;
    listening(nginx).await;

    let lamp = "import socket, ssl, sys\n\
        tls = ssl._create_unverified_context().wrap_socket(socket.create_connection(sys.argv[1:3]), server_hostname=sys.argv[3])\n\
        tls.sendall(b'\\x10\\x0d\\0\\4MQTT\\4\\2\\0\\0\\0\\1c')\n\
        print(tls.recv(4).hex())";
    let said = output(Command::new("python3").args(["-c", lamp, "127.0.0.1", &haproxy.port().to_string(), HOST])).await;
    assert_eq!(said.trim(), "20020000", "the login server was asked");

    assert_eq!(refusal(log_in(&cluster, nginx, "nameless", "secret").await), ReasonCode::BAD_CREDENTIALS);
    let refused = json_of(&cluster, "client refusals nameless").await["refusals"][0].take();
    assert_eq!(split(refused["address"].as_str().expect("an address")).0, "127.0.0.1", "not that of nginx");
}

#[tokio::test]
#[ignore = "interop: needs mosquitto"]
async fn a_default_broker_serves_logins_and_certificates_without_a_host_name() {
    const FLEET: usize = 300;
    let mut cluster = start(1).await;
    let node = cluster.info().node(1);
    let (mqtt, mqtts, http) = (node.mqtt.parse().expect("an address"), node.mqtts.clone(), node.http.clone());
    let defaults = format!("[listeners]\ndefault_broker = ['hello.demo', '{mqtts}=plugs.demo']");
    reconfigure(&mut cluster, |text| text.replace("[listeners]", &defaults)).await;
    let (answers, asked, _server) = login_server(&cluster).await;

    answers.send_replace(false);
    let names = Vec::from_iter((0..FLEET).map(|n| format!("lamp-{n}")));
    let fleet = try_join_all(names.iter().map(|name| log_in(&cluster, mqtt, name, "secret")));
    let server_wakes = async {
        let counter = "rookery_listener_handed_over_total{listener=\"listeners.mqtt\"} ";
        let count = |page: String| page.lines().find_map(|line| line.strip_prefix(counter)?.parse().ok());
        until("all have come", async || get(&http, "/metrics").await.and_then(count) >= Some(FLEET))
            .await
            .expect("in time");
        answers.send_replace(true);
    };
    tokio::join!(fleet, server_wakes).0.expect("all wait for their turn");
    log_in(&cluster, mqtt, &names[FLEET - 1], "secret").await.expect("is allowed again");
    assert_eq!(asked.load(Ordering::Relaxed), FLEET + 1, "no answer was stored");

    json_of(&cluster, "broker create other --namespace demo").await;
    let token = json_of(&cluster, "broker issue other --namespace demo --client-id o").await["o"].take();
    let _other = log_in(&cluster, mqtt, "o", token.as_str().expect("a token")).await.expect("it names its broker");
    assert_eq!(json_of(&cluster, "client describe o --broker other --namespace demo").await["state"], "connected");

    json_of(&cluster, "broker create plugs --namespace demo --auth-type MTLS").await;
    let pem =
        json_of(&cluster, "broker issue plugs --namespace demo --type MTLS --client-id plug").await["plug"].take();
    let file = cluster.folder().join("plug.pem");
    std::fs::write(&file, pem.as_str().expect("a certificate and its key")).expect("is written");
    let mut plug = Command::new("mosquitto_pub");
    plug.args(["-V", "31", "-i", "plug", "-q", "1", "-t", "t", "-n", "-h", "127.0.0.1", "-p", split(&mqtts).1]);
    output(plug.arg("--cafile").arg(&cluster.info().ca).arg("--cert").arg(&file).arg("--key").arg(&file)).await;
}
