//! Bridges of the real mosquitto, with their default settings.

use std::collections::BTreeSet;

use rookery_broker::mqtt::codec::{Publish, QoS};
use rookery_edge::client::{Client, Options, message};
use tokio::process::Command;

use crate::harness::{Talker, connect, credentials, free_address, json_of, listening, next_message, start};

/// More than three times the Receive Maximum.
const RETAINED: usize = 900;

async fn retain(client: &mut Client, topic: &str) {
    client.start_publish(Publish { retain: true, ..message(topic, "x", QoS::AtLeastOnce) }).expect("is queued");
    client.settle(crate::dev::DEADLINE).await.expect("is acknowledged");
}

async fn subscribed(mut client: Client, filter: &str) -> Client {
    client.subscribe(&[(filter, QoS::AtLeastOnce)]).await.expect("subscribes");
    client
}

#[tokio::test]
#[ignore = "interop: needs mosquitto"]
async fn a_bridge_catches_up_gets_no_echo_and_keeps_retain_in_each_version() {
    let cluster = start(1).await;
    let issue = async |client: &str, rights: &str| {
        let issued =
            json_of(&cluster, &format!("broker issue hello --namespace demo --client-id {client} {rights}")).await;
        (client.to_owned(), issued[client].as_str().expect("a token").to_owned())
    };
    let watcher = connect(&cluster, 1, &issue("watcher", "--subscribe $SYS/#").await).await;
    let mut watcher = subscribed(watcher, "$SYS/broker/connection/+/state").await;
    for (site, protocol) in [("mqttv31", "3.1"), ("mqttv311", "3.1.1"), ("mqttv50", "5.0")] {
        let (_, token) = issue(site, &format!("--publish {site}/# --subscribe {site}/#")).await;
        let mut centre =
            subscribed(connect(&cluster, 1, &credentials(&cluster)[0]).await, &format!("{site}/up/#")).await;
        // The bridge reaches the node only through this, once its mosquitto has the messages.
        let line = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let (at, settings) = (free_address(), cluster.folder().join("mosquitto.conf"));
        let text = format!(
            "listener {} 127.0.0.1\nallow_anonymous true\nset_tcp_nodelay true\nlog_dest none\nmax_queued_messages 0\n\
             connection centre\naddress {}\nremote_clientid {site}\nremote_username any\nremote_password {token}\n\
             bridge_protocol_version {site}\ntopic {site}/# both 1\n",
            at.port(),
            line.local_addr().expect("it is bound"),
        );
        std::fs::write(&settings, text).expect("is written");
        let mosquitto = Talker::start(Command::new("mosquitto").arg("-c").arg(&settings));
        listening(at).await;
        let options = Options::new(format!("mqtt://{at}").parse().expect("a URL"));
        let at_site = async || Client::connect(&options).await.expect("connects").0;
        let (mut sensor, mut missing) =
            (at_site().await, BTreeSet::from_iter((0..RETAINED).map(|n| format!("{site}/up/{n}"))));
        for topic in &missing {
            retain(&mut sensor, topic).await;
        }
        let mut node = tokio::net::TcpStream::connect(&cluster.info().node(1).mqtt).await.expect("connects");
        let mut copying = tokio::task::JoinSet::new();
        copying.spawn(async move { tokio::io::copy_bidirectional(&mut line.accept().await?.0, &mut node).await });
        while !missing.is_empty() {
            missing.remove(&next_message(&mut centre).await.0);
        }
        let state = format!("$SYS/broker/connection/{site}/state");
        assert_eq!(next_message(&mut watcher).await, (state.clone(), "1".to_owned()));
        let described = json_of(&cluster, &format!("client describe {site} --broker hello --namespace demo")).await;
        assert_eq!(described["protocol"], protocol);

        let (up, down) = (format!("{site}/up/lamp"), format!("{site}/down/lamp"));
        let mut lamp = subscribed(at_site().await, "+/+/lamp").await;
        retain(&mut sensor, &up).await;
        while next_message(&mut centre).await.0 != up {}
        retain(&mut centre, &down).await;
        // An echo would come between these two.
        assert_eq!([next_message(&mut lamp).await.0, next_message(&mut lamp).await.0], [up, down.clone()]);
        assert_eq!(next_message(&mut subscribed(at_site().await, &down).await).await.0, down, "it is retained there");
        drop(mosquitto);
        assert_eq!(next_message(&mut watcher).await, (state, "0".to_owned()));
    }
}
