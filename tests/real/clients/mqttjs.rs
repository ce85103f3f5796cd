//! Small programs with MQTT.js.

use tokio::process::Command;

use crate::harness::{Talker, connect, credentials, next_message, output, script, three, tool};

pub(super) fn node(program: &str) -> Command {
    let mut command = Command::new("node");
    command.arg(script(program)).env("NODE_PATH", tool("node/node_modules"));
    command
}

#[tokio::test]
#[ignore = "interop: needs Node.js"]
async fn the_example_for_javascript_runs() {
    let cluster = three().await;
    let info = cluster.info();
    let (_, token) = &credentials(&cluster)[0];
    let said = output(
        node("round_trip.cjs")
            .env("NODE_EXTRA_CA_CERTS", &info.ca)
            .env("MQTT_URL", format!("mqtts://{}", info.node(2).mqtts))
            .env("MQTT_TOKEN", token)
            .env("MQTT_TOPIC", "hello/world"),
    )
    .await;
    assert!(said.contains("hello/world <- there and back"), "{said}");
}

#[tokio::test]
#[ignore = "interop: needs Node.js"]
async fn mqttjs_with_a_client_id_reaches_another_node() {
    let cluster = three().await;
    let info = cluster.info();
    let [(id, token), other] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    let mut subscriber = connect(&cluster, 3, other).await;
    subscriber.subscribe(&[("roll/call", rookery_broker::mqtt::codec::QoS::AtMostOnce)]).await.expect("subscribes");
    let mut first = Talker::start(
        node("impatient.cjs")
            .env("NODE_EXTRA_CA_CERTS", &info.ca)
            .env("MQTT_URL", format!("mqtts://{}", info.node(1).mqtts))
            .env("MQTT_CLIENT_ID", id)
            .env("MQTT_TOKEN", token),
    );
    first.line(&format!("roll/call <- {id} is here")).await;
    let (topic, text) = next_message(&mut subscriber).await;
    assert_eq!(topic, "roll/call");
    assert_eq!(text, format!("{id} is here"));
}
