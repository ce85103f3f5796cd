//! A small program with paho-mqtt for Python.

use tokio::process::Command;

use crate::harness::{credentials, output, script, split, three, tool};

#[tokio::test]
#[ignore = "interop: needs Python"]
async fn the_example_for_python_runs() {
    let cluster = three().await;
    let info = cluster.info();
    let (_, token) = &credentials(&cluster)[0];
    let (host, port) = split(&info.node(3).mqtts);
    let said = output(
        Command::new(tool("venv/bin/python"))
            .arg(script("round_trip.py"))
            .env("SSL_CERT_FILE", &info.ca)
            .env("MQTT_HOST", host)
            .env("MQTT_PORT", port)
            .env("MQTT_TOKEN", token)
            .env("MQTT_TOPIC", "hello/world"),
    )
    .await;
    assert!(said.contains("hello/world <- there and back"), "{said}");
}
