//! P2: a request whose body arrives after the revocation of its credential is refused, at every entrance.

use rookery_base::clock::{Clock as _, SystemClock};
use rookery_webpubsub::token::{Identity, Key, issue};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::dev::{Cluster, DEADLINE, until};
use crate::harness::{credentials, start};

/// A request of which the node has read the head, and waits for the body.
struct Begun(BufReader<TcpStream>, &'static str);

impl Begun {
    async fn new(at: &str, path: &str, secret: &str, body: &'static str) -> Self {
        let mut begun = Self(BufReader::new(TcpStream::connect(at).await.expect("connects")), body);
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: {at}\r\nAuthorization: Bearer {secret}\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\nExpect: 100-continue\r\n\r\n",
            body.len()
        );
        assert_eq!(begun.send(&head).await, 100, "{path}");
        begun
    }

    async fn finish(mut self) -> u16 {
        self.send(self.1).await
    }

    /// Returns the status of the next answer.
    async fn send(&mut self, text: &str) -> u16 {
        self.0.write_all(text.as_bytes()).await.expect("is sent");
        let mut line = String::new();
        while !line.starts_with("HTTP/") {
            line.clear();
            let read = tokio::time::timeout(DEADLINE, self.0.read_line(&mut line)).await;
            assert!(read.expect("answers in time").expect("is read") > 0, "the node has closed the connection");
        }
        line[9..12].parse().expect("a status")
    }
}

async fn cli(cluster: &Cluster, words: &str) -> Value {
    let words = format!("{words} --output json");
    serde_json::from_str(&cluster.cli(1, &words.split(' ').collect::<Vec<_>>()).await.expect("succeeds")).expect("JSON")
}

#[tokio::test]
async fn a_request_that_began_before_a_revocation_is_refused_after_it() {
    let cluster = start(1).await;
    let has_hub = async || cluster.cli(1, &["hub", "create", "chat"]).await.is_ok();
    until("hubs can be created", has_hub).await.expect("the level rises");
    let text = |value: Value, field: &str| value[field].as_str().expect("a text").to_owned();
    let (client, token) = credentials(&cluster).remove(0);
    let api = text(cli(&cluster, "token create program").await, "token");
    let key = text(cli(&cluster, "ingest create sales --broker hello --namespace demo").await, "api_key");
    let connection = text(cli(&cluster, "hub key show chat").await, "connection_string");
    let hub_key = connection.split(';').find_map(|part| part.strip_prefix("AccessKey=")).expect("a key");

    let (node, account) = (cluster.info().node(1), &cluster.info().account);
    let signed = |path: &str| {
        let (key, url) = (Key::new(hub_key.as_bytes()), format!("http://{}{path}", node.ws));
        issue(&key, &url, &Identity::default(), SystemClock.wall().seconds(), 10)
    };
    let brokers = format!("/client/v4/accounts/{account}/pubsub/namespaces/demo/brokers");
    let of_program = format!("{brokers}/hello/publish/a");
    let hub = ["/:send", "/groups/g/:send", "/:generateToken"]
        .map(|call| format!("/api/hubs/chat{call}?api-version=2024-12-01"));
    // With the status while the credential is valid, and afterwards.
    let requests = [
        (&node.rest, "/publish/a", token.clone(), "1", 200, 403),
        (&node.rest, "/publish", token.clone(), r#"{"topic": "a"}"#, 200, 403),
        (&node.rest, "/request/a", token, "1", 404, 403),
        (&node.rest, &of_program, api.clone(), "1", 200, 403),
        (&node.rest, &brokers, api, r#"{"name": "new"}"#, 200, 403),
        (&node.rest, "/ingest", key.clone(), "1", 202, 401),
        (&node.ws, &hub[0], signed(&hub[0]), "1", 202, 401),
        (&node.ws, &hub[1], signed(&hub[1]), "1", 202, 401),
        (&node.ws, &hub[2], signed(&hub[2]), "1", 200, 401),
    ];
    let mut begun = Vec::new();
    for (at, path, secret, body, valid, _) in &requests {
        assert_eq!(Begun::new(at, path, secret, body).await.finish().await, *valid, "{path}");
        begun.push(Begun::new(at, path, secret, body).await);
    }
    let revocations = [
        format!("broker revoke hello --namespace demo {client}"),
        "token revoke program".to_owned(),
        format!("ingest key delete sales {key} --broker hello --namespace demo"),
        "hub key regenerate chat --key primary".to_owned(),
    ];
    futures_util::future::join_all(revocations.iter().map(|words| cli(&cluster, words))).await;
    let mut statuses = Vec::new();
    for (request, (_, path, ..)) in begun.into_iter().zip(&requests) {
        statuses.push((*path, request.finish().await));
    }
    assert_eq!(statuses, requests.map(|(_, path, .., revoked)| (path, revoked)));
}
