//! Publish, subscribe and request over HTTP, without a network.

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{Method, Request, Response};
use futures_util::StreamExt as _;
use rookery_broker::mqtt::codec::{PacketId, QoS, ReasonCode};
use rookery_edge::client::message;
use rookery_edge::local::testing::SECRET;
use rookery_metadata::Role;
use serde_json::{Value, json};

use super::*;

const LONG: &str = "/client/v4/accounts/00000000000000000000000000000001/pubsub/namespaces/demo/brokers/hello";

impl World {
    async fn send(&self, method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> Response<Body> {
        let request = Request::builder().method(method).uri(path);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let response = respond(&self.service, request.body(Body::from(body.to_owned())).unwrap());
        tokio::select! {
            response = response => response,
            () = self.gate.serve() => unreachable!(),
        }
    }

    async fn publish(&self, path: &str, secret: &str, body: &str) -> (u16, Value) {
        let authorization = format!("Bearer {secret}");
        let response = self.send(Method::POST, path, &[("authorization", &authorization)], body).await;
        assert_eq!(response.headers()["access-control-allow-origin"], "*");
        let status = response.status().as_u16();
        (status, serde_json::from_slice(&to_bytes(response.into_body(), usize::MAX).await.unwrap()).unwrap())
    }
}

#[tokio::test]
async fn one_message_with_everything() {
    let world = World::with_broker().await;
    let path =
        "/publish/own/a%20b?qos=0&retain=true&expiry=60&response_topic=r&correlation_data=c&user=room=kitchen&user=x";
    let headers = [("authorization", "Basic dGlsbDp0aGUuY2xpZW50cy50b2tlbg=="), ("content-type", "text/plain")];
    assert_eq!(world.send(Method::POST, path, &headers, "21.5").await.status(), 200);
    let mut published = world.gate.published.lock().pop().unwrap();
    assert_eq!((&*published.topic, &published.payload[..], published.qos), ("own/a b", &b"21.5"[..], QoS::AtMostOnce));
    let properties = std::mem::take(&mut published.properties);
    assert_eq!((published.retain, properties.message_expiry), (true, Some(60)));
    assert_eq!(
        (properties.content_type.as_deref(), properties.response_topic.as_deref()),
        (Some("text/plain"), Some("r"))
    );
    assert_eq!(
        properties.user_properties,
        [("room".to_owned(), "kitchen".to_owned()), ("x".to_owned(), String::new())]
    );
}

#[tokio::test]
async fn several_messages_and_what_became_of_them() {
    let world = World::with_broker().await;
    let lines =
        "{\"topic\": \"own/a\", \"payload\": \"1\"}\n\n{\"topic\": \"own/b\", \"payload\": \"2\", \"qos\": 0}\r\n";
    let (status, answer) = world.publish("/publish", SECRET, lines).await;
    assert_eq!((status, &answer["result"]), (200, &json!({"published": 2})), "{answer}");
    assert_eq!(world.gate.published.lock().len(), 2);
    let (status, answer) = world.publish("/publish", SECRET, &format!("{lines}{{\"topic\": \"own/full\"}}")).await;
    assert_eq!((status, &answer["result"]), (429, &json!({"published": 2})), "{answer}");
    assert_eq!(answer["errors"], json!([{"code": 3002, "message": "line 4: quota exceeded"}]));
    for (bad, status, code) in [
        ("{\"topic\": \"other\"}", 403, 3001),
        ("{\"topic\": \"own/a\", \"qos\": 7}", 400, 1001),
        ("21.5", 400, 1001),
        ("", 400, 1000),
    ] {
        let (found, answer) =
            world.publish("/publish", SECRET, &format!("{}\n{bad}", if bad.is_empty() { "" } else { lines })).await;
        assert_eq!((found, &answer["errors"][0]["code"]), (status, &json!(code)), "{answer}");
    }
    assert_eq!(world.gate.published.lock().len(), 5, "nothing of a batch with a wrong line");
}

#[tokio::test]
async fn p12_the_properties_of_the_url_count_for_each_line() {
    let world = World::with_broker().await;
    let path = format!("/publish?user=a={}", "b".repeat(60_000));
    let lines = |count| "{\"topic\": \"own/a\"}\n".repeat(count);
    let (status, answer) = world.publish(&path, SECRET, &lines(300)).await;
    assert_eq!((status, &answer["errors"][0]["code"]), (413, &json!(1002)), "{answer}");
    assert!(world.gate.published.lock().is_empty());
    assert_eq!(world.publish(&path, SECRET, &lines(3)).await.0, 200);
}

#[tokio::test]
async fn what_comes_after_an_unknown_outcome_can_be_sent_again() {
    let world = World::with_broker().await;
    let lines = format!("{{\"topic\": \"own/unknown\"}}\n{}", "{\"topic\": \"own/a\"}\n".repeat(999));
    let (status, answer) = world.publish("/publish", SECRET, &lines).await;
    let tried = world.gate.published.lock().len();
    assert_eq!((status, &answer["result"]), (504, &json!({"published": tried - 1})), "{answer}");
    let rest = format!("the lines after {tried} were not published");
    assert_eq!(answer["errors"][1], json!({"code": 2000, "message": rest}));
}

#[tokio::test]
async fn a_payload_that_does_not_come_takes_no_memory() {
    let world = World::with_broker().await;
    let (mut waiting, (reading, mut read)) = (JoinSet::new(), tokio::sync::mpsc::channel(100));
    for _ in 0..100 {
        let reading = reading.clone();
        let never = futures_util::stream::once(async move {
            reading.send(()).await.unwrap();
            std::future::pending::<Result<Bytes, std::io::Error>>().await
        });
        let request = Request::post("/publish").header("authorization", format!("Bearer {SECRET}"));
        waiting.spawn(respond(&world.service, request.body(Body::from_stream(never)).unwrap()));
    }
    for _ in 0..100 {
        tokio::select! {
            _ = read.recv() => {}
            answered = waiting.join_next() => panic!("{answered:?}"),
        }
    }
    assert_eq!(world.publish("/publish/own/a", SECRET, "1").await.0, 200);
}

#[tokio::test]
async fn who_may_not_publish_is_told_why() {
    let world = World::with_broker().await;
    let viewer = world.with_role(Role::Viewer, Scope::All, None).await;
    let account = |n: u8| format!("{}{n}/pubsub/namespaces/demo/brokers/hello/publish/any", &LONG[..51]);
    let body = "x".repeat(2 << 20);
    let (long, unknown, other) = (format!("{LONG}/publish/any"), format!("{LONG}x/publish/any"), account(2));
    let api_token = world.token.as_str();
    for (path, secret, body, status, code) in [
        ("/publish/own/a", "wrong", "1", 403, 10_004),
        ("/publish/own/a", "", "1", 401, 10_002),
        ("/publish/other", SECRET, "1", 403, 3001),
        ("/publish/own/%23", SECRET, "1", 400, 3000),
        ("/publish/own/full", SECRET, "1", 429, 3002),
        ("/publish/own/a?qos=3", SECRET, "1", 400, 1000),
        ("/publish/own/a?quality=1", SECRET, "1", 400, 1000),
        ("/publish/own/a", SECRET, body.as_str(), 413, 1002),
        ("/publish/any", api_token, "1", 400, 1000),
        ("/request", SECRET, "1", 400, 1000),
        (long.as_str(), api_token, "1", 200, 0),
        (long.as_str(), viewer.as_str(), "1", 403, 10_001),
        (unknown.as_str(), api_token, "1", 404, 1010),
        (other.as_str(), api_token, "1", 404, 1010),
    ] {
        let (found, answer) = world.publish(path, secret, body).await;
        let said = answer["errors"][0]["code"].as_u64().unwrap_or_default();
        assert_eq!((found, said), (status, code), "{path} {answer}");
    }
    let authorization = format!("Bearer {api_token}");
    let host = [("host", "hello.demo.example.com:7949"), ("authorization", authorization.as_str())];
    assert_eq!(world.send(Method::POST, "/publish/any", &host, "1").await.status(), 200);
    let got = world.send(Method::GET, "/publish/any", &[], "").await;
    assert_eq!((got.status().as_u16(), &got.headers()["allow"]), (405, &"POST, OPTIONS".parse().unwrap()));
    let asked = world.send(Method::OPTIONS, "/subscribe/any", &[], "").await;
    assert_eq!(
        (asked.status().as_u16(), &asked.headers()["access-control-allow-methods"]),
        (204, &"GET, POST".parse().unwrap())
    );
}

#[tokio::test]
async fn messages_become_events() {
    let world = World::with_broker().await;
    let packet_id = PacketId::new(7);
    let arrived = rookery_broker::mqtt::codec::Publish { packet_id, ..message("own/a", "21.5\n", QoS::AtLeastOnce) };
    world.gate.waiting.lock().push(arrived);
    let path = format!("/subscribe/own/%23?session=s&access_token={SECRET}");
    let serve = world.gate.serve();
    tokio::pin!(serve);
    let request = Request::builder().uri(path).body(Body::empty()).unwrap();
    let response = tokio::select! {
        response = respond(&world.service, request) => response,
        () = &mut serve => unreachable!(),
    };
    assert_eq!(
        (response.status().as_u16(), &response.headers()["content-type"]),
        (200, &"text/event-stream".parse().unwrap())
    );
    let mut parts = response.into_body().into_data_stream();
    let mut next = async || {
        tokio::select! {
            part = parts.next() => part.map(|part| String::from_utf8(part.unwrap().to_vec()).unwrap()),
            () = &mut serve => unreachable!(),
        }
    };
    assert_eq!(next().await.as_deref(), Some(": subscribed\n\n"));
    let event = next().await.unwrap();
    let data = "data: {\"topic\":\"own/a\",\"payload\":\"21.5\\n\",\"qos\":1,\"retain\":false}\n\n";
    assert!(event.starts_with("id: 7-") && event.ends_with(data), "{event}");
    world.service.tools().messages.stop();
    assert_eq!(next().await, None);
}

/// A browser tries again only after the status 200.
#[tokio::test]
async fn a_browser_tries_again_after_a_temporary_refusal() {
    let world = World::with_broker().await;
    world.gate.rests.store(true, Ordering::Relaxed);
    let authorization = format!("Bearer {SECRET}");
    let ask = async |authorization: &str, accept: &str| {
        let headers = [("authorization", authorization), ("accept", accept)];
        let response = world.send(Method::GET, "/subscribe/own/a", &headers, "").await;
        let status = response.status().as_u16();
        (status, to_bytes(response.into_body(), usize::MAX).await.unwrap())
    };
    let (status, stream) = ask(&authorization, "text/event-stream").await;
    assert!(status == 200 && stream.ends_with(b"\nretry: 2000\n\n"), "{status} {stream:?}");
    assert_eq!(ask(&authorization, "*/*").await.0, 503);
    assert_eq!(ask("Bearer wrong", "text/event-stream").await.0, 403);
}

#[tokio::test]
async fn only_a_subscription_that_ends_for_good_says_so() {
    let world = World::with_broker().await;
    for (reason, says_so) in [(ReasonCode::SESSION_TAKEN_OVER, true), (ReasonCode::SERVER_SHUTTING_DOWN, false)] {
        *world.gate.ending.lock() = Some(reason);
        let request = Request::get(format!("/subscribe/own/a?access_token={SECRET}")).body(Body::empty()).unwrap();
        let all = async { to_bytes(respond(&world.service, request).await.into_body(), usize::MAX).await.unwrap() };
        let all = tokio::select! {
            all = all => String::from_utf8(all.to_vec()).unwrap(),
            () = world.gate.serve() => unreachable!(),
        };
        assert!(all.starts_with(": subscribed\n\n"), "{all}");
        assert_eq!(all.contains("event: end\n"), says_so, "{all}");
    }
}

#[tokio::test]
async fn a_program_learns_that_its_last_event_is_unknown() {
    let world = World::with_broker().await;
    let authorization = format!("Bearer {SECRET}");
    for (last, has_gap) in [("&last_event_id=7-0", true), ("", false)] {
        *world.gate.ending.lock() = Some(ReasonCode::SERVER_SHUTTING_DOWN);
        let path = format!("/subscribe/own/a?session=s{last}");
        let request = Request::get(path).header("authorization", authorization.as_str()).body(Body::empty()).unwrap();
        let all = async { to_bytes(respond(&world.service, request).await.into_body(), usize::MAX).await.unwrap() };
        let all = tokio::select! {
            all = all => String::from_utf8(all.to_vec()).unwrap(),
            () = world.gate.serve() => unreachable!(),
        };
        assert_eq!(all.contains("\n\nevent: gap\nid:\ndata: {"), has_gap, "{all}");
    }
}
