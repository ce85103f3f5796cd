//! The console in Chromium, against three nodes. The tests themselves are in tests/clients/console.

use std::fs;
use std::process::Command;

use crate::dev::Cluster;
use crate::harness::{PROGRAM, reconfigure, script, start, three, tool, with_all_shards};

/// Each wait in these files has its own deadline.
fn node(file: &str) -> Command {
    let mut command = Command::new("node");
    command.arg(script(file)).env("NODE_PATH", tool("node/node_modules")).env("PROGRAM", PROGRAM);
    command
}

async fn in_browser(file: &str) {
    let cluster = with_all_shards(3).await;
    run_against(&cluster, node(file)).await;
}

async fn run_against(cluster: &Cluster, command: Command) {
    let mut command = tokio::process::Command::from(command);
    command.env("DEV_DIR", cluster.folder());
    assert!(command.kill_on_drop(true).status().await.expect("Node.js runs").success());
}

#[tokio::test]
#[ignore = "interop: needs Chromium"]
async fn a_newcomer_publishes_kills_a_node_and_finds_a_refusal() {
    in_browser("console/first_visit.mjs").await;
}

#[tokio::test]
#[ignore = "interop: needs Chromium"]
async fn every_page_and_form_works() {
    in_browser("console/pages.mjs").await;
}

#[tokio::test]
#[ignore = "interop: needs Chromium"]
async fn people_sign_in_with_openid_connect() {
    let mut cluster = three().await;
    // Node 1 serves the console with the operator's certificate.
    let directory = cluster.folder().join("tls");
    let own = rcgen::generate_simple_self_signed(["console.localhost".to_owned()]).unwrap();
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("console.crt"), own.cert.pem()).unwrap();
    fs::write(directory.join("console.key"), own.signing_key.serialize_pem()).unwrap();
    let listeners = format!("[listeners]\ntls_dir = {directory:?}\n");
    reconfigure(&mut cluster, |text| {
        text.replace("[listeners]\n", &listeners).replace("[api]\n", "[api]\ntls = 'on'\n")
    })
    .await;
    let mut command = node("console/sign_in.mjs");
    command.env("TRUSTED_CERTIFICATE", directory.join("console.crt"));
    run_against(&cluster, command).await;
}

#[tokio::test]
#[ignore = "interop: needs Chromium"]
async fn an_operator_follows_queued_bytes_to_a_device_and_purges_its_queue() {
    in_browser("console/fleet.mjs").await;
}

#[tokio::test]
#[ignore = "interop: needs Chromium"]
async fn settings_can_be_edited() {
    let cluster = start(1).await;
    run_against(&cluster, node("console/settings.mjs")).await;
}

#[test]
#[ignore = "interop: needs Node.js"]
fn the_modules_that_need_no_browser() {
    assert!(node("console/units.mjs").status().expect("Node.js runs").success());
}
