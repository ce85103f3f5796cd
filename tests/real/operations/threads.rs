//! The threads of a node.

use std::collections::BTreeSet;
use std::fs;

use crate::dev::until;

use crate::harness::start;

/// Which of the threads of features the process has.
fn feature_threads(pid: i32) -> BTreeSet<String> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("the node runs");
    let names = threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("comm")).ok());
    let of_a_feature = |name: &String| ["hooks", "hubs", "ingests", "outbound", "pushes"].contains(&name.as_str());
    names.map(|name| name.trim().to_owned()).filter(of_a_feature).collect()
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
