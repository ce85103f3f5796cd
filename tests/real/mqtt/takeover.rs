//! P3: a client that connects to another node takes its client ID over. The older connection gets its DISCONNECT first.

use rookery_broker::mqtt::codec::{QoS, ReasonCode};
use rookery_edge::client::{Client, Options, Scheme};

use crate::dev::DEADLINE;
use crate::harness::{connect, credentials, ended, json_of, next_message, refusal, three};

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn the_older_connection_gets_0x8e_on_whichever_node_it_is() {
    let cluster = three().await;
    let [client, other] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    let mut held = connect(&cluster, 1, client).await;
    held.subscribe(&[("mine", QoS::AtLeastOnce)]).await.expect("subscribes");
    for node in [2, 3, 1, 1] {
        let (mut next, connack) = cluster.connect(node, &client.0, &client.1).await.expect("takes over");
        assert!(!connack.session_present);
        assert_eq!(ended(&mut held).await, ReasonCode::SESSION_TAKEN_OVER);
        next.subscribe(&[("mine", QoS::AtLeastOnce)]).await.expect("subscribes");
        held = next;
    }
    let mut publisher = connect(&cluster, 2, other).await;
    publisher.publish("mine", "once", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    publisher.publish("mine", "and then", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    assert_eq!(next_message(&mut held).await.1, "once");
    assert_eq!(next_message(&mut held).await.1, "and then");

    // A client ID is free for another user right after its DISCONNECT, also while its claim rests at another node.
    let at_node_2 = async |words: &str| {
        cluster.cli(2, &Vec::from_iter(words.split(' ').chain(["--namespace", "demo"]))).await.expect("succeeds");
    };
    at_node_2("user create ann --password secret --broker hello").await;
    let issued = json_of(&cluster, "broker issue hello --namespace demo --client-id desk").await;
    let token = ("desk".to_owned(), issued["desk"].as_str().expect("a token").to_owned());
    let user = Options { user_name: Some("ann".into()), ..cluster.info().options(2, Scheme::Mqtt, "desk", "secret") };
    for _ in 0..3 {
        connect(&cluster, 3, &token).await.disconnect().await.expect("leaves");
        Client::connect(&user).await.expect("is admitted").0.disconnect().await.expect("leaves");
    }

    // A full node refuses the client, and leaves it its connection.
    at_node_2("broker update hello --set connections_per_node=1").await;
    assert_eq!(refusal(cluster.connect(2, &client.0, &client.1).await), ReasonCode::QUOTA_EXCEEDED);
    held.settle(DEADLINE).await.expect("is still connected");
}
