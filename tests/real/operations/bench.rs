//! `rookery bench` over all transports, and with subscribers that have sessions.

use serde_json::{Map, Value, json};
use tokio::process::Command;

use crate::harness::{credentials, folder, output, start};

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn messages_for_absent_subscribers_are_counted_over_each_transport_and_so_is_their_loss() {
    let (cluster, file) = (start(1).await, folder().with_extension("credentials.json"));
    let tokens: Map<_, _> = credentials(&cluster).into_iter().map(|(client, token)| (client, token.into())).collect();
    std::fs::write(&file, Value::from(tokens).to_string()).expect("the folder can be written");
    let info = cluster.info();
    let bench = async |flags: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rookery"));
        command.args("bench pairs --pubs 1 --away --count 300 --qos 1 --json".split(' '));
        command.args(flags).arg("--credentials").arg(&file);
        let report: Value = serde_json::from_str(&output(&mut command).await).expect("it prints JSON");
        json!([report["count"], report["drained"]["count"], report["lost"], report["duplicates"], report["failed"]])
    };
    let (node, ca) = (info.node(1), info.ca.to_str().expect("is text"));
    let url = |scheme| format!("--url={scheme}://localhost");
    for flags in [
        &["--hosts", &node.mqtt][..],
        &["--hosts", &node.mqtts, &url("mqtts"), "--ca", ca, "--payload=5KiB"],
        &["--hosts", &node.ws, &url("ws")],
        &["--hosts", &node.wss, &url("wss"), "--ca", ca, "--payload=5KiB", "--full-handshakes"],
    ] {
        assert_eq!(bench(flags).await, json!([300, 300, 0, 0, 0]), "{flags:?}");
    }

    let limit = ["broker", "update", &info.broker, "--namespace", &info.namespace, "--set", "queue_messages=10"];
    cluster.cli(1, &limit).await.expect("is changed");
    let report = bench(&["--hosts", &node.mqtt]).await;
    // The queue may exceed its limit until its shard has learned that the subscriber has left.
    let drained = report[1].as_u64().filter(|count| (10..300).contains(count)).expect("some are dropped");
    assert_eq!(report, json!([300, drained, 300 - drained, 0, 0]));
    std::fs::remove_file(file).expect("it is there");
}
