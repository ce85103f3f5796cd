//! New clusters with the data of an old one: from a backup, and from the last remaining node.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Output, Stdio};

use bytes::Bytes;
use rookery_broker::mqtt::codec::QoS;
use rookery_edge::client::{Client, Scheme};
use rookery_proto::admin::cluster_client::ClusterClient;
use rookery_proto::admin::{BackupReply, BackupRequest};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tonic::{Code, Request, Status};

use crate::dev::{Cluster, until};
use crate::harness::{
    PROGRAM, connect, credentials, folder, free_address, json_of, next_message, output, run, three, with_all_shards,
};
use crate::mqtt::sessions::{session, settled};
use crate::operations::bad_start::settings;

/// Queues a message for a session on node `id` and in a named queue, and retains another one.
pub async fn leave_messages(cluster: &Cluster, id: u64, who: &(String, String), other: &(String, String)) {
    let info = cluster.info();
    let create =
        format!("queue create news --filter news/# --keep 1h --broker {} --namespace {}", info.broker, info.namespace);
    cluster.cli(id, &create.split(' ').collect::<Vec<_>>()).await.expect("is created");
    let (mut held, _) = session(cluster, id, who, |_| {}).await;
    held.subscribe(&[("news/+", QoS::AtLeastOnce)]).await.expect("subscribes");
    settled(&mut held).await;
    drop(held);
    let mut publisher = connect(cluster, id, other).await;
    publisher.publish("news/a", "queued", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    publisher.publish("state", "kept", QoS::AtLeastOnce, true).await.expect("is acknowledged");
}

/// Checks that the returning client gets them.
pub async fn finds_messages(held: &mut Client) {
    assert_eq!(next_message(held).await, ("news/a".into(), "queued".into()));
    for filter in ["$queue/news", "$replay/news/first"] {
        held.subscribe(&[(filter, QoS::AtLeastOnce)]).await.expect("subscribes");
        assert_eq!(next_message(held).await, ("news/a".into(), "queued".into()), "{filter}");
    }
    held.subscribe(&[("state", QoS::AtLeastOnce)]).await.expect("subscribes");
    assert_eq!(next_message(held).await, ("state".into(), "kept".into()));
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_new_cluster_goes_on_with_a_backup() {
    let mut cluster = three().await;
    let [who, other] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    leave_messages(&cluster, 2, who, other).await;
    let folder = folder();
    fs::create_dir_all(&folder).expect("is made");
    let backup = folder.join("cluster.backup");
    let file = backup.display().to_string();
    let made = async || cluster.cli(3, &["cluster", "backup", &file]).await.is_ok();
    until("a backup is made", made).await.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(fs::metadata(&backup).expect("is there").permissions().mode() & 0o777, 0o600);
    assert!(cluster.cli(3, &["cluster", "backup", &file]).await.is_err(), "no file is replaced");
    cluster.stop().await.expect("stops");

    let mqtt = free_address();
    let config = settings(&folder, &mqtt.to_string(), "off");
    let restore = |file: &str| {
        let mut command = Command::new(PROGRAM);
        command.args(["cluster", "restore", file, "--config", &config]);
        command
    };
    let (whole, cut) = (fs::read(&backup).expect("reads"), folder.join("cut").display().to_string());
    fs::write(&cut, &whole[..whole.len() - 1]).expect("is written");
    let refused = run(&mut restore(&cut)).await;
    assert!(!refused.status.success() && said(&refused).contains("the backup is incomplete"), "{refused:?}");
    assert!(!folder.join("data").exists(), "nothing was changed");
    output(&mut restore(&file)).await;
    let mut node =
        Command::new(PROGRAM).args(["serve", "--config", &config]).kill_on_drop(true).spawn().expect("starts");
    let authority = |data: &Path| fs::read_to_string(data.join("pki/ca.crt")).expect("reads");
    let old = fs::read_to_string(&cluster.info().ca).expect("reads");
    assert_eq!(authority(&folder.join("data")), old, "clients need no new file");
    let renewed = folder.join("renewed");
    output(restore(&file).args(["--new-authority", "--node-data-dir"]).arg(&renewed)).await;
    assert_ne!(authority(&renewed), old);
    let at_new = |options: &mut rookery_edge::client::Options| {
        options.url = format!("mqtt://{mqtt}").parse().expect("an address");
    };
    let (mut held, connack) = session(&cluster, 1, who, at_new).await;
    assert!(connack.session_present);
    finds_messages(&mut held).await;
    let refused = run(&mut restore(&file)).await;
    assert!(said(&refused).contains("belongs to a node"), "{refused:?}");
    node.kill().await.expect("ends");
    an_interrupted_recovery_goes_on(&folder.join("other"), &backup).await;
    fs::remove_dir_all(&folder).expect("goes");
}

/// The recovery was interrupted because the disk was full. The old data had already been moved aside.
async fn an_interrupted_recovery_goes_on(folder: &Path, backup: &Path) {
    let data = folder.join("data");
    fs::create_dir_all(data.join("retained")).expect("is made");
    fs::copy(backup, data.join("recovery.backup")).expect("is copied");
    let config = settings(folder, &free_address().to_string(), "off");
    for command in [&["serve"][..], &["cluster", "init"]] {
        let refused = run(Command::new(PROGRAM).args(command).args(["--config", &config])).await;
        assert!(said(&refused).contains("was interrupted: run `rookery cluster recover"), "{refused:?}");
    }
    let recovered = recover(Path::new(&config), "").await;
    assert!(recovered.status.success() && said(&recovered).contains("1 broker(s)"), "{recovered:?}");
    assert!(data.join("node.json").exists() && !data.join("recovery.backup").exists());
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Runs `cluster recover` and answers its question.
async fn recover(config: &Path, answer: &str) -> Output {
    let mut command = Command::new(PROGRAM);
    command.args(["cluster", "recover", "--force", "--config"]).arg(config).kill_on_drop(true);
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("starts");
    child.stdin.take().expect("piped").write_all(answer.as_bytes()).await.expect("is read");
    child.wait_with_output().await.expect("ends")
}

/// Waits until node `id` has applied every entry that any node has applied so far. An acknowledged message is only on a
/// majority: a spare follower gets it some 200 ms later.
async fn catches_up(cluster: &Cluster, id: u64) {
    let groups_at = async |node| cluster.status(node).await.expect("answers").groups;
    for node in &cluster.info().nodes {
        let wanted = groups_at(node.id).await;
        let has_all = async || {
            let own = groups_at(id).await;
            wanted.iter().all(|group| own.iter().any(|it| it.group == group.group && it.applied >= group.applied))
        };
        until(&format!("node {id} catches up"), has_all).await.unwrap_or_else(|error| panic!("{error}"));
    }
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn the_last_node_founds_a_new_cluster_with_what_it_has() {
    let mut cluster = three().await;
    // `restart` connects with the first credential to see whether the node serves. So the session must belong to the
    // second one.
    let [other, who] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    leave_messages(&cluster, 3, who, other).await;
    catches_up(&cluster, 3).await;
    let config = cluster.folder().join("node-3.toml");
    let running = recover(&config, "yes\n").await;
    assert!(!running.status.success() && said(&running).contains("in use"), "{running:?}");
    for node in [1, 2] {
        cluster.kill(node).await.expect("dies");
    }
    cluster.terminate(3).await.expect("ends");
    let declined = recover(&config, "\n").await;
    assert!(!declined.status.success() && said(&declined).contains("nothing was changed"), "{declined:?}");
    let recovered = recover(&config, "yes\n").await;
    assert!(recovered.status.success(), "{recovered:?}");
    assert!(said(&recovered).contains("node-3, it had: node-1, node-2"), "{recovered:?}");
    cluster.restart(3).await.expect("serves alone");
    // The client trusts the old `ca.crt`.
    let url = cluster.info().options(3, Scheme::Mqtts, "", "").url;
    let (mut held, connack) = session(&cluster, 3, who, |options| options.url = url.clone()).await;
    assert!(connack.session_present);
    finds_messages(&mut held).await;

    // An old node comes back. It has a certificate of the same authority, and the same number as the new node.
    let log = fs::File::create(cluster.folder().join("node-1.log")).expect("is made");
    let mut old = Command::new(PROGRAM);
    old.args(["serve", "--config"]).arg(cluster.folder().join("node-1.toml")).stderr(log).kill_on_drop(true);
    let _old = old.spawn().expect("starts");
    let stays_out = async || cluster.log(1).contains("another node or program responds there");
    until("the old node is turned away", stays_out).await.unwrap_or_else(|error| panic!("{error}"));
    let status = cluster.status(3).await.expect("answers");
    assert!(status.groups.iter().all(|group| group.voters == [1] && group.leader == Some(1)), "{status:?}");
    held.ping().await.expect("the connection holds");
}

pub fn authorized<T>(cluster: &Cluster, message: T) -> Request<T> {
    let token = fs::read_to_string(&cluster.info().api_token_file).expect("reads");
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {}", token.trim()).parse().expect("is text"));
    request
}

/// Asks node 1 for the part of a backup that begins at `after`.
pub async fn part(cluster: &Cluster, after: Bytes) -> Result<BackupReply, Status> {
    let request = authorized(cluster, BackupRequest { seal: vec![7; 32].into(), after });
    let mut client = ClusterClient::connect(format!("http://{}", cluster.info().node(1).grpc)).await.expect("connects");
    client.backup(request).await.map(tonic::Response::into_inner)
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_backup_has_the_messages_that_links_move_meanwhile_and_ends_if_it_loses_its_pins() {
    const LINKS: usize = 6;
    let mut cluster = with_all_shards(1).await;
    let links = async |words: &str| {
        let mut said = Vec::new();
        for link in 0..LINKS {
            let words = words.replace('N', &link.to_string());
            said.push(json_of(&cluster, &format!("link {words} --broker hello --namespace demo")).await);
        }
        said
    };
    json_of(&cluster, "broker create central --namespace demo").await;
    json_of(&cluster, "queue create all --filter # --partitions 16 --broker central --namespace demo").await;
    links("create up-N --to central --filter N/#").await;
    links("pause up-N").await;
    let topics = Vec::from_iter((0..LINKS * 10).map(|number| format!("{}/job-{number}/end", number % LINKS)));
    let mut publisher = connect(&cluster, 1, &credentials(&cluster)[0]).await;
    for topic in &topics {
        publisher.publish(topic, "", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    }

    let (mut missing, mut after, mut have_moved) = (BTreeSet::from_iter(&topics), Bytes::new(), false);
    loop {
        let reply = part(&cluster, after).await.expect("is made");
        missing.retain(|topic| !reply.items.iter().any(|item| String::from_utf8_lossy(item).contains(*topic)));
        after = reply.next;
        if after.is_empty() {
            break;
        }
        // Some partitions are copied by now, and some links are not.
        if missing.len() <= topics.len() / 2 && !std::mem::replace(&mut have_moved, true) {
            links("resume up-N").await;
            let are_empty = async || links("describe up-N").await.iter().all(|link| link["backlog"] == 0);
            until("the links have caught up", are_empty).await.expect("in time");
        }
    }
    assert!(have_moved && missing.is_empty(), "{missing:?}");

    let first = part(&cluster, Bytes::new()).await.expect("is made");
    let pinned = part(&cluster, first.next).await.expect("is made");
    links("delete up-N").await;
    let failure = part(&cluster, pinned.next).await.expect_err("would lack what the links have moved");
    assert!(failure.message().contains("a bridge was deleted"), "{failure:?}");

    let before_pins = part(&cluster, Bytes::new()).await.expect("is made").next;
    let mut after = part(&cluster, before_pins).await.expect("is made").next;
    cluster.kill(1).await.expect("dies");
    cluster.restart(1).await.expect("serves");
    let refused = loop {
        match part(&cluster, after).await {
            Ok(reply) => after = reply.next,
            Err(refused) => break refused,
        }
        assert!(!after.is_empty(), "the backup has ended without its pins");
    };
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
}
