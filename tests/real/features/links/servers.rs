//! Links to the real mosquitto, NATS and RabbitMQ.

use std::net::SocketAddr;

use rookery_broker::mqtt::codec::{QoS, Version};
use rookery_edge::client::{Client, Options};
use tokio::process::Command;

use super::{cli, gets, publish, shows, subscribed};
use crate::dev::Cluster;
use crate::harness::{Talker, connect, credentials, free_address, listening, next_message, start, tool};

async fn mosquitto(at: SocketAddr) -> Talker {
    let it = Talker::start(Command::new("mosquitto").args(["-p", &at.port().to_string()]));
    listening(at).await;
    it
}

async fn client_of(at: SocketAddr) -> Client {
    let options = Options::new(format!("mqtt://{at}").parse().expect("a URL"));
    Client::connect(&Options { version: Version::V311, ..options }).await.expect("connects").0
}

#[tokio::test]
#[ignore = "interop: needs mosquitto"]
async fn links_to_mosquitto_speak_both_versions_and_outlast_its_restart() {
    let (cluster, at) = (start(1).await, free_address());
    let mut server = mosquitto(at).await;
    // It leaves a subscription behind, which would bring each message once more.
    cli(&cluster, &format!("link create new --to mqtt://{at} --filter +/down --direction in --client-id c")).await;
    cli(&cluster, "link pause new").await;
    cli(&cluster, "link delete new").await;
    cli(&cluster, &format!("link create new --to mqtt://{at} --filter new/# --direction both --client-id c")).await;
    cli(&cluster, &format!("link create up --to mqtt://{at} --filter old/up --mqtt-version 3.1.1 --qos 1")).await;
    let rules = "--filter old/down --direction both --rule old/down/# --state-topic state";
    cli(&cluster, &format!("link create down --to mqtt://{at} {rules} --mqtt-version 3.1.1")).await;
    assert_eq!(cli(&cluster, &format!("link update up --to mqtt://{at}")).await["mqtt_version"], "3.1.1");
    let mut here = subscribed(connect(&cluster, 1, &credentials(&cluster)[0]).await, "+/down").await;
    // Mosquitto closes the connection at this topic.
    publish(&mut here, "new/line\nbreak", 0..1).await;
    shows(&cluster, "new", "dead_letters", 1).await;
    here.publish("new/kept", "0", QoS::AtMostOnce, true).await.expect("is sent");
    here.settle(crate::dev::DEADLINE).await.expect("is handled");
    cli(&cluster, "link update new --copy-retained").await;
    for numbers in [0..100, 100..200] {
        for link in ["new", "up", "down"] {
            shows(&cluster, link, "state", "connected").await;
        }
        gets(&mut subscribed(client_of(at).await, "new/kept").await, "new/kept", 0..1).await;
        gets(&mut subscribed(client_of(at).await, "state").await, "state", 1..2).await;
        let mut there = subscribed(client_of(at).await, "+/up").await;
        for (up, down) in [("new/up", "new/down"), ("old/up", "old/down")] {
            publish(&mut here, up, numbers.clone()).await;
            gets(&mut there, up, numbers.clone()).await;
            publish(&mut there, down, numbers.clone()).await;
            gets(&mut here, down, numbers.clone()).await;
        }
        assert!(server.interrupt().await);
        shows(&cluster, "down", "state", "retrying").await;
        server = mosquitto(at).await;
    }
}

#[tokio::test]
#[ignore = "interop: needs mosquitto"]
async fn mosquitto_wins_a_conflict_and_gets_back_its_retained_messages() {
    let (cluster, at) = (start(1).await, free_address());
    let here = async || connect(&cluster, 1, &credentials(&cluster)[0]).await;
    let server = mosquitto(at).await;
    let first = free_address();
    let urls = format!("--to mqtt://{first} --further-url mqtt://{at}");
    cli(&cluster, &format!("link create back --filter back --qos 1 {urls} --state-topic back/state")).await;
    let _first = mosquitto(first).await;

    // The server has an older value, as a former bridge leaves it, and a value of its own.
    let mut there = client_of(at).await;
    there.publish("clean/ours", "0", QoS::AtLeastOnce, true).await.expect("is taken");
    there.publish("clean/lamp", "2", QoS::AtLeastOnce, true).await.expect("is taken");
    here().await.publish("clean/ours", "1", QoS::AtLeastOnce, true).await.expect("is taken");
    let mut there = subscribed(there, "clean/ours").await;
    let options = "--direction both --qos 1 --mqtt-version 3.1.1 --clean-session both";
    cli(&cluster, &format!("link create clean --filter clean/# --to mqtt://{at} {options}")).await;

    let mut watchers = Vec::new();
    for (link, version) in [("new", "5.0"), ("old", "3.1.1")] {
        let to = format!("mqtt://{at} --mqtt-version {version}");
        cli(&cluster, &format!("link create {link} --filter {link}/# --direction both --to {to}")).await;
        cli(&cluster, &format!("link pause {link}")).await;
        let (topic, mut there) = (format!("{link}/lamp"), client_of(at).await);
        here().await.publish(&topic, "1", QoS::AtLeastOnce, true).await.expect("is taken");
        there.publish(&topic, "2", QoS::AtLeastOnce, true).await.expect("is taken");
        watchers.push((subscribed(there, &topic).await, topic));
        cli(&cluster, &format!("link resume {link}")).await;
    }
    for (mut there, topic) in watchers {
        gets(&mut there, &topic, 2..3).await;
        gets(&mut there, &topic, 1..3).await;
        gets(&mut subscribed(here().await, &topic).await, &topic, 2..3).await;
    }
    gets(&mut there, "clean/ours", 0..2).await;
    gets(&mut subscribed(client_of(first).await, "back/state").await, "back/state", 1..2).await;
    cli(&cluster, "link update new --copy-retained").await;
    assert!(server.interrupt().await);
    let _server = mosquitto(at).await;
    for topic in ["new/lamp", "old/lamp", "clean/lamp"] {
        gets(&mut subscribed(client_of(at).await, topic).await, topic, 2..3).await;
    }
}

#[tokio::test]
#[ignore = "interop: needs mosquitto"]
async fn mosquitto_ends_with_the_same_retained_values_after_a_crash_of_the_node() {
    let (mut cluster, at) = (start(1).await, free_address());
    let _server = mosquitto(at).await;
    let retain = async |client: &mut Client, topic: &str, payload: &'static str| {
        client.publish(topic, payload, QoS::AtLeastOnce, true).await.expect("is taken");
    };
    let both = format!("--direction both --to mqtt://{at}");
    cli(&cluster, &format!("link create clean --filter clean/# {both} --copy-retained --clean-session both")).await;
    cli(&cluster, &format!("link create lamp --filter lamp {both}")).await;
    let mut here = subscribed(connect(&cluster, 1, &credentials(&cluster)[0]).await, "#").await;
    let mut there = client_of(at).await;
    for topic in ["clean/gone", "clean/kept"] {
        retain(&mut there, topic, "0").await;
        while next_message(&mut here).await.0 != topic {}
    }
    cli(&cluster, "link pause clean").await;
    cli(&cluster, "link pause lamp").await;
    // To a link without a session, this looks like a restart from an older snapshot.
    retain(&mut there, "clean/gone", "").await;
    // Retained messages are copied in the order of their topics.
    retain(&mut here, "clean/last", "0").await;
    retain(&mut here, "lamp", "1").await;
    retain(&mut there, "lamp", "2").await;
    let mut there = subscribed(there, "lamp").await;
    gets(&mut there, "lamp", 2..3).await;
    shows(&cluster, "lamp", "backlog", 1).await;
    cli(&cluster, "link resume lamp").await;
    gets(&mut there, "lamp", 1..2).await;
    shows(&cluster, "lamp", "backlog", 0).await;
    cluster.kill(1).await.expect("dies");
    cluster.restart(1).await.expect("starts");

    let mut watcher = subscribed(subscribed(client_of(at).await, "clean/gone").await, "clean/last").await;
    cli(&cluster, "link resume clean").await;
    gets(&mut there, "lamp", 2..3).await;
    gets(&mut watcher, "clean/gone", 0..1).await;
    gets(&mut watcher, "clean/last", 0..1).await;
}

/// Reads until each of the topics has come with its payload.
async fn ends_with(client: &mut Client, mut wanted: Vec<(String, &str)>) {
    while !wanted.is_empty() {
        let (topic, payload) = next_message(client).await;
        wanted.retain(|it| it.0 != topic || payload != it.1);
    }
}

#[tokio::test]
#[ignore = "interop: needs mosquitto"]
async fn mosquitto_gets_back_what_its_last_snapshot_lacks() {
    let (mut cluster, at) = (start(1).await, free_address());
    let [settings, store, older] = ["mosquitto.conf", "mosquitto.db", "older.db"].map(|it| cluster.folder().join(it));
    let text = format!(
        "listener {} 127.0.0.1\nallow_anonymous true\nuser root\nmax_queued_messages 100\nsys_interval 1\n\
         persistence true\npersistence_location {}/\n",
        at.port(),
        cluster.folder().display()
    );
    std::fs::write(&settings, text).expect("is written");
    let mosquitto = async || {
        let it = Talker::start(Command::new("mosquitto").args(["-c".as_ref(), settings.as_os_str()]));
        listening(at).await;
        it
    };
    let links = async |cluster: &Cluster, verb: &str| {
        for link in ["new", "old"] {
            cli(cluster, &format!("link {verb} {link}")).await;
        }
    };
    let retain = async |client: &mut Client, values: &[(String, &'static str)]| {
        for (topic, payload) in values {
            client.publish(topic, *payload, QoS::AtLeastOnce, true).await.expect("is taken");
        }
    };
    let both = |name: &str, payload: &'static str| ["new", "old"].map(|link| (format!("{link}/{name}"), payload));
    // More than mosquitto queues, and more than it sends for one subscription.
    let fleet = |payload| Vec::from_iter((0..450).flat_map(|it| both(&format!("fleet/{it}"), payload)));
    let own = |payload| vec![("new/own".to_owned(), payload)];
    let server = mosquitto().await;
    for (link, version) in [("new", "5.0"), ("old", "3.1.1")] {
        let options = format!("--direction both --qos 1 --copy-retained --mqtt-version {version}");
        cli(&cluster, &format!("link create {link} --filter {link}/# --to mqtt://{at} {options}")).await;
    }
    let mut here = subscribed(connect(&cluster, 1, &credentials(&cluster)[0]).await, "#").await;
    let mut there = client_of(at).await;
    for part in fleet("1").chunks(50) {
        retain(&mut there, part).await;
        ends_with(&mut here, part.to_vec()).await;
    }
    retain(&mut here, &own("1")).await;
    ends_with(&mut subscribed(there, "new/own").await, own("1")).await;
    links(&cluster, "pause").await;
    assert!(server.interrupt().await);
    std::fs::copy(&store, &older).expect("is copied");
    // Otherwise the links may still have to finish their first copy, which restores in another way.
    cluster.kill(1).await.expect("dies");
    cluster.restart(1).await.expect("starts");
    let mut here = subscribed(connect(&cluster, 1, &credentials(&cluster)[0]).await, "#").await;

    let server = mosquitto().await;
    let mut there = subscribed(client_of(at).await, "new/own").await;
    retain(&mut client_of(at).await, &both("later", "1")).await;
    retain(&mut here, &own("")).await;
    links(&cluster, "resume").await;
    ends_with(&mut here, both("later", "1").into()).await;
    ends_with(&mut there, own("")).await;
    shows(&cluster, "new", "backlog", 0).await;
    links(&cluster, "pause").await;
    assert!(server.interrupt().await);
    std::fs::copy(&older, &store).expect("is copied");

    let _server = mosquitto().await;
    retain(&mut client_of(at).await, &fleet("2")).await;
    let mut there = subscribed(subscribed(client_of(at).await, "+/later").await, "new/own").await;
    links(&cluster, "resume").await;
    ends_with(&mut here, fleet("2")).await;
    ends_with(&mut there, [own(""), both("later", "1").into()].concat()).await;
}

#[tokio::test]
#[ignore = "interop: needs mosquitto"]
async fn a_deletion_at_mosquitto_during_an_outage_is_not_undone() {
    let (mut cluster, at) = (start(1).await, free_address());
    let settings = cluster.folder().join("mosquitto.conf");
    let text = format!("listener {} 127.0.0.1\nallow_anonymous true\nsys_interval 1\n", at.port());
    std::fs::write(&settings, text).expect("is written");
    let _server = Talker::start(Command::new("mosquitto").arg("-c").arg(&settings));
    listening(at).await;
    // An uptime has whole seconds, so the server must be older than that when the values pass.
    let mut uptime = subscribed(client_of(at).await, "$SYS/broker/uptime").await;
    while ["0 seconds", "1 seconds"].contains(&next_message(&mut uptime).await.1.as_str()) {}
    let mut here = subscribed(connect(&cluster, 1, &credentials(&cluster)[0]).await, "+/gone").await;
    let mut there = client_of(at).await;
    for (link, version) in [("new", "5.0"), ("old", "3.1.1")] {
        let options = format!("--direction both --qos 1 --copy-retained --mqtt-version {version}");
        cli(&cluster, &format!("link create {link} --filter {link}/# --to mqtt://{at} {options}")).await;
        let topic = format!("{link}/gone");
        there.publish(&topic, "1", QoS::AtLeastOnce, true).await.expect("is taken");
        ends_with(&mut here, vec![(topic, "1")]).await;
        // The link's acknowledgement of the value precedes this message, so mosquitto will not repeat the value.
        let up = format!("{link}/up");
        let mut reader = subscribed(client_of(at).await, &up).await;
        publish(&mut here, &up, 0..1).await;
        gets(&mut reader, &up, 0..1).await;
    }
    cluster.kill(1).await.expect("dies");
    for topic in ["new/gone", "old/gone"] {
        there.publish(topic, "", QoS::AtMostOnce, true).await.expect("is sent");
    }
    let mut there = subscribed(there, "+/gone").await;
    cluster.restart(1).await.expect("starts");
    let decided = async {
        for link in ["new", "old"] {
            while !cli(&cluster, &format!("link describe {link}")).await.to_string().contains("has not restarted") {
                tokio::time::sleep(std::time::Duration::from_millis(250)).await;
            }
        }
    };
    tokio::select! {
        () = decided => {}
        message = next_message(&mut there) => panic!("{message:?} was restored"),
    }
}

/// Creates a link in both directions, and checks that messages pass once and in order.
async fn carries_both_ways(cluster: &Cluster, at: SocketAddr, options: &str, version: &str) {
    let link = format!("v{}", version.replace('.', ""));
    let create = format!("link create {link} --filter {link}/# --direction both --to mqtt://{at} {options}");
    assert_eq!(cli(cluster, &create).await["mqtt_version"], version);
    let topic = format!("{link}/count");
    let here = async |number: usize| connect(cluster, 1, &credentials(cluster)[number]).await;
    let mut readers = [subscribed(here(0).await, &topic).await, subscribed(client_of(at).await, &topic).await];
    let mut writers = [here(1).await, client_of(at).await];
    // An echo would arrive before the messages of the next turn.
    for turn in 0..4 {
        let numbers = turn * 50..(turn + 1) * 50;
        publish(&mut writers[turn as usize % 2], &topic, numbers.clone()).await;
        for reader in &mut readers {
            gets(reader, &topic, numbers.clone()).await;
        }
    }
}

#[tokio::test]
#[ignore = "long: needs NATS"]
async fn a_link_to_nats_falls_back_to_mqtt_311() {
    let (cluster, at) = (start(1).await, free_address());
    let (settings, store) = (cluster.folder().join("nats.conf"), cluster.folder().join("nats"));
    let text = format!(
        "server_name: test\nlisten: {}\njetstream {{ store_dir: \"{}\" }}\nmqtt {{ listen: {at} }}\n",
        free_address(),
        store.display()
    );
    std::fs::write(&settings, text).expect("is written");
    let mut server = Talker::start_reading_errors(Command::new("nats-server").arg("-c").arg(&settings));
    server.line("Server is ready").await;
    carries_both_ways(&cluster, at, "", "3.1.1").await;

    // NATS sends a copy for each filter.
    let create = format!("link create two --broker hello --namespace demo --to mqtt://{at}");
    let words = create.split(' ').chain(["--rule", "a/+/c in", "--rule", "a/b/+ in"]);
    cluster.cli(1, &Vec::from_iter(words)).await.expect("succeeds");
    let mut reader = subscribed(connect(&cluster, 1, &credentials(&cluster)[0]).await, "a/#").await;
    let mut writer = client_of(at).await;
    publish(&mut writer, "a/x/x", 0..1).await;
    publish(&mut writer, "a/b/c", 0..50).await;
    gets(&mut reader, "a/b/c", 0..50).await;
}

#[tokio::test]
#[ignore = "long: needs RabbitMQ"]
async fn links_to_rabbitmq_speak_both_versions() {
    let (cluster, at, port_mapper) = (start(1).await, free_address(), free_address());
    let (folder, programs) = (cluster.folder().join("rabbitmq"), tool("rabbitmq-server/bin"));
    let settings =
        format!("listeners.tcp = none\nmqtt.listeners.tcp.1 = {at}\ndistribution.listener.interface = 127.0.0.1\n");
    std::fs::create_dir(&folder).expect("is made");
    std::fs::write(folder.join("rabbitmq.conf"), settings).expect("is written");
    std::fs::write(folder.join("plugins"), "[rabbitmq_mqtt].").expect("is written");
    let erlang = |program| {
        let mut command = Command::new(program);
        command
            .env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").expect("is set")))
            .env("ERL_EPMD_ADDRESS", "127.0.0.1")
            .env("ERL_EPMD_PORT", port_mapper.port().to_string());
        command
    };
    // Otherwise Erlang starts one that outlives the test.
    let _port_mapper = Talker::start(&mut erlang("epmd"));
    listening(port_mapper).await;
    let _server = Talker::start(
        erlang("rabbitmq-server")
            .envs(["HOME", "RABBITMQ_MNESIA_BASE", "RABBITMQ_LOG_BASE"].map(|name| (name, &folder)))
            .env("RABBITMQ_CONFIG_FILE", folder.join("rabbitmq.conf"))
            .env("RABBITMQ_ENABLED_PLUGINS_FILE", folder.join("plugins"))
            .env("RABBITMQ_NODENAME", "test@localhost")
            .env("RABBITMQ_DIST_PORT", free_address().port().to_string())
            // The script then runs the server in its own place, so that the test can kill it.
            .env("RABBITMQ_ALLOW_INPUT", "1")
            .env("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", "-noinput"),
    );
    listening(at).await;
    carries_both_ways(&cluster, at, "", "5.0").await;
    carries_both_ways(&cluster, at, "--mqtt-version 3.1.1 --qos 1", "3.1.1").await;
}
