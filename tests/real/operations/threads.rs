//! The threads of a node.

use std::collections::BTreeSet;
use std::fs;

use rustix::process::{Pid, getpriority_process};

use crate::dev::until;
use crate::harness::{PROGRAM, folder, folder_with_few_shards, start, start_in, write_script};

/// The name and the nice value of each thread of the process.
fn threads(pid: i32) -> BTreeSet<(String, i32)> {
    let describe = |thread: fs::DirEntry| {
        let name = fs::read_to_string(thread.path().join("comm")).ok()?;
        let id = Pid::from_raw(thread.file_name().to_str()?.parse().ok()?);
        Some((name.trim().to_owned(), getpriority_process(id).ok()?))
    };
    fs::read_dir(format!("/proc/{pid}/task")).expect("the node runs").flatten().filter_map(describe).collect()
}

/// Which of the threads of features the process has.
fn feature_threads(pid: i32) -> BTreeSet<String> {
    let of_a_feature = |name: &String| ["hooks", "hubs", "ingests", "outbound", "pushes"].contains(&name.as_str());
    threads(pid).into_iter().map(|(name, _)| name).filter(of_a_feature).collect()
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn the_threads_of_a_feature_start_when_it_is_used() {
    let cluster = start(1).await;
    let pid = cluster.info().node(1).pid;
    assert_eq!(feature_threads(pid), BTreeSet::new());

    let info = cluster.info();
    let create = ["push", "create", "orders", "--filter", "orders/#", "--url", "http://127.0.0.1:9/"];
    let arguments = [&create[..], &["--broker", &info.broker, "--namespace", &info.namespace]].concat();
    cluster.cli(1, &arguments).await.expect("is created");
    until("push subscriptions have threads", async || !feature_threads(pid).is_empty()).await.expect("they start");
    assert_eq!(feature_threads(pid), BTreeSet::from(["pushes".to_owned()]));
}

#[tokio::test]
#[ignore = "cluster: needs the right to raise a priority"]
async fn threads_that_serve_clients_leave_a_high_priority_to_the_control_plane() {
    let scripts = folder();
    fs::create_dir_all(&scripts).expect("a folder");
    let program = scripts.join("rookery");
    // As the systemd unit starts it.
    write_script(&program, &format!("exec nice -n $((-10 - $(nice))) '{PROGRAM}' \"$@\"")).await;
    let cluster = start_in(&program, &folder_with_few_shards(), 1).await;

    let high = ["control", "meta-log-sync"].map(|name| (name.to_owned(), -10));
    let low = ["worker-0", "shards", "data", "handshakes", "segment-log", "retained"].map(|name| (name.to_owned(), 0));
    let expected: BTreeSet<_> = high.into_iter().chain(low).collect();
    let mut found = threads(cluster.info().node(1).pid);
    found.retain(|(name, _)| expected.iter().any(|(wanted, _)| wanted == name));
    assert_eq!(found, expected);
    fs::remove_dir_all(scripts).expect("is removed");
}
