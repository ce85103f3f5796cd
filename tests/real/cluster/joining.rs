//! New nodes join a running cluster. Some of them cannot be reached by the other nodes.

use std::fs::{self, File};
use std::net::SocketAddr;

use rookery_broker::mqtt::codec::QoS;
use rookery_edge::client::{Client, Scheme};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;

use crate::dev::{Cluster, until};
use crate::harness::{PROGRAM, connect, credentials, free_address, get, run, start, with_all_shards};

/// A node that has joined and runs.
struct Joined {
    process: Child,
    mqtt: SocketAddr,
    http: SocketAddr,
    /// The error output of `rookery cluster join`.
    warnings: String,
}

async fn asked(cluster: &Cluster, command: &str) -> Value {
    let said = cluster.cli(1, &["cluster", command, "--output", "json"]).await.expect("answers");
    serde_json::from_str(&said).expect("is JSON")
}

/// Lets node `id` join, and starts it. It listens at `listen`, and the others look for it at `advertise`.
async fn join(cluster: &Cluster, id: u64, listen: SocketAddr, advertise: SocketAddr) -> Joined {
    let (mqtt, http, file) = (free_address(), free_address(), cluster.folder().join(format!("joined-{id}.toml")));
    let settings = format!(
        "[node]\nname = \"node-{id}\"\ndata_dir = {:?}\n[cluster]\nlisten = \"{listen}\"\nadvertise = \"{advertise}\"\n\
         [listeners]\nmqtt = \"{mqtt}\"\nmqtts = \"off\"\nwss = \"off\"\n[api]\ngrpc = \"{}\"\nhttp = \"{http}\"\n",
        cluster.folder().join(format!("joined-{id}")).display().to_string(),
        free_address(),
    );
    fs::write(&file, settings).expect("is written");
    let (members, token) = (asked(cluster, "members").await, asked(cluster, "join-token").await);
    let [at, token] = [&members[0]["address"], &token["join_token"]].map(|it| it.as_str().expect("is text"));
    let joined =
        run(Command::new(PROGRAM).args(["cluster", "join", at, "--token", token, "--config"]).arg(&file)).await;
    assert!(joined.status.success(), "{joined:?}");
    let log = File::create(cluster.folder().join(format!("node-{id}.log"))).expect("is made");
    let process = Command::new(PROGRAM).args(["serve", "--config"]).arg(&file).stderr(log).kill_on_drop(true).spawn();
    Joined { process: process.expect("starts"), mqtt, http, warnings: String::from_utf8_lossy(&joined.stderr).into() }
}

/// Waits until a line of the status's `list` has `words`.
async fn status_says(cluster: &Cluster, list: &str, words: &str) {
    let mut status = Value::Null;
    let says = async || {
        status = asked(cluster, "status").await;
        status[list].to_string().contains(words)
    };
    let said = until(words, says).await;
    said.unwrap_or_else(|error| panic!("{error}: {}", status[list]));
}

async fn readyz_says(at: &str, words: &[&str]) {
    let says = async || get(at, "/readyz").await.is_some_and(|said| words.iter().all(|it| said.contains(it)));
    until(&format!("/readyz says {words:?}"), says).await.unwrap_or_else(|error| panic!("{error}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "cluster: starts real nodes"]
async fn a_grown_cluster_serves_every_client_id_at_every_node_or_says_which_not() {
    let cluster = with_all_shards(3).await;
    cluster.cli(1, &["cluster", "update", "--replicas", "3"]).await.expect("is set");
    let mut joined = Vec::new();
    for id in [4, 5] {
        let listen = free_address();
        joined.push(join(&cluster, id, listen, listen).await);
    }
    for node in &joined {
        assert_eq!(node.warnings, "");
        readyz_says(&node.http.to_string(), &["200 OK", "\nready\n"]).await;
    }
    // Node 1 knows the voters of all groups, and has no replica left of those that have moved away.
    let moved = async || {
        let status = asked(&cluster, "status").await;
        let groups = status["groups"].as_array().expect("a list").iter();
        let held = |group: &Value| group["voters"].as_array().is_some_and(|voters| voters.contains(&json!(1)));
        let left = groups.filter(|group| !held(group) && group["applied"] == 0 && group["voters"][2].is_u64());
        status["problems"] == json!([]) && status["bears"] == "one node" && left.count() >= 6
    };
    until("the shards have moved", moved).await.unwrap_or_else(|error| panic!("{error}"));

    let first = cluster.info().nodes.iter().map(|node| node.mqtt.clone());
    let addresses: Vec<String> = first.chain(joined.iter().map(|node| node.mqtt.to_string())).collect();
    let mut trials = JoinSet::new();
    for (client, token) in cluster.issue(100).await.expect("issues") {
        let (mut options, addresses) = (cluster.info().options(1, Scheme::Mqtt, &client, &token), addresses.clone());
        trials.spawn(async move {
            for at in addresses {
                options.url = format!("mqtt://{at}").parse().expect("an address");
                Client::connect(&options).await.map_err(|error| format!("{client} at {at}: {error}"))?;
            }
            Ok(())
        });
    }
    let refused: Vec<String> = trials.join_all().await.into_iter().filter_map(Result::err).collect();
    assert_eq!(refused, [""; 0]);

    // Each of the two has more than half of the shards, so some shards lose their majority.
    for node in &mut joined {
        node.process.kill().await.expect("dies");
    }
    status_says(&cluster, "problems", "nodes node-1, node-2 and node-3 cannot serve the client IDs of session shard")
        .await;
    readyz_says(&cluster.info().node(2).http, &["200 OK", "ready, but not for the client IDs of session shard"]).await;
    status_says(&cluster, "bears", "no node").await;
}

/// Passes TCP connections on to `to`, like a firewall that is closed for UDP.
async fn forward(listener: TcpListener, to: SocketAddr) {
    let mut connections = JoinSet::new();
    while let Ok((mut near, _)) = listener.accept().await {
        connections
            .spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut TcpStream::connect(to).await?).await });
    }
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_node_that_the_others_do_not_reach_gets_no_vote_and_no_lease() {
    let cluster = start(1).await;
    // Bound, so that no other test gets the port, but nothing listens.
    let closed = [2, 3].map(|id| {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(free_address()).expect("binds");
        (id, socket.local_addr().expect("is bound"), socket, free_address())
    });
    let mut joined = Vec::new();
    for (id, at, _, listen) in &closed {
        let node = join(&cluster, *id, *listen, *at).await;
        let complaint = format!("node node-1 cannot reach this node at {at} by TCP: connection refused");
        assert!(node.warnings.contains(&complaint), "{}", node.warnings);
        readyz_says(&node.http.to_string(), &["503", &complaint]).await;
        until("the log says it", async || cluster.log(*id).contains(&complaint)).await.expect("in time");
        let problem = format!("node node-1 cannot reach node node-{id} at {at} by TCP: connection refused");
        status_says(&cluster, "problems", &problem).await;
        joined.push(node);
    }
    let status = asked(&cluster, "status").await;
    assert!(status["groups"].as_array().expect("a list").iter().all(|group| group["voters"] == json!([1])), "{status}");
    assert_eq!([&status["leases"][1]["lease"], &status["leases"][2]["lease"]], ["never", "never"]);
    let mut client = connect(&cluster, 1, &credentials(&cluster)[0]).await;
    client.publish("state", "kept", QoS::AtLeastOnce, true).await.expect("a majority of one stores it");
    cluster.cli(1, &["cluster", "remove", "node-3"]).await.expect("is removed by one call");

    // The port of node 2 is opened, but only for TCP.
    let [(_, at, socket, listen), _] = closed;
    let mut firewall = JoinSet::new();
    firewall.spawn(forward(socket.listen(64).expect("listens"), listen));
    readyz_says(&joined[0].http.to_string(), &["200 OK"]).await;
    status_says(&cluster, "warnings", &format!("node node-1 cannot reach node node-2 at {at} by UDP")).await;
    status_says(&cluster, "warnings", "a cluster of two nodes").await;
    until("its log says it", async || cluster.log(2).contains("but not by UDP")).await.expect("in time");

    let (open, listen) = (TcpListener::bind(free_address()).await.expect("binds"), free_address());
    let at = open.local_addr().expect("is bound");
    firewall.spawn(forward(open, listen));
    let warnings = join(&cluster, 4, listen, at).await.warnings;
    assert!(warnings.contains(&format!("cannot reach this node at {at} by UDP")), "{warnings}");
    assert!(!warnings.contains("by TCP:"), "{warnings}");
}
