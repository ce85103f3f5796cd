//! The commands that publish, and that show messages and traffic.

use std::path::Path;

use rookery_broker::mqtt::codec::QoS;
use rookery_edge::client::{Event, message};
use serde_json::{Value, json};
use tokio::process::Command;

use super::{add_context, fails, said, started};
use crate::dev::Cluster;
use crate::harness::{PROGRAM, connect, credentials, free_address, output, run, start};

async fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&said(cluster, &format!("{line} --output json")).await).expect("JSON")
}

/// Runs a script that has the context, and the program as `$ROOKERY`.
async fn shell(folder: &Path, script: &str) -> String {
    output(
        Command::new("sh")
            .args(["-c", script])
            .current_dir(folder)
            .env("XDG_CONFIG_HOME", folder)
            .env("ROOKERY", PROGRAM),
    )
    .await
}

#[tokio::test]
#[ignore = "interop: needs `script`, for a terminal"]
async fn messages_and_traffic_are_seen_with_only_a_context() {
    let cluster = start(2).await;
    add_context(&cluster).await;
    let viewer = said(&cluster, "token create eye --role viewer").await;
    subscribers_get_properties_and_do_not_end_each_other(&cluster).await;
    requests_are_answered(&cluster).await;
    retained_messages_are_listed_and_deleted(&cluster, &viewer).await;
    traffic_is_shown(&cluster, &viewer).await;
    errors_name_their_causes(&cluster).await;
    only_a_terminal_is_asked(&cluster).await;
}

#[tokio::test]
async fn the_ca_in_ssl_cert_file_is_trusted() {
    let cluster = start(1).await;
    let elsewhere = tempfile::tempdir().unwrap();
    let mut publish = Command::new(PROGRAM);
    publish.args(["pub", "a", "b", "--url", "mqtts://localhost", "--connect-to", &cluster.info().node(1).mqtts]);
    publish.current_dir(&elsewhere).env("ROOKERY_TOKEN", &credentials(&cluster)[0].1);
    assert!(!run(publish.env_remove("SSL_CERT_FILE")).await.status.success());
    output(publish.env("SSL_CERT_FILE", &cluster.info().ca)).await;
}

async fn subscribers_get_properties_and_do_not_end_each_other(cluster: &Cluster) {
    let mut all = Vec::new();
    for way in ["", "", "--dev-dir .", "--dev-dir ."] {
        all.push(started(cluster, &format!("sub a/# -q 1 --count 1 --output json {way}"), "subscribed").await);
    }
    said(cluster, "pub a/b hi -q 1 --content-type text/plain --property k=v").await;
    let expected = json!({"topic": "a/b", "payload": "hi", "qos": 1, "retain": false, "content_type": "text/plain", "user_properties": [["k", "v"]]});
    for subscriber in all {
        assert_eq!(serde_json::from_str::<Value>(&subscriber.rest().await).expect("JSON"), expected);
    }
    let lines = started(cluster, "sub n -q 1 --count 300", "subscribed").await;
    shell(cluster.folder(), r#"seq 300 | "$ROOKERY" pub n -q 1 --lines"#).await;
    assert!(lines.rest().await.lines().eq((1..=300).map(|number| format!("n {number}"))));
}

async fn requests_are_answered(cluster: &Cluster) {
    let mut device = connect(cluster, 2, &credentials(cluster)[0]).await;
    device.subscribe(&[("lamp", QoS::AtLeastOnce)]).await.expect("subscribes");
    for way in ["", "--dev-dir ."] {
        let answer = async {
            let Ok(Event::Message(request)) = device.next().await else { panic!("no request") };
            let topic = request.properties.response_topic.expect("is set");
            for (payload, correlation) in [("stale", Some("other".into())), ("on", request.properties.correlation_data)]
            {
                let mut answer = message(&topic, payload, QoS::AtLeastOnce);
                answer.properties.correlation_data = correlation;
                device.publish_message(answer).await.expect("is acknowledged");
            }
        };
        let line = format!("request lamp state {way}");
        assert_eq!(tokio::join!(said(cluster, &line), answer).0, "on\n");
        fails(cluster, &format!("request nobody x -q 1 {way}"), 1, "nobody subscribes").await;
    }
    fails(cluster, "request lamp x --timeout 100ms", 4, "no response came").await;
}

async fn retained_messages_are_listed_and_deleted(cluster: &Cluster, viewer: &str) {
    for topic in ["door/1", "door/2", "window/1"] {
        said(cluster, &format!("pub {topic} secret -q 1 --retain --property k=secret --dev-dir . --node 2")).await;
    }
    assert_eq!(said(cluster, "retained get door/1").await, "secret\n");
    let paged = r#"next=$("$ROOKERY" retained list --limit 2 2>&1 > /dev/null | cut -d"'" -f2); "$ROOKERY" retained list --after "$next""#;
    let rest = shell(cluster.folder(), paged).await;
    assert!(rest.contains("window/1") && !rest.contains("door"), "{rest}");
    let seen = json(cluster, &format!("retained list --api-token {viewer}")).await;
    assert!(seen[2]["bytes"] == 6 && !seen.to_string().contains("secret"), "{seen}");
    said(cluster, "broker update hello --set topic_bytes=6").await;
    fails(cluster, "retained delete +/1", 1, "deleted 1, but not 1 others").await;
    said(cluster, "broker update hello --set topic_bytes=1KiB").await;
    assert_eq!(json(cluster, "retained delete door/+").await, json!({"deleted": 1}));
    assert_eq!(said(cluster, "retained get #").await, "window/1 secret\n");
    fails(cluster, "retained get door/1", 1, "no retained message").await;
}

async fn traffic_is_shown(cluster: &Cluster, viewer: &str) {
    let credential = &credentials(cluster)[0];
    let mut device = connect(cluster, 2, credential).await;
    let publish = async {
        loop {
            device.publish("room/1", "21.5", QoS::AtLeastOnce, false).await.expect("is acknowledged");
            said(cluster, "pub by-api-at-node-1 x").await;
        }
    };
    let as_viewer = format!("topics room/# --for 2s --api-token {viewer}");
    let look = async {
        tokio::join!(json(cluster, "topics room/# --for 2s"), json(cluster, &as_viewer), json(cluster, "top --count 1"))
    };
    let (sample, hidden, top) = tokio::select! { () = publish => unreachable!(), seen = look => seen };
    for (sample, payload) in [(sample, "21.5"), (hidden, "")] {
        let count = sample["topics"][0]["messages"].as_u64().expect("a number");
        assert_eq!(
            sample["topics"],
            json!([{"name": "room/1", "messages": count, "bytes": 4 * count, "payload": payload, "payload_bytes": 4}])
        );
    }
    assert!(top["clients"].to_string().contains(&credential.0), "{top}");
    assert_eq!([0, 1].map(|node| top["nodes"][node]["received"].as_f64() > Some(0.0)), [true, true], "{top}");
}

async fn errors_name_their_causes(cluster: &Cluster) {
    let node = cluster.info().node(1);
    shell(cluster.folder(), r#""$ROOKERY" broker issue hello > issued"#).await;
    said(cluster, &format!("pub a b --url mqtt://{} --token-file issued", node.mqtt)).await;
    said(cluster, "user create ann --password pw --broker hello").await;
    said(cluster, &format!("pub a b --url mqtt://{} --user ann --password pw", node.mqtt)).await;
    fails(cluster, &format!("pub a b --url mqtt://{} --token-file api-token", node.mqtt), 1, "this is an API token")
        .await;
    fails(cluster, &format!("namespace list --api-token {}", credentials(cluster)[0].1), 1, "of an MQTT client").await;
    fails(cluster, &format!("namespace list --endpoint http://{} --api-token x", node.rest), 3, "the REST").await;
    said(
        cluster,
        &format!("context add two --api-token x --endpoint https://{} --endpoint http://{}", node.grpc, free_address()),
    )
    .await;
    fails(cluster, "namespace list --context two", 3, "this port has no TLS").await;
    fails(cluster, &format!("health {} --wait --timeout 300ms", free_address()), 3, "no response").await;

    let broker =
        json(cluster, "broker create second --auth-type MTLS --set queue_bytes=64MiB --set queue_age_s=30d").await;
    assert_eq!(
        [&broker["limits"]["queue_bytes"], &broker["limits"]["queue_age_s"]].map(|it| it.to_string().replace('"', "")),
        ["67108864", "2592000"]
    );
    fails(cluster, "pub a b", 2, "hello, second; choose one with --broker").await;
    shell(cluster.folder(), r#""$ROOKERY" broker issue second --type MTLS > pem"#).await;
    let (at, ca) = (&node.mqtts, cluster.info().ca.display());
    said(
        cluster,
        &format!("pub a b --url mqtts://second.demo.rookery.localhost --connect-to {at} --ca {ca} --cert pem"),
    )
    .await;
}

async fn only_a_terminal_is_asked(cluster: &Cluster) {
    for (answer, outcome) in [("n", "nothing was changed"), ("y", "is deleted")] {
        let script = format!(r#"echo {answer} | script --quiet --command '"$ROOKERY" broker delete second' /dev/null"#);
        let screen = shell(cluster.folder(), &script).await;
        assert!(screen.contains("of namespace demo") && screen.contains(outcome), "{screen}");
    }
    said(cluster, "namespace create shop").await;
    fails(cluster, "broker delete hello", 2, "choose one with --namespace").await;
    said(cluster, "broker delete hello --namespace demo").await;
}
