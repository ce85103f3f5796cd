//! A password is issued through one node, and good at every node at once, until it is revoked.

use std::fmt::Write as _;

use crate::dev::until;
use rookery_broker::mqtt::codec::ReasonCode;
use serde_json::Value;

use crate::harness::{connect, ended, refusal, three};

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_password_is_good_on_every_node_until_it_is_revoked() {
    let cluster = three().await;
    let issue = |rest: &[&'static str]| {
        [&["broker", "issue", "hello", "--namespace", "demo", "--type", "PASSWORD", "--output", "json"], rest].concat()
    };
    let mut said = String::new();
    let issued = async || match cluster.cli(1, &issue(&["--client-id", "meter-7"])).await {
        Ok(text) => {
            said = text;
            true
        }
        Err(_) => false,
    };
    until("the cluster knows that every node has this release", issued).await.expect("the level rises");
    let issued: Value = serde_json::from_str(&said).expect("JSON");
    let password = issued["meter-7"].as_str().expect("a password").to_owned();
    let meter = ("meter-7".to_owned(), password.clone());
    let mut held = connect(&cluster, 3, &meter).await;
    cluster.cli(2, &["broker", "revoke", "hello", "--namespace", "demo", &password]).await.expect("revokes");
    assert_eq!(ended(&mut held).await, ReasonCode::NOT_AUTHORIZED);
    for node in cluster.nodes() {
        let refused = refusal(cluster.connect(node, "meter-7", &password).await);
        assert_eq!(refused, ReasonCode::NOT_AUTHORIZED, "node {node}");
    }

    let mut clients = String::from("Serial;client_id\r\n1;=1+1\r\n");
    (0..150).for_each(|n| write!(clients, "{n};dev-{n}\r\n").expect("a string has room"));
    std::fs::write(cluster.folder().join("in.csv"), clients).expect("a new file");
    cluster.cli(2, &issue(&["--csv-in", "in.csv", "--csv-out", "out.csv"])).await.expect("issues");
    let issued = std::fs::read_to_string(cluster.folder().join("out.csv")).expect("it was written");
    let lines: Vec<&str> = issued.lines().collect();
    assert!(lines.len() == 152 && lines[1].starts_with("'=1+1,"), "{issued}");
    for (node, line) in [(1, lines[1]), (3, lines[151])] {
        let mut cells = line.trim_start_matches('\'').split(',');
        let (client, password) = (cells.next().unwrap_or_default(), cells.next().unwrap_or_default());
        connect(&cluster, node, &(client.to_owned(), password.to_owned())).await;
    }
}
