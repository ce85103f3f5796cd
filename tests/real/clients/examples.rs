//! Small programs for Rust and for browsers. `mqttjs` has those for Node.js, and `paho` the one for Python.

use rookery_broker::mqtt::codec::QoS;
use tokio::process::Command;

use crate::clients::built;
use crate::harness::{Talker, connect, credentials, output, script, three, tool};

#[tokio::test]
#[ignore = "long: builds a C library"]
async fn the_example_for_rust_runs() {
    let cluster = three().await;
    let info = cluster.info();
    let (_, token) = &credentials(&cluster)[0];
    let said = output(
        Command::new(built("example"))
            .env("SSL_CERT_FILE", &info.ca)
            .env("MQTT_URL", format!("mqtts://{}", info.node(2).mqtts))
            .env("MQTT_TOKEN", token)
            .env("MQTT_TOPIC", "hello/world"),
    )
    .await;
    assert!(said.contains("hello/world <- there and back"), "{said}");
}

#[tokio::test]
#[ignore = "interop: needs Chromium"]
async fn the_example_for_browsers_runs() {
    let cluster = three().await;
    let info = cluster.info();
    let [(_, token), other] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    let mut browser = Talker::start(
        Command::new("node")
            .arg(script("browser/run.js"))
            .env("NODE_PATH", tool("node/node_modules"))
            .env("NODE_EXTRA_CA_CERTS", &info.ca)
            .env("MQTT_URL", format!("wss://{}", info.node(3).wss))
            .env("MQTT_TOKEN", token)
            .env("MQTT_TOPIC", "hello/world"),
    );
    browser.line("watching hello/world").await;
    let mut publisher = connect(&cluster, 1, other).await;
    publisher.publish("hello/world", "for the browser", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    browser.line("hello/world <- for the browser").await;
    browser.rest().await;
}
