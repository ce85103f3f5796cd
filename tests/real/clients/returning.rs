//! Libraries with their default options outlast conditions that pass.

use rookery_broker::mqtt::codec::{ReasonCode, Version};
use rookery_edge::client::{Client, ClientError, Options, Scheme};
use tokio::process::Command;

use super::mqttjs::node;
use crate::dev::{Cluster, until};
use crate::harness::{Talker, credentials, get, json_of, output, script, split, start, three, tool};

/// Library, MQTT version and transport.
const CLIENTS: [(&str, &str, &str); 9] = [
    ("mqttjs", "311", "mqtt"),
    ("mqttjs", "5", "mqtts"),
    ("mosquitto", "311", "mqtt"),
    ("mosquitto", "311", "mqtts"),
    ("mosquitto", "5", "mqtt"),
    ("mosquitto", "5", "mqtts"),
    ("paho", "311", "mqtt"),
    ("paho", "5", "mqtt"),
    ("gmqtt", "5", "mqtt"),
];

/// A program that connects to node 1 and stays.
fn program(cluster: &Cluster, (library, version, scheme): (&str, &str, &str), id: &str, token: &str) -> Command {
    let info = cluster.info();
    let address = if scheme == "mqtts" { &info.node(1).mqtts } else { &info.node(1).mqtt };
    let (host, port) = split(address);
    match library {
        "mqttjs" => {
            let mut command = node("returning.cjs");
            command.args([version, &format!("{scheme}://{address}"), id, token]).env("NODE_EXTRA_CA_CERTS", &info.ca);
            command
        }
        "mosquitto" => {
            let mut command = Command::new("mosquitto_sub");
            command.args(["-V", version, "-h", host, "-p", port, "-i", id, "-u", "anything", "-P", token, "-t", "t"]);
            if scheme == "mqtts" {
                command.arg("--cafile").arg(&info.ca);
            }
            command
        }
        _ => {
            let mut command = Command::new(tool("venv/bin/python"));
            command.arg(script("returning.py")).args([library, version, host, port, id, token]);
            command
        }
    }
}

/// Waits until the output of `client SUBCOMMAND` names each client.
async fn all_in(cluster: &Cluster, subcommand: &str, ids: &[&String], when: &str) {
    for (id, client) in ids.iter().zip(CLIENTS) {
        let command = ["client", subcommand, "--output", "json"];
        let is_named = async || cluster.cli(1, &command).await.is_ok_and(|said| said.contains(*id));
        until(&format!("`client {subcommand}` has {client:?} {when}"), is_named).await.expect("the client is named");
    }
}

async fn refused_as_unavailable(cluster: &Cluster) -> usize {
    let page = get(&cluster.info().node(1).http, "/metrics").await.unwrap_or_default();
    let line = page.lines().find(|line| line.starts_with("rookery_clients_refused_total") && line.contains("0x88"));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
}

#[tokio::test]
#[ignore = "interop: needs Node.js, Python and mosquitto"]
async fn libraries_return_after_a_drain_a_lost_majority_and_a_restart() {
    let mut cluster = three().await;
    let issued = cluster.issue(CLIENTS.len() as u32).await.unwrap();
    let ids = Vec::from_iter(issued.keys());
    let programs = issued.iter().zip(CLIENTS).map(|((id, token), client)| program(&cluster, client, id, token));
    let _running = Vec::from_iter(programs.map(|mut program| Talker::start(&mut program)));
    all_in(&cluster, "list", &ids, "at first").await;

    cluster.cli(1, &["cluster", "drain", "1"]).await.unwrap();
    all_in(&cluster, "refusals", &ids, "during the drain").await;
    cluster.cli(1, &["cluster", "undrain", "1"]).await.unwrap();
    all_in(&cluster, "list", &ids, "after the drain").await;

    cluster.pause(2);
    cluster.pause(3);
    until("clients are refused", async || refused_as_unavailable(&cluster).await >= 2 * CLIENTS.len()).await.unwrap();
    cluster.resume(2);
    cluster.resume(3);
    cluster.serves(1).await.unwrap();
    all_in(&cluster, "list", &ids, "with a majority again").await;

    cluster.terminate(1).await.unwrap();
    cluster.restart(1).await.unwrap();
    all_in(&cluster, "list", &ids, "after the restart").await;
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn refusals_name_the_lost_majority_while_it_lasts() {
    let cluster = three().await;
    let (id, token) = &credentials(&cluster)[0];
    let options = cluster.info().options(1, Scheme::Mqtt, id, token);
    cluster.pause(2);
    cluster.pause(3);
    let is_explained = async || {
        Client::connect(&options).await.is_err()
            && cluster.cli(1, &["client", "refusals"]).await.is_ok_and(|said| said.contains("not reach a majority"))
    };
    until("the refusal is explained", is_explained).await.unwrap();
    cluster.resume(2);
    cluster.resume(3);
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn the_operator_chooses_between_a_close_and_a_reason_code() {
    let cluster = three().await;
    let (id, token) = &credentials(&cluster)[0];
    let options = Options { version: Version::V311, ..cluster.info().options(1, Scheme::Mqtt, id, token) };
    cluster.cli(1, &["cluster", "drain", "1"]).await.unwrap();
    assert!(matches!(Client::connect(&options).await, Err(ClientError::Closed)));
    assert_eq!(json_of(&cluster, "cluster update --replicas 3").await["transient_refusals"], "close");
    assert_eq!(json_of(&cluster, "cluster update --transient-refusals code").await["transient_refusals"], "code");
    let is_told = async || {
        matches!(
            Client::connect(&options).await,
            Err(ClientError::Refused { reason: ReasonCode::SERVER_UNAVAILABLE, .. })
        )
    };
    until("the client gets a CONNACK", is_told).await.unwrap();
}

#[tokio::test]
#[ignore = "interop: needs Node.js"]
async fn a_burst_of_mqttjs_arrives_once_over_one_connection() {
    let cluster = start(1).await;
    let (id, token) = &credentials(&cluster)[0];
    let url = format!("mqtt://{}", cluster.info().node(1).mqtt);
    output(node("burst.cjs").args([&url, id, token])).await;
}
