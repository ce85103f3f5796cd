//! The console in Chromium, against three nodes. The tests themselves are in tests/clients/console.

use std::process::Command;

use crate::harness::{PROGRAM, script, tool, with_all_shards};

/// Each wait in these files has its own deadline.
fn node(file: &str) -> Command {
    let mut command = Command::new("node");
    command.arg(script(file)).env("NODE_PATH", tool("node/node_modules")).env("PROGRAM", PROGRAM);
    command
}

async fn in_browser(file: &str) {
    let cluster = with_all_shards(3).await;
    let mut command = tokio::process::Command::from(node(file));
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
    in_browser("console/sign_in.mjs").await;
}

#[test]
#[ignore = "interop: needs Node.js"]
fn the_modules_that_need_no_browser() {
    assert!(node("console/units.mjs").status().expect("Node.js runs").success());
}
