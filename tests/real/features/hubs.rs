//! Hubs, with the public packages of Azure Web PubSub. Most tests are in tests/clients/azure.

use std::process::Stdio;

use crate::dev::{Cluster, DEADLINE, until};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

use crate::harness::{PROGRAM, json_of, reconfigure, script, start, three, tool};

#[tokio::test]
#[ignore = "interop: needs Azure's SDKs"]
async fn programs_for_azure_work_with_three_nodes() {
    run_script(&*three().await, "azure/all.js").await;
}

#[tokio::test]
#[ignore = "cluster: restarts a node, and opens hundreds of connections"]
async fn requests_that_wait_for_the_connect_handler_stay_within_the_budget() {
    let mut cluster = start(1).await;
    reconfigure(&mut cluster, |text| format!("{text}\n[limits]\nclient_mib = 16\n")).await;
    let has_hub = async || cluster.cli(1, &["hub", "create", "chat", "--anonymous"]).await.is_ok();
    until("hubs can be created", has_hub).await.expect("the level rises");
    let silent = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/", silent.local_addr().expect("is bound"));
    json_of(&cluster, &format!("hub handler set chat --name silent --url {url} --system-events connect")).await;

    let at = &cluster.info().node(1).ws;
    let request = format!(
        "GET /client/hubs/chat HTTP/1.1\r\nHost: {at}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\nCookie: {}\r\n\r\n",
        "x".repeat(12 << 10)
    );
    let connect = async || {
        let (mut socket, mut status) = (TcpStream::connect(at).await?, [0; 12]);
        socket.write_all(request.as_bytes()).await?;
        socket.read_exact(&mut status).await.map(|_| status)
    };
    let mut answers = FuturesUnordered::from_iter((0..350).map(|_| connect()));
    let first = tokio::time::timeout(DEADLINE, answers.next()).await.expect("in time").expect("some");
    assert_eq!(&first.expect("is answered"), b"HTTP/1.1 503");
    let refusals = json_of(&cluster, "hub refusals chat").await.to_string();
    assert!(refusals.contains("the hub has used up its memory"), "{refusals}");
}

/// Runs the tests in a script that uses `azure/support.js`.
pub(super) async fn run_script(cluster: &Cluster, name: &str) {
    let token_file = cluster.folder().join(&cluster.info().api_token_file);
    let mut node = Command::new("node");
    node.arg("--test-reporter=spec").arg(script(name)).env("NODE_PATH", tool("node/node_modules"));
    node.env("ROOKERY", PROGRAM).env("ROOKERY_PYTHON", tool("venv/bin/python"));
    node.env("ROOKERY_DEV", token_file.parent().expect("the folder of the cluster")).current_dir(cluster.folder());
    // Node.js writes straight to the test's output. If a test hangs, the last line shows how far the run got.
    let ended = tokio::time::timeout(3 * DEADLINE, node.stdin(Stdio::null()).kill_on_drop(true).status()).await;
    assert!(ended.expect("ends by the deadline").expect("node starts").success());
}
