//! The rules of on-publish hooks.

use axum::http::Method;
use serde_json::json;

use super::rest::{ask, get};
use super::*;

fn update(topics: &[&str], failure: &str) -> admin::UpdateBrokerRequest {
    admin::UpdateBrokerRequest {
        namespace: "demo".into(),
        broker: "hello".into(),
        on_publish_topics: topics.iter().map(ToString::to_string).collect(),
        on_publish_failure: failure.into(),
        ..<_>::default()
    }
}

#[tokio::test]
async fn each_rule_changes_alone_and_is_in_force_everywhere() {
    let world = World::with_broker().await;
    let rules = |broker: &admin::Broker| (broker.on_publish_topics.join(" "), broker.on_publish_failure.clone());
    let change = async |topics: &[&str], failure| {
        let changed = world.brokers().update(world.ask(update(topics, failure))).await;
        changed.map(|broker| rules(broker.get_ref())).map_err(|status| status.code())
    };
    assert_eq!(change(&[], "").await, Ok((String::new(), "drop".to_owned())));
    assert_eq!(world.others.waited.load(Ordering::Relaxed), 0);
    assert_eq!(change(&["a/+", "b"], "").await, Ok(("a/+ b".to_owned(), "drop".to_owned())));
    assert_eq!(world.others.waited.load(Ordering::Relaxed), 1, "P2");
    assert_eq!(change(&[], "Deliver").await, Ok(("a/+ b".to_owned(), "deliver".to_owned())));
    assert_eq!(change(&["#"], "").await, Ok((String::new(), "deliver".to_owned())));
    for (topics, failure) in [(&["a/#/b"][..], ""), (&["a"], "retry"), (&["a"; 33], "")] {
        let wrong = admin::UpdateBrokerRequest { on_publish_url: Some("https://x".into()), ..update(topics, failure) };
        assert!(world.brokers().update(world.ask(wrong)).await.is_err(), "{topics:?} {failure}");
    }
    let shown = world.done(get("/demo/brokers/hello")).await;
    assert_eq!(shown.get("on_publish"), None, "with wrong rules, the URL is not changed either");

    let new = json!({"name": "new", "on_publish": {"url": "https://x"}, "on_publish_topics": ["a"]});
    let made = world.done(ask(Method::POST, "/demo/brokers", new)).await;
    assert_eq!((&made["on_publish_topics"], &made["on_publish_failure"]), (&json!(["a"]), &json!("drop")));
    let change = json!({"on_publish_topics": ["#"], "on_publish_failure": "deliver"});
    let changed = world.done(ask(Method::PATCH, "/demo/brokers/new", change)).await;
    assert_eq!((&changed["on_publish_topics"], &changed["on_publish_failure"]), (&json!([]), &json!("deliver")));
    let log = world.audit(&world.token, 0, 0).await.unwrap().records;
    assert_eq!(log.last().unwrap().details, "on_publish_topics, on_publish_failure=deliver");
}
