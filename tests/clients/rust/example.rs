//! Sends a message to itself with the blocking client of paho-mqtt, and prints it. The CONNECT has a password, but
//! neither a user name nor a client ID.

use paho_mqtt::{
    Client, ConnectOptionsBuilder, CreateOptionsBuilder, DisconnectOptions, MQTT_VERSION_5, Message, SslOptions,
};

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn connected() -> paho_mqtt::Result<Client> {
    let server = CreateOptionsBuilder::new().server_uri(variable("MQTT_URL")).mqtt_version(MQTT_VERSION_5).finalize();
    let device = Client::new(server)?;
    let mut login = ConnectOptionsBuilder::new();
    login.ssl_options(SslOptions::default()).clean_start(true).password(variable("MQTT_TOKEN"));
    device.connect(login.finalize())?;
    Ok(device)
}

fn main() -> paho_mqtt::Result<()> {
    let topic = variable("MQTT_TOPIC");
    let device = connected()?;
    let inbox = device.start_consuming();
    device.subscribe(&topic, 0)?;
    device.publish(Message::new(topic, "there and back", 0))?;
    let echo = inbox.recv().ok().flatten().expect("the connection lasts until the message is back");
    println!("{} <- {}", echo.topic(), String::from_utf8_lossy(echo.payload()));
    device.disconnect(DisconnectOptions::default())?;
    Ok(())
}
