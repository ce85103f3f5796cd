//! A broker with a home, used through a node of another region, and restored from a backup.

use rookery_broker::mqtt::codec::QoS;
use rookery_edge::client::Scheme;
use serde_json::Value;
use tokio::process::Command;

use crate::dev::Cluster;
use crate::features::ingest::http;
use crate::harness::{PROGRAM, connect, free_address, in_regions, json_of, next_message, output};
use crate::mqtt::sessions::{session, settled};
use crate::operations::backup::finds_messages;
use crate::operations::bad_start::settings;

/// Nodes 1, 3 and 5 are in `eu`.
const FAR: u64 = 2;

async fn cli(cluster: &Cluster, words: &str) -> Result<Value, String> {
    let words = format!("{words} --namespace {} --output json", cluster.info().namespace);
    let said = cluster.cli(FAR, &Vec::from_iter(words.split(' '))).await.map_err(|error| error.to_string())?;
    Ok(serde_json::from_str(&said).expect("JSON"))
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_home_serves_far_clients_and_programs_and_is_restored() {
    let mut cluster = in_regions(5, "eu,us").await;
    for (wrong, why) in [
        ("--home mars", "the cluster has eu, us"),
        ("--home us", "region us has 2"),
        ("--home eu --survive region", "needs nodes in 3 regions"),
        ("--home eu --survive region --cut-off serve", "cannot both"),
        ("--cut-off serve", "need a home"),
        ("--home eu --cut-off-limit 1h", "needs cut_off to be serve"),
        ("--home eu --cut-off serve --cut-off-limit 31d", "10 seconds to 30 days"),
    ] {
        let refusal = cli(&cluster, &format!("broker create plant {wrong}")).await.expect_err("is refused");
        assert!(refusal.contains(why), "{wrong}: {refusal}");
    }
    cli(&cluster, "broker create plant --home eu --cut-off serve").await.unwrap();
    let broker = cli(&cluster, "broker describe plant").await.unwrap();
    assert_eq!((broker["home"].as_str(), broker["cut_off_limit"].as_u64()), (Some("eu"), Some(86_400)));
    assert!(broker["bears"].as_str().unwrap().starts_with("the failure of one node in eu"), "{broker}");
    let tolerated = json_of(&cluster, "cluster status").await["bears"].to_string();
    assert!(tolerated.contains("not the region eu (it has the only data of its home brokers)"), "{tolerated}");
    cli(&cluster, "queue create news --filter news/# --keep 1h --broker plant").await.unwrap();
    let issued = cli(&cluster, "broker issue plant --number 2").await.unwrap();
    let issued = issued.as_object().unwrap().iter().map(|(id, token)| (id.clone(), token.as_str().unwrap().to_owned()));
    let [who, other] = &Vec::from_iter(issued).try_into().unwrap();

    for scheme in [Scheme::Mqtts, Scheme::Ws] {
        let url = cluster.info().options(FAR, scheme, "", "").url;
        let (mut far, _) = session(&cluster, FAR, who, |options| options.url = url.clone()).await;
        far.subscribe(&[("news/+", QoS::AtLeastOnce), ("echo", QoS::AtMostOnce)]).await.expect("subscribes");
        far.publish("echo", "x".repeat(40_000), QoS::AtLeastOnce, false).await.expect("is acknowledged");
        assert_eq!(next_message(&mut far).await.1.len(), 40_000);
        settled(&mut far).await;
    }
    let url = format!("http://{}/publish/news/a", cluster.info().node(FAR).rest);
    let published = http().post(url).bearer_auth(&other.1).body("queued").send().await.expect("answers");
    assert!(published.status().is_success(), "{published:?}");
    connect(&cluster, 3, other).await.publish("state", "kept", QoS::AtLeastOnce, true).await.expect("is acknowledged");

    let (folder, mqtt) = (cluster.folder().join("restored"), free_address());
    std::fs::create_dir_all(&folder).expect("is made");
    let (file, config) = (folder.join("backup").display().to_string(), settings(&folder, &mqtt.to_string(), "off"));
    cluster.cli(FAR, &["cluster", "backup", &file]).await.expect("is made");
    cluster.stop().await.expect("stops");
    for (region, flag) in [("eu", None), ("us", Some("--without-homes"))] {
        let data = folder.join(region).display().to_string();
        let node = ["--config", &config, "--node-region", region, "--node-data-dir", &data];
        output(Command::new(PROGRAM).args(["cluster", "restore", &file]).args(flag).args(node)).await;
        let mut node = Command::new(PROGRAM).arg("serve").args(node).kill_on_drop(true).spawn().expect("starts");
        let (mut held, connack) =
            session(&cluster, 1, who, |it| it.url = format!("mqtt://{mqtt}").parse().unwrap()).await;
        assert!(connack.session_present, "{region}");
        finds_messages(&mut held).await;
        node.kill().await.expect("ends");
    }
}
