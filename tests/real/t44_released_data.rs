//! This release opens the data of commit `1f4b8af`. In `released/`, `data.tar.gz` is a data folder that its `rookery
//! dev` wrote, `expect.json` lists the content, and `surface.json` lists the commands, settings and other names that its
//! users could use.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use rookery_broker::mqtt::codec::{QoS, ReasonCode};
use rookery_jepsen::Cluster;
use rookery_jepsen::cluster::until;
use serde_json::Value;
use tokio::process::Command;

use crate::harness::{PROGRAM, connect, folder, get, next_message, output, refusal, split, start_in};
use crate::t22_sessions::session;

const NODES: [u64; 3] = [1, 2, 3];

fn released(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/real/released").join(name)
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// The nodes start a year after the data was written, so their certificates have ended meanwhile.
#[tokio::test]
async fn t44_what_was_released_opens_a_year_later() {
    let base = folder();
    let data = base.join("data");
    fs::create_dir_all(&data).expect("is made");
    output(Command::new("python3").args(["-m", "tarfile", "-e"]).args([&released("data.tar.gz"), &data])).await;
    choose_free_ports(&data);
    let certificates = || NODES.map(|node| fs::read(data.join(format!("node-{node}/pki/node.crt"))).expect("reads"));
    let ended = certificates();
    let program = a_year_ahead(&base).await;

    let cluster = start_in(&program, &data, 3).await;
    let expected = json(&fs::read_to_string(released("expect.json")).expect("reads"));
    administration_is_as_it_was(&cluster, &expected).await;
    clients_go_on(&cluster, &expected["credentials"]).await;
    names_are_as_they_were(&cluster).await;
    let renewed = async || certificates().iter().zip(&ended).all(|(now, was)| now != was);
    until("all nodes have new certificates", renewed).await.unwrap_or_else(|error| panic!("{error}"));
    drop(cluster);
    fs::remove_dir_all(&base).expect("goes");
}

/// Gives each node free ports, because other programs may use its old ones. The nodes then find each other through the
/// first one.
fn choose_free_ports(data: &Path) {
    let held: Vec<_> = (0..21).map(|_| TcpListener::bind("127.0.0.1:0").expect("a free port")).collect();
    let mut free = held.iter().map(|port| port.local_addr().expect("bound"));
    let mut first = None;
    for node in NODES {
        let file = data.join(format!("node-{node}.toml"));
        let mut settings = String::new();
        for line in fs::read_to_string(&file).expect("reads").lines() {
            let Some((key, _)) = line.split_once(" = \"127.0.0.1:") else {
                settings += &format!("{line}\n");
                continue;
            };
            let address = free.next().expect("seven for each node");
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
    // A shell writes it: while this process had the file open, it could not be run.
    let script = r#"printf '#!/bin/sh\nLD_PRELOAD="%s" exec "%s" "$@"\n' "$1" "$2" > "$3" && chmod +x "$3""#;
    output(Command::new("sh").args(["-c", script, "sh"]).args([&clock, Path::new(PROGRAM), &program])).await;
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

async fn administration_is_as_it_was(cluster: &Cluster, expected: &Value) {
    let check = async |node, command: &[&str], was: &Value| {
        let said = cluster.cli(node, &[command, &["--output", "json"]].concat()).await.expect("answers");
        assert!(includes(&json(&said), was), "{command:?} says {said}\nbut it was {was:#}");
    };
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
    // `1f4b8af` lost open handshakes when it stopped. One subscription is at QoS 2, so the session begins anew (P5).
    assert!(!connack.session_present);
    dash.subscribe(&[("alerts/#", QoS::AtLeastOnce)]).await.expect("subscribes");
    let mut meter = connect(cluster, 3, &who("meter-1")).await;
    meter.publish("alerts/fire/1", "live", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    assert_eq!(next_message(&mut dash).await, ("alerts/fire/1".into(), "live".into()));

    // They come in the order of their topics, so the deleted one would come in the middle.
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

/// Metrics, and the fields that `dev --output json` prints; a test of the command line compares the other names.
async fn names_are_as_they_were(cluster: &Cluster) {
    let metrics = get(&cluster.info().nodes[0].http, "/metrics").await.expect("answers");
    let info = json(&fs::read_to_string(cluster.folder().join("dev.json")).expect("reads"));
    let there = |name: &str| match name.split(' ').collect::<Vec<_>>()[..] {
        ["metric", name, kind] => metrics.lines().any(|line| line == format!("# TYPE {name} {kind}")),
        ["dev", "nodes", field] => info["nodes"][0].get(field).is_some(),
        ["dev", field] => info.get(field).is_some(),
        _ => true,
    };
    let mut gone: Vec<String> =
        serde_json::from_str(&fs::read_to_string(released("surface.json")).expect("reads")).expect("a list");
    gone.retain(|name| !there(name));
    assert!(gone.is_empty(), "gone since 1f4b8af: {gone:#?}");
}
