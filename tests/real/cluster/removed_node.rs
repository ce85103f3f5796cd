//! A node is removed. Other nodes serve its clients. Its process says that it was removed, ends, and cannot join again.
//! Also: if a node runs twice, from a copy of its data, the cluster does not switch back and forth between the two
//! processes.

use std::fs;
use std::path::Path;
use std::process::Output;

use crate::dev::Cluster;
use crate::dev::until;
use rookery_broker::mqtt::codec::ReasonCode;
use tokio::process::Command;

use crate::harness::{PROGRAM, connect, credentials, ended, free_address, run, three, with_all_shards};

/// The exit code of a node that is no longer part of its cluster.
const GONE: i32 = 5;

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_removed_node_is_out_and_its_clients_are_served_elsewhere() {
    let mut cluster = with_all_shards(3).await;
    let [client, _] = credentials(&cluster).try_into().expect("dev issues two credentials");
    let mut held = connect(&cluster, 3, &client).await;
    remove(&cluster, "node-3").await;
    assert_eq!(ended(&mut held).await, ReasonCode::USE_ANOTHER_SERVER);
    connect(&cluster, 1, &client).await;
    said(&cluster, 3, "node 3 was removed from its cluster").await;

    // The metadata group drops the node last: the node stays a learner until it knows that it was removed.
    let is_in_no_group = async || {
        let status = cluster.cli(2, &["cluster", "status", "--output", "json"]).await.expect("answers");
        let status: serde_json::Value = serde_json::from_str(&status).expect("json");
        let groups = status["groups"].as_array().expect("groups");
        assert_eq!(groups.len(), 17);
        let has_it = |members: &serde_json::Value| members.as_array().expect("a list").contains(&3.into());
        assert!(!groups.iter().any(|group| has_it(&group["voters"])), "{status}");
        assert!(!groups[1..].iter().any(|group| has_it(&group["learners"])), "{status}");
        !has_it(&groups[0]["learners"])
    };
    until("node 3 is in no group", is_in_no_group).await.unwrap_or_else(|error| panic!("{error}"));
    let again = serve(&cluster.folder().join("node-3.toml")).await;
    let stderr = String::from_utf8_lossy(&again.stderr).into_owned();
    assert_eq!(again.status.code(), Some(GONE), "{stderr}");
    assert!(stderr.contains("node 3 was removed from its cluster"), "{stderr}");
    refused(&cluster, "node-3", "there is no node").await;

    // Two nodes are left, and a majority needs both. One can be removed anyway, because the other has all data.
    remove(&cluster, "2").await;
    refused(&cluster, "node-1", "is the last one for").await;
    connect(&cluster, 1, &client).await;
    cluster.stop().await.expect("stops");
    cluster.start_again().await.expect("comes up without the two");
    assert_eq!(cluster.nodes(), [1]);
    connect(&cluster, 1, &client).await;
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_copy_of_a_node_does_not_take_turns_with_it() {
    let mut cluster = three().await;
    cluster.kill(3).await.expect("dies");
    let (data, copy) = (cluster.folder().join("node-3"), cluster.folder().join("copy"));
    output_of("cp", &["-r", data.to_str().expect("text"), copy.to_str().expect("text")]).await;
    let settings = format!(
        "[node]\nname = \"node-3\"\ndata_dir = {:?}\n[cluster]\nlisten = \"{}\"\n[listeners]\nmqtts = \"off\"\n\
         wss = \"off\"\n[api]\ngrpc = \"{}\"\nhttp = \"off\"\n",
        copy.display().to_string(),
        free_address(),
        free_address()
    );
    let file = cluster.folder().join("copy.toml");
    fs::write(&file, settings).expect("writes");
    // The process that registers second ends the first one, and only once.
    let original = cluster.folder().join("node-3.toml");
    let (mut one, mut two) = (start(&original), start(&file));
    let ended = async {
        tokio::select! {
            ended = one.wait() => ended,
            ended = two.wait() => ended,
        }
    };
    let status = tokio::time::timeout(crate::dev::DEADLINE, ended).await.expect("one ends").expect("waits");
    assert_eq!(status.code(), Some(GONE));
    let alive = [one.id().is_some(), two.id().is_some()];
    assert_eq!(alive.iter().filter(|alive| **alive).count(), 1, "the other goes on");
}

async fn remove(cluster: &Cluster, node: &str) {
    // One call waits only for some time. The removal continues meanwhile.
    let removed = async || match cluster.cli(1, &["cluster", "remove", node]).await {
        Ok(_) => true,
        Err(error) if error.to_string().contains("there is no node") => true,
        Err(error) => {
            assert!(error.to_string().contains("continues by itself"), "{error}");
            false
        }
    };
    until(&format!("{node} is removed"), removed).await.unwrap_or_else(|error| panic!("{error}"));
}

async fn refused(cluster: &Cluster, node: &str, why: &str) {
    let error = cluster.cli(1, &["cluster", "remove", node]).await.expect_err("is refused").to_string();
    assert!(error.contains(why), "{error}");
}

async fn said(cluster: &Cluster, node: u64, what: &str) {
    let log = cluster.folder().join(format!("node-{node}.log"));
    let says = async || fs::read_to_string(&log).is_ok_and(|log| log.contains(what));
    until(&format!("node {node} says {what:?}"), says).await.unwrap_or_else(|error| panic!("{error}"));
}

async fn serve(settings: &Path) -> Output {
    run(Command::new(PROGRAM).args(["serve", "--config"]).arg(settings)).await
}

fn start(settings: &Path) -> tokio::process::Child {
    let mut command = Command::new(PROGRAM);
    command.args(["serve", "--config"]).arg(settings).kill_on_drop(true);
    command.stdin(std::process::Stdio::null()).stderr(std::process::Stdio::null()).stdout(std::process::Stdio::null());
    command.spawn().expect("starts")
}

async fn output_of(program: &str, arguments: &[&str]) -> String {
    crate::harness::output(Command::new(program).args(arguments)).await
}
