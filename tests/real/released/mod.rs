//! This release opens the data of each earlier one. In each folder of `released/`, `data.tar.gz` is a data folder that
//! the release's `rookery dev` wrote, `expect.json` lists the content, and `surface.json` lists the commands, settings and
//! other names that its users could use. From 0.1.0 on, the archive also has a backup with the same content.

mod archive;
mod migration;
mod one_broker;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use rookery_broker::mqtt::codec::{QoS, ReasonCode};
use rookery_edge::client::{Client, Options};
use serde_json::Value;
use tokio::process::Command;

use crate::dev::{Cluster, until};
use crate::features::ingest::{http, post};
use crate::harness::{
    PROGRAM, connect, folder, free_address, get, json_of, next_message, output, refusal, split, start_in, write_script,
};
use crate::mqtt::sessions::session;

const NODES: [u64; 3] = [1, 2, 3];
/// How many messages each stored queue has.
const QUEUED: usize = 30;

fn released(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/real/released").join(name)
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

fn read_json(name: &str) -> Value {
    json(&fs::read_to_string(released(name)).expect("reads"))
}

/// Unpacks the data of `release` into `base`, and returns the folder for `rookery dev`.
fn unpack(release: &str, base: &Path) -> PathBuf {
    let data = base.join("data");
    archive::unpack(&released(&format!("{release}/data.tar.gz")), &data);
    choose_free_ports(&data, base);
    data
}

/// Opens the data of `release`, and runs `check` on the cluster with the release's `expect.json`. The nodes start a year
/// after the data was written, so their certificates have ended meanwhile.
async fn opens_a_year_later(release: &str, check: impl AsyncFnOnce(&Cluster, &Value)) {
    let base = folder();
    let data = unpack(release, &base);
    let certificates = || NODES.map(|node| fs::read(data.join(format!("node-{node}/pki/node.crt"))).expect("reads"));
    let ended = certificates();
    let program = a_year_ahead(&base).await;

    let cluster = start_in(&program, &data, 3).await;
    check(&cluster, &read_json(&format!("{release}/expect.json"))).await;
    names_are_as_they_were(&cluster, release).await;
    let renewed = async || certificates().iter().zip(&ended).all(|(now, was)| now != was);
    until("all nodes have new certificates", renewed).await.unwrap_or_else(|error| panic!("{error}"));
    drop(cluster);
    fs::remove_dir_all(&base).expect("goes");
}

/// Restores the backup of `release` in place of its three nodes, starts the new node, and runs `check` on it.
async fn restores_a_year_later(release: &str, check: impl AsyncFnOnce(&Cluster, &Value)) {
    let base = folder();
    let data = unpack(release, &base);
    for node in NODES {
        fs::remove_dir_all(data.join(format!("node-{node}"))).expect("goes");
    }
    for file in ["node-2.toml", "node-3.toml", "dev.json"] {
        fs::remove_file(data.join(file)).expect("goes");
    }
    let program = a_year_ahead(&base).await;
    output(Command::new(&program).args(["cluster", "restore", "backup", "--config", "node-1.toml"]).current_dir(&data))
        .await;

    let cluster = start_in(&program, &data, 1).await;
    check(&cluster, &read_json(&format!("{release}/expect.json"))).await;
    drop(cluster);
    fs::remove_dir_all(&base).expect("goes");
}

#[tokio::test]
async fn the_data_of_0_0_1_opens() {
    let check = async |cluster: &Cluster, expected: &Value| {
        administration_is_as_it_was(cluster, expected).await;
        clients_go_on(cluster, &expected["credentials"]).await;
    };
    opens_a_year_later("0.0.1", check).await;
}

#[tokio::test]
async fn the_data_of_0_1_0_opens() {
    opens_a_year_later("0.1.0", has_the_content_of_0_1_0).await;
}

#[tokio::test]
async fn the_backup_of_0_1_0_restores() {
    let check = async |cluster: &Cluster, expected: &Value| {
        has_all_but_the_qos_2_queue(cluster, expected).await;
        // Of a session with QoS 2, 0.1.0 backed up the subscriptions, but no messages.
        let mut dash = resume(cluster, 1, expected, "dash2").await;
        let mut meter = connect(cluster, 1, &credential(expected, "meter")).await;
        meter.publish("alerts/0", "live", QoS::ExactlyOnce, false).await.expect("is acknowledged");
        assert_eq!(next_message(&mut dash).await, ("alerts/0".into(), "live".into()));
    };
    restores_a_year_later("0.1.0", check).await;
}

#[tokio::test]
async fn the_data_of_0_2_0_opens() {
    let check = async |cluster: &Cluster, expected: &Value| {
        has_the_content_of_0_2_0(cluster, expected).await;
        says(cluster, 1, &["cluster", "status"], &serde_json::json!({"settings": {"transient_refusals": "code"}}))
            .await;
    };
    opens_a_year_later("0.2.0", check).await;
}

#[tokio::test]
async fn the_backup_of_0_2_0_restores() {
    restores_a_year_later("0.2.0", has_the_content_of_0_2_0).await;
}

/// Node `wanted`, or the only node of a restored cluster.
fn node(cluster: &Cluster, wanted: u64) -> u64 {
    wanted.min(cluster.nodes().len() as u64)
}

fn credential(expected: &Value, client: &str) -> (String, String) {
    (client.to_owned(), expected["credentials"][client].as_str().expect("a credential").to_owned())
}

/// The topics and payloads in each stored queue, in order.
fn alarms(prefix: &str) -> Vec<(String, String)> {
    (0..QUEUED).map(|n| (format!("{prefix}alerts/{}", n % 3), format!("alarm {n}"))).collect()
}

async fn read_queue(client: &mut Client) -> Vec<(String, String)> {
    let mut messages = Vec::new();
    for _ in 0..QUEUED {
        messages.push(next_message(client).await);
    }
    messages
}

async fn resume(cluster: &Cluster, at: u64, expected: &Value, client: &str) -> Client {
    let (resumed, connack) = session(cluster, node(cluster, at), &credential(expected, client), |_| {}).await;
    assert!(connack.session_present, "{client}");
    resumed
}

async fn has_the_content_of_0_1_0(cluster: &Cluster, expected: &Value) {
    has_all_but_the_qos_2_queue(cluster, expected).await;
    assert_eq!(read_queue(&mut resume(cluster, 3, expected, "dash2").await).await, alarms(""));
}

async fn has_all_but_the_qos_2_queue(cluster: &Cluster, expected: &Value) {
    for (command, was) in expected["commands"].as_object().expect("answers by command") {
        let words: Vec<_> = command.split(' ').collect();
        if words[0] == "link" {
            // A link knows its backlog only when it has resumed its session.
            let has_backlog = async || json_of(cluster, command).await[0]["backlog"] == QUEUED;
            until("the link has its backlog", has_backlog).await.unwrap_or_else(|error| panic!("{error}"));
        }
        says(cluster, 1, &words, was).await;
    }
    devices_of_prod_go_on(cluster, expected).await;
    let rest = &cluster.info().node(node(cluster, 2)).rest;
    let viewer = expected["viewer"].as_str().expect("a token");
    let asked = http().get(format!("http://{rest}/client/v4/accounts")).bearer_auth(viewer);
    assert_eq!(asked.send().await.expect("answers").status(), 200);
}

async fn devices_of_prod_go_on(cluster: &Cluster, expected: &Value) {
    assert_eq!(read_queue(&mut resume(cluster, 1, expected, "dash").await).await, alarms(""));
    let at = node(cluster, 2);
    let mut with_password = connect(cluster, at, &credential(expected, "plug")).await;
    with_password.subscribe(&[("config/#", QoS::AtLeastOnce)]).await.expect("subscribes");
    assert_eq!(next_message(&mut with_password).await, ("config/äöü".into(), "Grüße".into()));
    let (gone, token) = credential(expected, "gone");
    assert_eq!(refusal(cluster.connect(at, &gone, &token).await), ReasonCode::NOT_AUTHORIZED);

    let rest = &cluster.info().node(at).rest;
    assert_eq!(post(rest, expected["ingest_key"].as_str().expect("a key"), "{}").await, 202);
}

/// 0.2.0 adds a named queue, a user, a broker with a home, and a paused link to that broker.
async fn has_the_content_of_0_2_0(cluster: &Cluster, expected: &Value) {
    has_the_content_of_0_1_0(cluster, expected).await;
    has_the_queue_and_the_link(cluster, expected).await;
    let as_user = |options: &mut Options| options.user_name = Some("ann".into());
    let (mut ann, _) = session(cluster, 1, &credential(expected, "ann"), as_user).await;
    ann.subscribe(&[("up/ann/#", QoS::AtLeastOnce)]).await.expect("her rules allow that");
    ann.subscribe(&[("down", QoS::AtLeastOnce)]).await.expect_err("her rules do not allow that");
}

async fn has_the_queue_and_the_link(cluster: &Cluster, expected: &Value) {
    for source in ["$replay/jobs/first", "$queue/jobs"] {
        let mut consumer = connect(cluster, node(cluster, 2), &credential(expected, "meter")).await;
        consumer.subscribe(&[(source, QoS::AtLeastOnce)]).await.expect("subscribes");
        // The queue has two partitions, so its messages come in no fixed order.
        let read = BTreeSet::from_iter(read_queue(&mut consumer).await);
        assert_eq!(read, BTreeSet::from_iter(alarms("")), "{source}");
    }

    json_of(cluster, "link resume up --broker prod --namespace acme").await;
    let mut press = resume(cluster, 3, expected, "press").await;
    assert_eq!(read_queue(&mut press).await, alarms("up/"));
    press.subscribe(&[("state", QoS::AtLeastOnce)]).await.expect("subscribes");
    assert_eq!(next_message(&mut press).await, ("state".into(), "on".into()));
}

/// Gives each node free ports, because other programs may use its old ones. The nodes then find each other through the
/// first one. `base` stands for the folder in which the data was written.
fn choose_free_ports(data: &Path, base: &Path) {
    let mut first = None;
    for node in NODES {
        let file = data.join(format!("node-{node}.toml"));
        let mut settings = String::new();
        for line in fs::read_to_string(&file).expect("reads").replace("@HERE@", &base.to_string_lossy()).lines() {
            let Some((key, _)) = line.split_once(" = \"127.0.0.1:") else {
                settings += &format!("{line}\n");
                continue;
            };
            let address = free_address();
            settings += &format!("{key} = \"{address}\"\n");
            if key == "listen" {
                settings += &format!("seeds = [\"{}\"]\n", first.get_or_insert(address));
            }
        }
        fs::write(&file, settings).expect("writes");
    }
}

/// The program, as it runs on a machine whose clock is a year ahead.
async fn a_year_ahead(folder: &Path) -> PathBuf {
    let (clock, program) = (folder.join("later.so"), folder.join("rookery"));
    output(Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&clock, &released("later.c")])).await;
    write_script(&program, &format!("LD_PRELOAD='{}' exec '{PROGRAM}' \"$@\"", clock.display())).await;
    program
}

/// Whether `now` has all that `was` had. There may be more.
fn includes(now: &Value, was: &Value) -> bool {
    match (now, was) {
        (Value::Object(now), Value::Object(was)) => {
            was.iter().all(|(key, was)| now.get(key).is_some_and(|now| includes(now, was)))
        }
        (Value::Array(now), Value::Array(was)) => was.iter().all(|was| now.iter().any(|now| includes(now, was))),
        _ => now == was,
    }
}

async fn says(cluster: &Cluster, node: u64, command: &[&str], was: &Value) {
    let said = cluster.cli(node, &[command, &["--output", "json"]].concat()).await.expect("answers");
    assert!(includes(&json(&said), was), "{command:?} says {said}\nbut it was {was:#}");
}

async fn administration_is_as_it_was(cluster: &Cluster, expected: &Value) {
    let check = async |node, command: &[&str], was: &Value| says(cluster, node, command, was).await;
    check(1, &["namespace", "list"], &expected["namespaces"]).await;
    for broker in expected["brokers"].as_array().expect("a list") {
        let [name, namespace] = ["name", "namespace"].map(|key| broker[key].as_str().expect("a name"));
        let mut broker = broker.clone();
        let (_, port) = split(&cluster.info().node(2).mqtts);
        broker["endpoint"] = format!("mqtts://{name}.{namespace}.rookery.localhost:{port}").into();
        check(2, &["broker", "describe", name, "--namespace", namespace], &broker).await;
    }
    check(3, &["broker", "show-revocations", "prod", "--namespace", "acme"], &expected["revocations"]).await;
    check(1, &["broker", "public-keys", "prod", "--namespace", "acme"], &expected["keys"]).await;
}

async fn clients_go_on(cluster: &Cluster, tokens: &Value) {
    let who = |client: &str| (client.to_owned(), tokens[client].as_str().expect("a token").to_owned());
    let (mut dash, connack) = session(cluster, 1, &who("dash"), |_| {}).await;
    assert!(connack.session_present);
    let mut meter = connect(cluster, 3, &who("meter-1")).await;
    meter.publish("alerts/fire/1", "live", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    assert_eq!(next_message(&mut dash).await, ("alerts/fire/1".into(), "live".into()));

    // Retained messages arrive sorted by topic, so the deleted message would be in the middle.
    let mut meter = connect(cluster, 2, &who("meter-2")).await;
    meter.subscribe(&[("site/+/power", QoS::AtLeastOnce)]).await.expect("subscribes");
    for (site, power) in [(0, "0"), (1, "100"), (3, "300"), (4, "400")] {
        assert_eq!(next_message(&mut meter).await, (format!("site/{site}/power"), power.into()));
    }
    meter.subscribe(&[("config/#", QoS::AtLeastOnce)]).await.expect("subscribes");
    assert_eq!(next_message(&mut meter).await, ("config/äöü".into(), "Grüße".into()));

    let mut narrow = connect(cluster, 1, &who("narrow")).await;
    narrow.subscribe(&[("down/1", QoS::AtLeastOnce)]).await.expect("its token allows that");
    narrow.subscribe(&[("site/1/power", QoS::AtLeastOnce)]).await.expect_err("its token does not allow that");
    let (gone, token) = who("gone");
    assert_eq!(refusal(cluster.connect(2, &gone, &token).await), ReasonCode::NOT_AUTHORIZED);
}

/// Metrics, routes, and the fields that `dev --output json` prints; a test of the command line compares the other names.
async fn names_are_as_they_were(cluster: &Cluster, release: &str) {
    let api = http().get(format!("http://{}/client/v4/openapi.json", cluster.info().node(1).rest)).send().await;
    let api: Value = api.expect("answers").json().await.expect("is JSON");
    let metrics = get(&cluster.info().nodes[0].http, "/metrics").await.expect("answers");
    let info = json(&fs::read_to_string(cluster.folder().join("dev.json")).expect("reads"));
    let there = |name: &str| match name.split(' ').collect::<Vec<_>>()[..] {
        ["metric", name, kind] => metrics.lines().any(|line| line == format!("# TYPE {name} {kind}")),
        ["route", method, path] => api["paths"][path].get(method.to_lowercase()).is_some(),
        ["dev", "nodes", field] => info["nodes"][0].get(field).is_some(),
        ["dev", field] => info.get(field).is_some(),
        _ => true,
    };
    let mut gone: Vec<String> = serde_json::from_value(read_json(&format!("{release}/surface.json"))).expect("a list");
    gone.retain(|name| !there(name));
    assert!(gone.is_empty(), "gone since {release}: {gone:#?}");
}
