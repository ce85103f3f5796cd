//! Backups that the nodes make by themselves.

use std::fs;
use std::path::Path;

use rookery_base::rng::{Rng as _, SystemRng};
use rookery_broker::mqtt::codec::QoS;
use serde_json::Value;
use tokio::process::{Child, Command};

use super::backup::{finds_messages, leave_messages};
use super::bad_start::settings;
use crate::dev::{Cluster, until};
use crate::features::ingest::python;
use crate::harness::{PROGRAM, Talker, connect, credentials, free_address, get, json_of, output, run, start, three};
use crate::mqtt::sessions::session;

/// The program, with two keys and the credentials for the store at `endpoint`.
fn program(endpoint: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    command.env_clear().env("KEY", "ab".repeat(32)).env("WRONG_KEY", "cd".repeat(32)).kill_on_drop(true);
    command.envs([("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "test"), ("AWS_ENDPOINT_URL", endpoint)]);
    command
}

async fn restart_with_backups(cluster: &mut Cluster, id: u64, to: &str, endpoint: &str) -> Child {
    cluster.terminate(id).await.expect("ends");
    let mut serve = program(endpoint);
    serve.args(["serve", "--backup-every=2s", "--backup-keep=1", "--backup-key=env:KEY", "--backup-to", to]);
    serve.arg("--config").arg(cluster.folder().join(format!("node-{id}.toml")));
    serve.stderr(fs::File::create(cluster.folder().join(format!("node-{id}.log"))).expect("is made"));
    let node = serve.spawn().expect("starts");
    cluster.serves(id).await.expect("in time");
    node
}

/// Waits until the status at node 1 fits, and returns its part about backups.
async fn status(cluster: &Cluster, fits: impl Fn(&Value) -> bool) -> Value {
    let mut found = Value::Null;
    let seen = async || {
        found = json_of(cluster, "cluster status").await["backups"].take();
        fits(&found)
    };
    until("the status of backups fits", seen).await.unwrap_or_else(|error| panic!("{error}: {found}"));
    found
}

fn is_good(backups: &Value) -> bool {
    backups["age"].is_u64() && backups["error"] == ""
}

/// Restores the newest backup in `from`, and reads the messages of [`leave_messages`].
async fn restore(cluster: &Cluster, from: &str, endpoint: &str) {
    let mqtt = free_address();
    let config = settings(cluster.folder(), &mqtt.to_string(), "off");
    let restore = ["cluster", "restore", from, "--config", &config, "--backup-key"];
    for (key, error) in [("", "the backup is encrypted"), ("env:WRONG_KEY", "another key")] {
        let refused = run(program(endpoint).args(restore).arg(key)).await;
        assert!(String::from_utf8_lossy(&refused.stderr).contains(error), "{refused:?}");
    }
    output(program(endpoint).args(restore).arg("env:KEY")).await;
    let _node = program(endpoint).args(["serve", "--config", &config]).spawn().expect("starts");
    let url = format!("mqtt://{mqtt}");
    let (mut held, _) = session(cluster, 1, &credentials(cluster)[1], |it| it.url = url.parse().expect("a URL")).await;
    finds_messages(&mut held).await;
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn another_node_continues_the_backups_and_every_node_reports_them() {
    let mut cluster = three().await;
    let [other, who] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    leave_messages(&cluster, 1, who, other).await;
    let no_store = format!("http://{}", free_address());
    let to = cluster.folder().join("backups").display().to_string();
    let mut second = restart_with_backups(&mut cluster, 2, &to, &no_store).await;
    status(&cluster, |it| it["overdue"] == true && it["error"].to_string().contains("No such file")).await;
    assert!(json_of(&cluster, "cluster status").await["warnings"].to_string().contains("no backup from the last 4s"));
    let metrics = get(&cluster.info().node(1).http, "/metrics").await.expect("responds");
    assert!(metrics.contains("rookery_backup_overdue 1") && metrics.contains("rookery_backup_failing 1"));

    fs::create_dir(&to).unwrap();
    let first = status(&cluster, is_good).await;
    let mut third = restart_with_backups(&mut cluster, 3, &to, &no_store).await;
    second.kill().await.unwrap();
    status(&cluster, |it| is_good(it) && it["node"] == "node-3").await;
    assert!(!Path::new(first["location"].as_str().unwrap()).exists(), "only one backup is kept");
    third.kill().await.unwrap();
    for file in fs::read_dir(&to).unwrap() {
        assert!(!String::from_utf8_lossy(&fs::read(file.unwrap().path()).unwrap()).contains("queued"));
    }
    restore(&cluster, &to, &no_store).await;
}

#[tokio::test]
#[ignore = "interop: needs an S3 server"]
async fn a_backup_goes_to_s3_in_parts_and_comes_back() {
    let mut store = Talker::start(&mut python("s3.py"));
    let endpoint = store.line("http://").await;
    let mut cluster = start(1).await;
    let [other, who] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    leave_messages(&cluster, 1, who, other).await;
    let mut publisher = connect(&cluster, 1, other).await;
    let mut noise = vec![0; 60_000];
    SystemRng.fill(&mut noise);
    for number in 0..290 {
        publisher.publish(&format!("noise/{number}"), noise.clone(), QoS::AtLeastOnce, true).await.unwrap();
    }
    let to = "s3://lake/mqtt backups/";
    let mut node = restart_with_backups(&mut cluster, 1, to, &endpoint).await;
    status(&cluster, |it| it["error"].to_string().contains("the bucket does not exist")).await;
    output(python("bucket.py").args(["create", &endpoint, "lake"])).await;
    let first = status(&cluster, is_good).await;
    assert!(first["bytes"].as_u64() > Some(16 << 20), "{first}");
    status(&cluster, |it| is_good(it) && it["location"] != first["location"]).await;
    node.kill().await.unwrap();

    let deleted = ["cluster", "restore", first["location"].as_str().unwrap(), "--node-data-dir"];
    let refused = run(program(&endpoint).args(deleted).arg(cluster.folder().join("unused"))).await;
    assert!(String::from_utf8_lossy(&refused.stderr).contains("there is no backup"), "{refused:?}");
    restore(&cluster, to, &endpoint).await;

    cluster.restart(1).await.expect("serves without the settings");
    status(&cluster, Value::is_null).await;
}
