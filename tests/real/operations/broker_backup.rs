//! One broker is backed up, and restored into a running cluster. Whole backups of brokers that move.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use rookery_broker::mqtt::codec::{QoS, ReasonCode};
use rookery_config::Location;
use rookery_node::backups::{Extract, Storage};
use rookery_proto::admin::BeginRestoreRequest;
use rookery_proto::admin::broker_backups_client::BrokerBackupsClient;
use tokio::process::Command;

use super::backup::{authorized, finds_messages, leave_messages, part};
use crate::dev::Cluster;
use crate::harness::{
    PROGRAM, connect, folder, folder_with_few_shards, json_of, next_message, output, refusal, run, start, start_in,
    three_in, with_all_shards,
};
use crate::mqtt::sessions::session;

const HELLO: &str = "hello --namespace demo";

type Credential = (String, String);

fn new_file() -> String {
    folder().with_extension("backup").display().to_string()
}

async fn issue(cluster: &Cluster, client: &str, kind: &str) -> Credential {
    let issued = json_of(cluster, &format!("broker issue {HELLO} --client-id {client} --type {kind}")).await;
    (client.to_owned(), issued[client].as_str().expect("a credential").to_owned())
}

async fn fails(cluster: &Cluster, command: &str, expected: &str) {
    let error = cluster.cli(1, &Vec::from_iter(command.split(' '))).await.expect_err(command).to_string();
    assert!(error.contains(expected), "{error}");
}

/// Leaves an offline member of a shared subscription, with one job.
async fn leave_job(cluster: &Cluster, worker: &Credential, sender: &Credential) {
    let (mut member, _) = session(cluster, 1, worker, |_| {}).await;
    member.subscribe(&[(format!("$share/all/{}", worker.0).as_str(), QoS::AtLeastOnce)]).await.expect("subscribes");
    member.disconnect().await.expect("leaves");
    connect(cluster, 1, sender).await.publish(&worker.0, "before", QoS::AtLeastOnce, false).await.expect("is queued");
}

async fn finds_jobs(cluster: &Cluster, worker: &Credential, sender: &Credential) {
    connect(cluster, 1, sender).await.publish(&worker.0, "after", QoS::AtLeastOnce, false).await.expect("is queued");
    let (mut member, connack) = session(cluster, 1, worker, |_| {}).await;
    assert!(connack.session_present, "{}", worker.0);
    assert_eq!([next_message(&mut member).await.1, next_message(&mut member).await.1], ["before", "after"]);
}

/// Does what a command line does before it is killed.
async fn begin_restore(cluster: &Cluster, file: &str) {
    let backup = Extract::open(Storage::default(), &Location::Path(file.into()), None, None).expect("is a backup");
    let backup = backup.head().expect("is small");
    let request = BeginRestoreRequest { namespace: "demo".into(), name: "hello".into(), backup, ..<_>::default() };
    let url = format!("http://{}", cluster.info().node(1).grpc);
    let mut client = BrokerBackupsClient::connect(url).await.expect("connects");
    client.begin_restore(authorized(cluster, request)).await.expect("begins");
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_deleted_broker_returns_with_its_revocations_and_also_serves_in_a_cluster_with_more_shards() {
    let cluster = start(1).await;
    let [device, worker, stolen] = &Vec::from_iter(cluster.issue(3).await.unwrap()).try_into().unwrap();
    let sender = &issue(&cluster, "sender", "PASSWORD").await;
    let leaked = &issue(&cluster, "leaked", "PASSWORD").await;
    json_of(&cluster, &format!("broker revoke {HELLO} {}", leaked.1)).await;
    json_of(&cluster, "broker create neighbor --namespace demo").await;
    leave_messages(&cluster, 1, device, sender).await;
    leave_job(&cluster, worker, sender).await;
    let [file, damaged, whole] = [(); 3].map(|()| new_file());
    json_of(&cluster, &format!("broker backup {HELLO} {file}")).await;
    let bytes = fs::read(&file).expect("reads");
    assert!(!String::from_utf8_lossy(&bytes).contains("neighbor"));
    let restore = format!("broker restore {file}");
    fails(&cluster, &format!("{restore} --new-name twin"), "already exists as hello").await;

    json_of(&cluster, &format!("broker revoke {HELLO} {}", stolen.1)).await;
    json_of(&cluster, &format!("broker delete {HELLO} --yes")).await;
    fs::write(&damaged, &bytes[..bytes.len() - 1]).expect("is written");
    fails(&cluster, &format!("broker restore {damaged}"), "the backup is incomplete").await;
    fails(&cluster, &format!("broker describe {HELLO}"), "no broker").await;
    begin_restore(&cluster, &file).await;
    assert!(cluster.connect(1, &device.0, &device.1).await.is_err(), "half a broker is served");
    json_of(&cluster, &format!("cluster backup {whole}")).await;
    fails(&cluster, &format!("broker restore {whole} --broker hello"), "the backup has no such broker").await;

    let has_everything = async |cluster: &Cluster| {
        finds_messages(&mut session(cluster, 1, device, |_| {}).await.0).await;
        finds_jobs(cluster, worker, sender).await;
        assert_eq!(refusal(cluster.connect(1, &leaked.0, &leaked.1).await), ReasonCode::NOT_AUTHORIZED);
    };
    json_of(&cluster, &restore).await;
    has_everything(&cluster).await;
    assert_eq!(refusal(cluster.connect(1, &stolen.0, &stolen.1).await), ReasonCode::NOT_AUTHORIZED);
    drop(cluster);

    let other = with_all_shards(1).await;
    fails(&other, &restore, "broker hello already exists").await;
    json_of(&other, &format!("{restore} --new-name moved")).await;
    has_everything(&other).await;
    // This needs the private key, under another master key.
    json_of(&other, "broker issue moved --namespace demo").await;
    [file, damaged, whole].iter().try_for_each(fs::remove_file).expect("go");
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_renamed_broker_gets_its_own_ingest_directory_and_the_command_says_what_is_missing() {
    let cluster = start(1).await;
    let file = new_file();
    for command in [
        "namespace create other",
        "broker create far --namespace other",
        "broker create near --namespace demo",
        "link create up --broker far --namespace other --to demo/hello --filter up",
        "link create down --broker hello --namespace demo --to near --direction in --filter down",
        "ingest create sales --broker hello --namespace demo",
    ] {
        json_of(&cluster, command).await;
    }
    json_of(&cluster, &format!("broker backup {HELLO} {file}")).await;
    issue(&cluster, "late", "PASSWORD").await;
    json_of(&cluster, &format!("broker delete {HELLO} --yes")).await;

    let restored =
        run(&mut Command::from(cluster.command(1, &["broker", "restore", &file, "--new-name", "again"]))).await;
    let said = String::from_utf8_lossy(&restored.stderr);
    let reconnect = "link update up --broker far --namespace other --to demo/again";
    for expected in [reconnect, "waited for the bridge down", "warning: 1 password(s)"] {
        assert!(said.contains(expected), "{said}");
    }
    json_of(&cluster, reconnect).await;
    let ingest = json_of(&cluster, "ingest describe sales --broker again --namespace demo").await;
    assert!(ingest.to_string().contains("/demo/again/sales"), "{ingest}");
    fs::remove_file(file).expect("goes");
}

#[tokio::test]
#[ignore = "long: moves a broker, and starts a second cluster"]
async fn a_backup_begins_again_after_a_move_and_restores_the_moved_broker_into_any_shards() {
    let cluster = three_in("eu").await;
    let first = part(&cluster, Bytes::new()).await.expect("is made");
    let pinned = part(&cluster, first.next).await.expect("is made");
    json_of(&cluster, "broker create moved --namespace demo").await;
    json_of(&cluster, "broker create plant --namespace demo --home eu").await;
    let mut fleets = Vec::new();
    // Both cells count their IDs from 1.
    for broker in ["hello", "plant", "moved"] {
        let issued = json_of(&cluster, &format!("broker issue {broker} --namespace demo --number 7")).await;
        let tokens = issued.as_object().expect("tokens by client").iter();
        let fleet = Vec::from_iter(tokens.map(|(id, token)| (id.clone(), token.as_str().expect("text").to_owned())));
        for worker in &fleet[1..] {
            leave_job(&cluster, worker, &fleet[0]).await;
        }
        fleets.push(fleet);
    }
    json_of(&cluster, "broker move moved --namespace demo --home eu").await;
    let failure = part(&cluster, pinned.next).await.expect_err("its pins are in the old shards");
    assert!(failure.message().contains("has moved during this backup"), "{failure:?}");
    let file = new_file();
    json_of(&cluster, &format!("cluster backup {file}")).await;
    let has_all_jobs = async |cluster: &Cluster| {
        for fleet in &fleets {
            for worker in &fleet[1..] {
                finds_jobs(cluster, worker, &fleet[0]).await;
            }
        }
    };
    for (broker, home) in [("hello", "--home eu"), ("moved", "--no-home")] {
        json_of(&cluster, &format!("broker delete {broker} --namespace demo --yes")).await;
        json_of(&cluster, &format!("broker restore {file} --broker {broker} {home}")).await;
    }
    has_all_jobs(&cluster).await;
    let token = fs::read(&cluster.info().api_token_file).expect("reads");
    let data = folder_with_few_shards();
    fs::write(data.join(Path::new(&cluster.info().api_token_file).file_name().expect("a file")), token)
        .expect("writes");
    drop(cluster);

    let restore = ["cluster", "restore", &file, "--without-homes", "--config", "node-1.toml"];
    output(Command::new(PROGRAM).args(restore).current_dir(&data)).await;
    let restored = start_in(Path::new(PROGRAM), &data, 1).await;
    has_all_jobs(&restored).await;
    fs::remove_file(file).expect("goes");
}
