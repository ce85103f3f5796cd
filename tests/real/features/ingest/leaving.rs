//! Drains and removals of nodes whose ingests have a backlog.

use std::fs;
use std::path::{Path, PathBuf};

use rookery_broker::mqtt::codec::{QoS, ReasonCode};
use serde_json::{Value, json};

use super::{delivered, has_all_once, ingest, is_delivered, key, post, status};
use crate::dev::{Cluster, until};
use crate::harness::{PROGRAM, ended, run, start, three};

/// Creates an ingest that seals nothing by itself. Returns its key and its destination.
async fn create(cluster: &Cluster, name: &str, flags: &str) -> (String, PathBuf) {
    let folder = cluster.folder().join(name);
    (key(cluster, &format!("create {name} --seal-age 1h --destination {}{flags}", folder.display())).await, folder)
}

/// Puts a file in the way of the deliveries, and returns it.
fn block(destination: &Path) -> PathBuf {
    let file = destination.join("local");
    fs::create_dir_all(destination).and_then(|()| fs::write(&file, "")).expect("is written");
    file
}

async fn command(cluster: &Cluster, words: &str) -> Result<String, String> {
    let words: Vec<_> = ["cluster"].into_iter().chain(words.split(' ')).collect();
    cluster.cli(1, &words).await.map_err(|error| error.to_string())
}

async fn status_says(cluster: &Cluster, parts: &[&str]) {
    let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
    let says = async || command(cluster, "status").await.is_ok_and(|said| said.lines().any(has_all));
    until(&format!("the status says {parts:?}"), says).await.expect("it does");
}

async fn send(cluster: &Cluster, node: u64, key: &str, text: &'static str) {
    let accepts = async || post(&cluster.info().node(node).rest, key, text).await == 202;
    until("the node accepts a request", accepts).await.expect("it does");
}

async fn has(destination: &Path, texts: &[&str]) {
    let found = delivered(&[destination.to_str().expect("text")]).await;
    has_all_once(&found, &Vec::from_iter(texts.iter().map(ToString::to_string)));
}

async fn is_removed(cluster: &Cluster, name: &str) {
    let is_gone = async || command(cluster, "members").await.is_ok_and(|said| !said.contains(name));
    until("the node is removed", is_gone).await.expect("it is");
}

/// What a removed node says when it is started.
async fn last_words(cluster: &Cluster, node: u64) -> String {
    let mut serve = tokio::process::Command::new(PROGRAM);
    serve.args(["serve", "--config"]).arg(cluster.folder().join(format!("node-{node}.toml")));
    String::from_utf8_lossy(&run(&mut serve).await.stderr).into_owned()
}

#[tokio::test]
#[ignore = "interop: needs DuckDB"]
async fn a_drain_and_a_removal_wait_for_the_backlog() {
    let cluster = three().await;
    let ((key, folder), at) = (create(&cluster, "readings", "").await, &cluster.info().node(3).rest);
    let obstacle = block(&folder);
    send(&cluster, 3, &key, "first").await;
    let said = command(&cluster, "drain 3 --until-restart").await.expect_err("the destination is down");
    assert!(said.contains("ingest demo/hello/readings cannot deliver") && said.contains("cannot write"), "{said}");
    assert_eq!(post(at, &key, "drained").await, 503);
    command(&cluster, "undrain 3").await.expect("succeeds");
    send(&cluster, 3, &key, "second").await;
    let admits = async || cluster.connect(3, "probe", &key).await.is_ok();
    until("the node takes clients", admits).await.expect("it does");
    let (mut device, _) = cluster.connect(3, "device", &key).await.expect("connects");
    device.publish("t", "third", QoS::AtLeastOnce, false).await.expect("is acknowledged");

    let repair = async {
        status_says(&cluster, &["is being removed", "cannot deliver"]).await;
        assert_eq!(ended(&mut device).await, ReasonCode::USE_ANOTHER_SERVER);
        assert_eq!(post(at, &key, "leaving").await, 503);
        fs::remove_file(obstacle).expect("removes");
        // A change ends the pause between two tries.
        ingest(&cluster, "update readings --seal-age 59m").await;
    };
    let (removed, ()) = tokio::join!(command(&cluster, "remove 3"), repair);
    if let Err(said) = removed {
        assert!(said.contains("is being removed"), "{said}");
        is_removed(&cluster, "node-3").await;
    }
    has(&folder, &["first", "second", "third"]).await;
}

#[tokio::test]
#[ignore = "cluster: three nodes"]
async fn the_backlog_of_a_deleted_ingest_is_discarded_on_all_nodes() {
    let mut cluster = three().await;
    for name in ["lost", "kept"] {
        let (key, folder) = create(&cluster, name, " --replicated").await;
        block(&folder);
        send(&cluster, 2, &key, "text").await;
    }
    ingest(&cluster, "delete lost").await;
    let ask = async |cluster: &Cluster, words: &[&str]| {
        let said = cluster.cli(1, &[&["ingest", "--output", "json"], words].concat()).await;
        said.map(|said| serde_json::from_str::<Value>(&said).expect("JSON")).map_err(|error| error.to_string())
    };
    let listed = ask(&cluster, &["deleted"]).await.expect("lists");
    let places =
        listed["ingests"].as_array().expect("a list").iter().map(|it| json!([it["broker"], it["name"], it["node"]]));
    assert_eq!(Value::from_iter(places), json!([["demo/hello", "lost", "node-2"], ["demo/hello", "lost", "node-3"]]));

    let (id, bytes) = (listed["ingests"][1]["id"].as_str().expect("an ID"), &listed["ingests"][1]["bytes"]);
    cluster.kill(3).await.expect("dies");
    let said = ask(&cluster, &["discard", id]).await.expect_err("a node is down");
    let discarded = format!("{} bytes were discarded", listed["ingests"][0]["bytes"]);
    assert!(said.contains(&discarded) && said.contains("node node-3 does not respond"), "{said}");
    cluster.restart(3).await.expect("starts");
    assert_eq!(&ask(&cluster, &["discard", id]).await.expect("succeeds")["bytes"], bytes);
    assert_eq!(ask(&cluster, &["deleted"]).await, Ok(json!({"ingests": [], "absent": []})));
    assert!(ask(&cluster, &["discard", id]).await.is_err_and(|said| said.contains("no node has")));
    for node in [2, 3] {
        let files = fs::read_dir(cluster.folder().join(format!("node-{node}/ingest"))).expect("lists");
        let names = Vec::from_iter(files.map(|it| it.expect("is read").file_name().display().to_string()));
        let other = names[0].split(['-', '.']).next().expect("an ID");
        assert!(names.len() >= 2 && other != id && names.iter().all(|name| name.starts_with(other)), "{names:?}");
        assert!(ask(&cluster, &["discard", other]).await.is_err_and(|said| said.contains("delete it first")));
    }
}

#[tokio::test]
#[ignore = "long: slow"]
async fn a_backlog_outlasts_restarts_and_the_removal_of_a_dead_node() {
    let mut cluster = start(5).await;
    let (copied, single) = (create(&cluster, "copied", " --replicated").await, create(&cluster, "single", "").await);
    let (deleted, of_deleted) = create(&cluster, "deleted", "").await;
    let obstacle = block(&of_deleted);
    send(&cluster, 4, &copied.0, "copied").await;
    send(&cluster, 4, &single.0, "single").await;
    send(&cluster, 5, &deleted, "deleted").await;
    ingest(&cluster, "delete deleted").await;
    cluster.kill(4).await.expect("dies");

    let said = command(&cluster, "remove 5").await.expect_err("it waits");
    assert!(said.contains("is being removed"), "{said}");
    status_says(&cluster, &["is being removed", "the deleted ingest", "copies for node node-4"]).await;
    cluster.kill(5).await.expect("dies");
    status_says(&cluster, &["is being removed: it is down"]).await;
    fs::remove_file(&obstacle).expect("removes");
    tokio::select! {
        biased;
        ended = cluster.restart(5) => panic!("the node must start, and serve no client: {ended:?}"),
        done = until("it delivers", async || obstacle.is_dir()) => done.expect("it does"),
    }
    // After exit code 4, the removal goes on.
    let _ = command(&cluster, "remove 4").await;
    is_removed(&cluster, "node-4").await;
    is_removed(&cluster, "node-5").await;
    has(&of_deleted, &["deleted"]).await;
    has(&copied.1, &["copied"]).await;

    let said = last_words(&cluster, 4).await;
    assert!(said.contains("copy these files") && !said.contains("empty"), "{said}");
    cluster.kill(2).await.expect("dies");
    let [from, to] = [4, 2].map(|node| cluster.folder().join(format!("node-{node}/ingest")));
    fs::create_dir_all(&to).expect("is made");
    for file in fs::read_dir(from).expect("lists").map(|it| it.expect("is read")) {
        fs::copy(file.path(), to.join(file.file_name())).expect("copies");
    }
    cluster.restart(2).await.expect("starts");
    status(&cluster, "single", is_delivered).await;
    status(&cluster, "copied", is_delivered).await;
    has(&single.1, &["single"]).await;
    has(&copied.1, &["copied"]).await;
    let said = last_words(&cluster, 5).await;
    assert!(said.contains("join anew"), "{said}");
}
