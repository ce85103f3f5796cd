//! A tenant's login server, hook and push subscription behind a header of its own.

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri};
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_edge::client::{Event, message};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::*;
use crate::harness::{refusal, start};

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn servers_get_their_headers_and_a_push_names_the_publisher() {
    let (cluster, (bodies, mut pushed)) = (start(2).await, mpsc::channel::<Value>(16));
    let answer = move |uri: Uri, headers: HeaderMap, body: String| async move {
        match uri.path() {
            path if headers.get("x-key").is_none_or(|key| *key != format!("secret{path}")) => {
                (StatusCode::FORBIDDEN, body)
            }
            "/login" => (StatusCode::OK, json!({"result": "allow"}).to_string()),
            "/hook" => (StatusCode::OK, body),
            _ => {
                serde_json::from_str::<Vec<Value>>(&body)
                    .expect("JSON")
                    .into_iter()
                    .for_each(|it| _ = bodies.try_send(it));
                (StatusCode::OK, String::new())
            }
        }
    };
    let (listener, mut server) =
        (tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port"), JoinSet::new());
    let at = listener.local_addr().expect("it is bound");
    server.spawn(async move { axum::serve(listener, Router::new().fallback(answer)).await });
    let to = |path| format!("http://{at}/{path} --header X-Key:secret/{path}");
    let topics = "--publish ${username}/# --subscribe ${username}/#";
    let login = broker(&cluster, "login", &format!("--ask {} --any-client-id {topics}", to("login"))).await;
    let will = Some(will("ann/will"));
    let (mut sender, _) =
        Client::connect(&Options { will, ..options(&cluster, 2, "tab-1 ann pw") }).await.expect("is allowed");
    let mut reader = log_in(&cluster, 1, " ann pw").await.expect("gets a client ID");
    assert!(may_subscribe(&mut reader, "ann/#").await && !may_subscribe(&mut reader, "bob/#").await);
    assert_eq!(refusal(log_in(&cluster, 1, "tab-1 bob pw").await), ReasonCode::CLIENT_ID_INVALID);

    let hook =
        broker(&cluster, "update", &format!("--on-publish-topics +/asked --on-publish-url {}", to("hook"))).await;
    let push = admin(&cluster, &format!("push create all --filter ann/# --url {}", to("push"))).await;
    assert_eq!([&login["headers"], &hook["on_publish_headers"], &push["headers"]], [&json!(["x-key"]); 3]);
    for moved in ["push update all --broker hello --url", "broker update hello --on-publish-url"] {
        let said =
            cluster.cli(1, &Vec::from_iter(moved.split(' ').chain(["http://127.0.0.1:1", "--ns", "demo"]))).await;
        assert!(said.expect_err("would leak the header").to_string().contains("another server"));
    }

    let forged = [("rookery-stamp".to_owned(), "boss".to_owned())];
    let mut check = async |topic: &str, properties: &[(String, String)]| {
        let body =
            tokio::time::timeout(crate::dev::DEADLINE, pushed.recv()).await.expect("in time").expect("a message");
        assert_eq!([&body["topic"], &body["clientId"]], [topic, "tab-1"]);
        assert_eq!(body["userProperties"].as_array().map_or(0, Vec::len), properties.len());
        let Ok(Event::Message(got)) = reader.next().await else { panic!("no message to {topic}") };
        assert_eq!(got.properties.user_properties, properties, "subscribers get what was sent");
    };
    for (topic, qos, properties) in [
        ("ann/0", QoS::AtMostOnce, &[][..]),
        ("ann/1", QoS::AtLeastOnce, &forged),
        ("ann/asked", QoS::AtLeastOnce, &[]),
    ] {
        let mut sent = message(topic, "x", qos);
        (sent.properties.user_properties, sent.properties.message_expiry) = (properties.to_vec(), Some(600));
        sender.start_publish(sent).expect("is sent");
        sender.flush().await.expect("is sent");
        check(topic, properties).await;
    }
    drop(sender);
    check("ann/will", &[]).await;
}
