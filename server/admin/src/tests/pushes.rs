//! Manages push subscriptions. Their names say how they go.

use std::time::Duration;

use axum::http::Method;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use rookery_metadata::Role;
use rookery_proto::admin::push_subscriptions_client::PushSubscriptionsClient;
use rookery_query::status::{PushProgress, SeenPush};
use serde_json::{Value, json};

use super::rest::{ask, get};
use super::*;

const URL: &str = "https://push.example/s3cret";

/// What the nodes of the tests answer. Node 2 tries to run each subscription, and node 1 runs it.
pub(super) fn answer(state: &State, broker: BrokerId) -> Vec<SeenPush> {
    let error = |text: &str| Some((UnixMillis(1000), text.to_owned()));
    let mut found = Vec::new();
    for push in state.pushes_of(broker) {
        let running = PushProgress { subscribed: true, ..PushProgress::default() };
        let progress = match push.name.as_str() {
            "failing" => {
                PushProgress { failures: 2, backlog: 7, lag: Duration::from_secs(3), error: error("503"), ..running }
            }
            "down" => PushProgress { failures: 5, backlog: 1, lag: Duration::from_secs(9), ..running },
            "stuck" => PushProgress { error: error("no room"), ..PushProgress::default() },
            _ => running,
        };
        let trying = PushProgress { error: error("no room"), ..PushProgress::default() };
        found.push(SeenPush { id: push.id, node: NodeId(1), progress });
        found.push(SeenPush { id: push.id, node: NodeId(2), progress: trying });
    }
    found
}

fn new(name: &str) -> admin::CreatePushSubscriptionRequest {
    let (namespace, broker, name) = ("demo".into(), "hello".into(), name.into());
    admin::CreatePushSubscriptionRequest {
        namespace,
        broker,
        name,
        filter: "a/#".into(),
        url: URL.into(),
        ..<_>::default()
    }
}

fn which(name: &str) -> admin::PushSubscriptionRequest {
    let (namespace, broker, name) = ("demo".into(), "hello".into(), name.into());
    admin::PushSubscriptionRequest { namespace, broker, name, request_id: String::new() }
}

impl World {
    fn pushes(&self) -> PushSubscriptionsClient<Channel> {
        PushSubscriptionsClient::new(self.channel.clone())
    }
}

#[tokio::test]
async fn a_subscription_can_be_created_paused() {
    let world = World::with_nodes(&["1"]).await;
    let create = admin::CreatePushSubscriptionRequest { paused: true, ..new("orders") };
    assert_eq!(world.pushes().create(world.ask(create)).await.unwrap().into_inner().state, "paused");
    let records = world.audit(&world.token, 2, 0).await.unwrap().records;
    assert_eq!(records[0].details, "name=orders, filter=a/#, attempts=10, paused=true");
}

#[tokio::test]
async fn from_creation_to_deletion_with_the_audit_log() {
    let world = World::with_nodes(&["1"]).await;
    let create = admin::CreatePushSubscriptionRequest { request_id: "a".repeat(32), ..new("Orders") };
    let made = world.pushes().create(world.ask(create.clone())).await.unwrap().into_inner();
    assert_eq!(
        (&*made.name, &*made.url, made.attempts, &*made.state, &*made.node),
        ("orders", URL, 10, "running", "1")
    );
    assert_eq!(world.pushes().create(world.ask(create)).await.unwrap().into_inner(), made, "a retry");
    assert_eq!(world.pushes().create(world.ask(new("orders"))).await.unwrap_err().code(), Code::AlreadyExists);

    let update = admin::UpdatePushSubscriptionRequest {
        namespace: "demo".into(),
        broker: "hello".into(),
        name: "orders".into(),
        url: Some(format!("{URL}/2")),
        dead_letter_topic: Some("dead".into()),
        ..<_>::default()
    };
    let changed = world.pushes().update(world.ask(update)).await.unwrap().into_inner();
    assert_eq!((changed.url, &*changed.dead_letter_topic, changed.attempts), (format!("{URL}/2"), "dead", 10));
    assert_eq!(world.pushes().pause(world.ask(which("orders"))).await.unwrap().into_inner().state, "paused");
    assert_eq!(world.pushes().resume(world.ask(which("orders"))).await.unwrap().into_inner().state, "running");
    world.pushes().delete(world.ask(which("orders"))).await.unwrap();
    assert_eq!(world.others.waited.load(Ordering::Relaxed), 6, "every node respects each change (P2)");
    assert_eq!(world.pushes().describe(world.ask(which("orders"))).await.unwrap_err().code(), Code::NotFound);

    let records = world.audit(&world.token, 2, 0).await.unwrap().records;
    let told: Vec<_> =
        records.iter().map(|it| format!("{} {} {}: {}", it.outcome, it.action, it.subject, it.details)).collect();
    let expected = [
        "done create push subscription demo/hello: name=orders, filter=a/#, attempts=10",
        "refused create push subscription demo/hello: name=orders, filter=a/#, attempts=10",
        "done update push subscription demo/hello: name=orders, url, dead_letter_topic=dead",
        "done pause push subscription demo/hello: name=orders",
        "done resume push subscription demo/hello: name=orders",
        "done delete push subscription demo/hello: name=orders",
    ];
    assert_eq!(told, expected);
}

#[tokio::test]
async fn a_viewer_sees_how_they_go_but_not_the_whole_url() {
    let world = World::with_nodes(&["1"]).await;
    for name in ["orders", "failing"] {
        world.pushes().create(world.ask(new(name))).await.unwrap();
    }
    let viewer = world.with_role(Role::Viewer, Scope::All, None).await;
    let list =
        admin::ListPushSubscriptionsRequest { namespace: "demo".into(), broker: "hello".into(), ..<_>::default() };
    let all = world.pushes().list(ask_as(&viewer, list)).await.unwrap().into_inner().subscriptions;
    let seen: Vec<_> = all.iter().map(|it| (&*it.name, &*it.state, &*it.url)).collect();
    let url = "https://push.example/...";
    assert_eq!(seen, [("failing", "retrying", url), ("orders", "running", url)]);
    let failing = world.pushes().describe(ask_as(&viewer, which("failing"))).await.unwrap().into_inner();
    assert_eq!((failing.failures, failing.backlog, failing.lag_ms, &*failing.last_error), (2, 7, 3000, "503"));
    assert_eq!(failing, all[0]);
}

#[tokio::test]
async fn what_cannot_work_is_refused_with_the_reason() {
    let world = World::with_nodes(&["1"]).await;
    type New = admin::CreatePushSubscriptionRequest;
    for (request, why) in [
        (new(""), "name: a name must not be empty"),
        (New { url: String::new(), ..new("p") }, "url: the URL is not valid"),
        (New { url: "https://10.0.0.1".into(), ..new("p") }, "url: 10.0.0.1 has a private address"),
        (New { filter: "a/#/b".into(), ..new("p") }, "filter: a wildcard is not a whole level"),
        (New { dead_letter_topic: "a/dead".into(), ..new("p") }, "dead letters would come back"),
        (New { attempts: Some(0), ..new("p") }, "attempts: it must be a number from 2 to 1000"),
    ] {
        let refused = world.pushes().create(world.ask(request)).await.unwrap_err();
        assert!(refused.code() == Code::InvalidArgument && refused.message().contains(why), "{refused}");
    }
}

#[tokio::test]
async fn a_creation_does_not_succeed_before_a_node_has_subscribed() {
    let world = World::with_nodes(&["1"]).await;
    let (admin::PushSubscriptionRequest { namespace, broker, name, .. }, filter, url) =
        (which("stuck"), "a".into(), URL.into());
    let asked = admin::CreatePushSubscriptionRequest { namespace, broker, name, filter, url, ..<_>::default() };
    let error = world.call(&world.token).run(resources::push::actions::create, asked).await.unwrap_err();
    assert_eq!(error.kind, ApiErrorKind::NotEverywhere);
    assert!(error.message.contains("was created, but no node runs it yet (no room)"), "{}", error.message);
    assert_eq!(world.pushes().describe(world.ask(which("stuck"))).await.unwrap().into_inner().state, "starting");
}

#[tokio::test]
async fn over_rest() {
    let world = World::with_nodes(&["1"]).await;
    let path = |rest: &str| format!("/demo/brokers/hello/push{rest}");
    let new = json!({"name": "orders", "filter": "a/+", "url": URL, "dead_letter_topic": "dead", "attempts": 3});
    let made = world.done(ask(Method::POST, &path(""), new.clone())).await;
    new.as_object().unwrap().iter().for_each(|(field, value)| assert_eq!(made[field], *value));
    assert_eq!(world.done(get(&path(""))).await, json!([made]));
    let changed = world.done(ask(Method::PATCH, &path("/orders"), json!({"dead_letter_topic": null}))).await;
    assert_eq!((&changed["dead_letter_topic"], &changed["attempts"]), (&Value::Null, &json!(3)));
    let private = world.rest(ask(Method::PATCH, &path("/orders"), json!({"url": "https://10.0.0.1"}))).await;
    assert_eq!(private.0, 400);
    for (verb, state) in [("/orders/pause", "paused"), ("/orders/resume", "running")] {
        world.done(ask(Method::POST, &path(verb), Value::Null)).await;
        assert_eq!(world.done(get(&path("/orders"))).await["state"], state);
    }
    assert_eq!(world.done(ask(Method::DELETE, &path("/orders"), Value::Null)).await, Value::Null);
    assert_eq!(world.rest(get(&path("/orders"))).await.0, 404);
}

#[tokio::test]
async fn a_destination_takes_only_its_own_settings() {
    let world = World::with_nodes(&["1"]).await;
    for (mut body, why) in [
        (json!({"url": "mysql://db.example"}), "it must begin with"),
        (json!({"url": URL, "table": "t"}), "table: the destination http has no such setting"),
        (json!({"url": URL, "queue_bytes": 1_u64 << 50}), "at most the broker's limit queued_bytes"),
        (json!({"url": "ingest:a", "attempts": 3}), "attempts: the destination ingest has no such setting"),
        (json!({"url": "postgres://u@db.example"}), "needs the name of a table"),
        (json!({"url": "postgres://u@db.example", "table": "t", "ca": "x"}), "ca: "),
        (json!({"url": "kafka://u:s3cret@k.example", "topic": "t"}), "without a user"),
        (json!({"url": "kafka://k.example", "topic": "t", "user_name": "u"}), "SASL needs all of"),
        (json!({"url": "kafka://k.example", "topic": "t", "ca": "x"}), "certificates need TLS"),
        (json!({"url": "kafkas://k.example,10.0.0.1", "topic": "t"}), "10.0.0.1 has a private address"),
        (json!({"url": "kafkas://k.example", "topic": "t"}), "the check of the destination failed"),
    ] {
        body["name"] = json!("p");
        body["filter"] = json!("a");
        let said = format!("{:?}", world.rest(ask(Method::POST, "/demo/brokers/hello/push", body)).await);
        assert!(said.contains(why) && !said.contains("s3cret"), "{why}: {said}");
    }
    assert_eq!(world.done(get("/demo/brokers/hello/push")).await, json!([]));
}

#[tokio::test]
async fn a_password_is_never_shown_and_stays_with_its_server() {
    let world = World::with_nodes(&["1"]).await;
    let new =
        json!({"name": "p", "filter": "a", "url": "postgres://u:s3cret@db.example/a", "table": "t", "check": false});
    let made = world.done(ask(Method::POST, "/demo/brokers/hello/push", new)).await;
    let records = world.audit(&world.token, 0, 0).await.unwrap().records;
    assert!(!format!("{made} {records:?}").contains("s3cret"));
    let move_to = |url: &str| ask(Method::PATCH, "/demo/brokers/hello/push/p", json!({"url": url, "check": false}));
    for (url, why) in [
        ("postgres://u@other.example/a", "give it again"),
        ("postgres://u@db.example/a?sslmode=disable", "give it again"),
        (URL, "its kind cannot change"),
    ] {
        assert!(format!("{:?}", world.rest(move_to(url)).await).contains(why), "{url}");
    }
    for url in ["postgres://u@db.example/b", "postgres://u:new@other.example/a"] {
        let changed = world.done(move_to(url)).await;
        assert_eq!((&changed["has_password"], &changed["headers"]), (&json!(true), &json!([])));
    }
}

#[tokio::test]
async fn the_number_of_dead_letters_is_unknown_without_a_leader() {
    let world = World::with_nodes(&["1"]).await;
    for (name, count) in [("p", json!(3)), ("leaderless", Value::Null)] {
        let new = json!({"name": name, "filter": "a", "url": "ingest:a", "check": false});
        world.done(ask(Method::POST, "/demo/brokers/hello/push", new)).await;
        assert_eq!(world.done(get(&format!("/demo/brokers/hello/push/{name}"))).await["dead_letters"], count);
    }
}

#[tokio::test]
async fn the_cluster_status_names_a_subscription_that_keeps_failing() {
    let world = World::with_nodes(&["1"]).await;
    for name in ["well", "failing", "down"] {
        world.call(&world.token).run(resources::push::actions::create, new(name)).await.unwrap();
    }
    let status = world.call(&world.token).run(resources::cluster::actions::status, admin::StatusRequest {}).await;
    let mut warnings = status.unwrap().warnings;
    warnings.retain(|it| it.contains("keeps failing"));
    assert_eq!(
        warnings,
        ["push subscription down of broker demo/hello keeps failing, with a lag of 9 s: see `rookery push describe`"]
    );
}
