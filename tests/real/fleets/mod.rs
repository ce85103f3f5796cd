//! Devices and servers that were set up for another broker.

mod ceilings;
mod certificates;
mod mosquitto;
mod passwords;
mod pushes;
mod seeded;
mod servers;
mod shares;
mod sizes;
mod small_disk;
mod users;

use rookery_broker::mqtt::codec::{QoS, Will};
use rookery_edge::client::{Client, ClientError, Options, Scheme};
use serde_json::Value;
use tokio::process::Command;

use crate::dev::Cluster;
use crate::harness::{json_of, output};

/// Runs `broker VERB` for the demo broker.
async fn broker(cluster: &Cluster, verb: &str, words: &str) -> Value {
    json_of(cluster, &format!("broker {verb} hello --namespace demo {words}")).await
}

/// Runs a command about something in the demo broker.
async fn admin(cluster: &Cluster, words: &str) -> Value {
    json_of(cluster, &format!("{words} --broker hello --namespace demo")).await
}

/// `who` is `CLIENT-ID`, or `CLIENT-ID USER PASSWORD`.
fn options(cluster: &Cluster, node: u64, who: &str) -> Options {
    let mut words = who.split(' ').map(str::to_owned);
    let usual = cluster.info().options(node, Scheme::Mqtt, &words.next().unwrap_or_default(), "");
    Options { user_name: words.next(), password: words.next(), ..usual }
}

async fn log_in(cluster: &Cluster, node: u64, who: &str) -> Result<Client, ClientError> {
    Client::connect(&options(cluster, node, who)).await.map(|(client, _)| client)
}

fn will(topic: &str) -> Will {
    let (retain, payload, delay, properties) = Default::default();
    Will { topic: topic.into(), qos: QoS::AtLeastOnce, retain, payload, delay, properties }
}

fn keeping(options: Options) -> Options {
    Options { clean_start: false, session_expiry: Some(600), ..options }
}

async fn may_subscribe(client: &mut Client, filter: &str) -> bool {
    match client.subscribe(&[(filter, QoS::AtLeastOnce)]).await {
        Err(ClientError::Failed { .. }) => false,
        answer => answer.map(|_| true).expect("is answered"),
    }
}

/// A command in the cluster's folder.
fn command(cluster: &Cluster, line: &str) -> Command {
    let words = Vec::from_iter(line.split_whitespace());
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).current_dir(cluster.folder());
    command
}

async fn shell(cluster: &Cluster, script: &str) -> String {
    output(command(cluster, "sh -ec").arg(script)).await
}

/// Writes a file into the cluster's folder, and returns its path.
fn write(cluster: &Cluster, name: &str, text: &str) -> String {
    std::fs::write(cluster.folder().join(name), text).expect("is written");
    path(cluster, name)
}

fn path(cluster: &Cluster, name: &str) -> String {
    cluster.folder().join(name).display().to_string()
}

/// The kind and the reason of a client's refusals.
async fn refusals_of(cluster: &Cluster, client: &str) -> String {
    json_of(cluster, &format!("client refusals {client}")).await["refusals"].to_string()
}
