//! An operator finds clients by their users and queues, and learns why an offline session has missed a message.

use rookery_broker::mqtt::codec::QoS;
use rookery_edge::client::{Client, Options};
use serde_json::{Value, json};

use super::rest::{api_token, base};
use crate::dev::{Cluster, until};
use crate::features::ingest::http;
use crate::harness::{connect, credentials, json_of, three};
use crate::mqtt::sessions::session;

const BROKER: &str = "--namespace demo --broker hello";

async fn device(cluster: &Cluster, node: u64, id: &str, user: &str, filters: &[(&str, QoS)]) -> Client {
    let as_user = |options: &mut Options| options.user_name = Some(user.to_owned());
    let (mut client, _) = session(cluster, node, &(id.to_owned(), "secret".to_owned()), as_user).await;
    client.subscribe(filters).await.expect("is granted");
    client
}

async fn list(cluster: &Cluster, flags: &str) -> Vec<Value> {
    json_of(cluster, &format!("client list {flags}")).await["clients"].as_array().expect("a list").clone()
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn clients_are_found_by_user_and_queue_and_a_trace_explains_qos_0() {
    let cluster = three().await;
    for user in ["Annabel", "bob"] {
        json_of(
            &cluster,
            &format!("user create {user} {BROKER} --password secret --subscribe t/# --deny t/${{clientid}}"),
        )
        .await;
    }
    let offline = device(&cluster, 1, "d-1", "Annabel", &[("t/large", QoS::AtLeastOnce), ("t/0", QoS::AtMostOnce)]);
    offline.await.disconnect().await.expect("disconnects");
    // This device never acknowledges, so its messages stay queued.
    let _stalled = device(&cluster, 2, "d-2", "bob", &[("t/small", QoS::AtLeastOnce)]).await;
    let _idle = device(&cluster, 3, "d-3", "Annabel", &[("t/none", QoS::AtLeastOnce)]).await;
    until("d-1 is offline", async || list(&cluster, "--state away").await.len() == 1).await.expect("it is");
    let mut publisher = connect(&cluster, 3, &credentials(&cluster)[0]).await;
    for (topic, bytes) in [("t/large", 9000), ("t/small", 100), ("t/small", 100)] {
        publisher.publish(topic, vec![0; bytes], QoS::AtLeastOnce, false).await.expect("is acknowledged");
    }
    for (flags, expected) in [
        ("--search NNAB", &["d-1", "d-3"][..]),
        ("--search D-2", &["d-2"]),
        ("--user Annabel --state connected", &["d-3"]),
        ("--user Anna", &[]),
        ("--sort queued --limit 2", &["d-2", "d-1"]),
        ("--sort queued --state connected --node node-2", &["d-2"]),
        ("--sort queued_bytes --prefix d- --reverse", &["d-3", "d-2", "d-1"]),
        ("--sort subscriptions --limit 1", &["d-1"]),
        ("--sort since --prefix d- --address 127.0.0.1", &["d-3", "d-2"]),
        ("--address 127.0.0.9", &[]),
    ] {
        let found = list(&cluster, flags).await;
        assert_eq!(Vec::from_iter(found.iter().map(|it| it["client_id"].clone())), expected, "{flags}");
    }
    let all = list(&cluster, "--prefix d-").await;
    assert_eq!(Vec::from_iter(all.iter().map(|it| it["user"].clone())), ["Annabel", "bob", "Annabel"]);
    assert_eq!(all[1]["permissions"]["acls"], json!([{"publish": [], "subscribe": ["t/#"], "deny": ["t/d-2"]}]));
    assert!(all[1]["queued_bytes"].as_u64() >= Some(200), "{}", all[1]);
    assert_eq!(json_of(&cluster, &format!("client describe d-1 {BROKER}")).await["connects"][0]["user"], "Annabel");
    assert_eq!(json_of(&cluster, "cluster resources").await["nodes"][2]["connections"], 2);

    traces_explain_qos_0(&cluster, &mut publisher).await;
    pages_follow_the_order(&cluster).await;
}

async fn get(cluster: &Cluster, path: &str) -> Value {
    let account = &cluster.info().account;
    let url = format!("{}/accounts/{account}/pubsub/namespaces/demo/brokers/hello/{path}", base(cluster, 2));
    let response = http().get(url).bearer_auth(api_token(cluster)).send().await.expect("responds");
    serde_json::from_str::<Value>(&response.text().await.expect("has a body")).expect("JSON")["result"].take()
}

async fn pages_follow_the_order(cluster: &Cluster) {
    let mut next = String::new();
    for id in ["d-2", "d-1", "d-3"] {
        let page = get(cluster, &format!("clients?prefix=d-&sort=queued&limit=1&after={next}")).await;
        assert_eq!(page["clients"][0]["client_id"], id);
        next = page["next"].as_str().expect("a text").to_owned();
    }
    assert_eq!(next, "");
}

async fn traces_explain_qos_0(cluster: &Cluster, publisher: &mut Client) {
    for trace in ["trace?trace=1&client_id=d-1", "trace?trace=2&topic=t/%23"] {
        get(cluster, trace).await;
        for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
            for topic in ["t/small", "t/large", "t/0"] {
                publisher.publish(topic, "x", qos, false).await.expect("is sent");
            }
        }
        let reply = get(cluster, trace).await;
        let skipped = reply["steps"].as_array().expect("a list").iter().filter(|it| it["step"] == "skipped");
        let expected =
            [("t/large", "the message"), ("t/0", "the message"), ("t/0", "its subscription")].map(|(topic, cause)| {
                json!(["d-1", topic, format!("the client is offline, and {cause} has QoS 0, so nothing is queued")])
            });
        assert_eq!(Vec::from_iter(skipped.map(|it| json!([it["client_id"], it["topic"], it["detail"]]))), expected);
    }
}
