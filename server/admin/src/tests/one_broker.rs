//! An API token for one broker learns nothing about its neighbours.

use axum::http::Method;
use serde_json::{Value, json};

use super::provenance::read;
use super::rest::{ask, get};
use super::*;

async fn with_token() -> (World, String) {
    let world = World::with_broker().await;
    let team = json!({"name": "team", "namespace": "demo", "broker": "hello"});
    let token = world.create_token(&world.token, team).await.unwrap();
    (world, token)
}

/// Creates the broker `neighbour`, and mentions it wherever `hello` can. Returns its ID.
async fn add_neighbour(world: &World) -> String {
    let id = world.create_broker("demo", "neighbour").await.unwrap().id;
    for token in [
        json!({"name": "of-neighbour", "namespace": "demo", "broker": "neighbour"}),
        json!({"name": "also-of-neighbour", "namespace": "demo"}),
    ] {
        world.create_token(&world.token, token).await.unwrap();
    }
    world.call(&world.token).run(resources::hubs::actions::create, hub_named("neighbourhub")).await.unwrap();
    let (namespace, broker, name) = ("demo".into(), "hello".into(), Some("neighbour".into()));
    let rename = admin::UpdateBrokerRequest { namespace, broker, name, ..<_>::default() };
    let refused = world.call(&world.token).run(resources::brokers::actions::update, rename).await.unwrap_err();
    assert!(refused.message.contains("neighbour already exists"), "{refused}");
    let link = json!({"name": "out", "filter": "#", "to_broker": "neighbour"});
    let mut view = world.metadata.watch();
    // No node runs links here, so the call would wait until its deadline.
    tokio::select! {
        failed = world.rest(ask(Method::POST, "/demo/brokers/hello/links", link)) => panic!("{failed:?}"),
        _ = view.wait_for(|state| state.links().count() == 1) => id,
    }
}

#[tokio::test]
async fn no_route_shows_another_broker() {
    let (world, token) = with_token().await;
    let revision = world.metadata.view().revision().unwrap();
    let neighbour = add_neighbour(&world).await;
    let change = ask(Method::PATCH, "/demo/brokers/hello", json!({"description": "ours"}));
    world.rest_as(&token, change).await.unwrap();

    let routes = resources::catalog().routes.into_iter().filter(|route| route.method == "GET");
    let paths = routes.map(|route| {
        let path = route.path.replace("{account}", &AccountId(1).to_string());
        path.replace("{namespace}", "demo").replace("{broker}", "hello")
    });
    let changes = format!("/changes?after={revision}");
    let mut with_neighbour = 0;
    for path in paths.filter(|path| !path.contains('{') && !path.ends_with("/trace")).chain([changes.clone()]) {
        let names_it = |shown: &str| shown.contains("neighbour") || shown.contains(&neighbour);
        let shown = format!("{:?}", world.rest_as(&token, read(&path)).await);
        assert!(!names_it(&shown), "{path}: {shown}");
        with_neighbour += usize::from(names_it(&format!("{:?}", world.rest_as(&world.token, read(&path)).await)));
    }
    assert!(with_neighbour >= 6, "an operator sees it in brokers, hubs, links, tokens, changes and the audit log");

    let column =
        |rows: &Value, name: &str| Value::from_iter(rows.as_array().unwrap().iter().map(|it| it[name].clone()));
    let own = async |request| world.rest_as(&token, request).await.unwrap();
    assert_eq!(column(&own(get("")).await, "name"), json!(["demo"]));
    assert_eq!(column(&own(get("/demo/brokers")).await, "name"), json!(["hello"]));
    assert_eq!(column(&own(read("/tokens")).await, "name"), json!(["team"]));
    assert_eq!(column(&own(read(&changes)).await["changes"], "kind"), json!(["link", "broker"]));
    assert_eq!(
        column(&own(read("/audit?limit=2")).await["records"], "action"),
        json!(["create token", "update broker"])
    );
}

#[tokio::test]
async fn nodes_are_asked_only_about_the_clients_of_its_broker() {
    let (world, token) = with_token().await;
    world.create_broker("demo", "neighbour").await.unwrap();
    let caller = world.call(&token).read(Access::VIEWER).await.unwrap();
    for namespace in ["", "demo"] {
        let owners = resources::clients::actions::Owners::parse(namespace, "").unwrap();
        assert_eq!(owners.brokers(&caller).unwrap(), Some(vec![caller.grant.broker.unwrap()]));
    }
}

#[tokio::test]
async fn it_cannot_widen_its_scope_and_ends_with_its_broker() {
    let (world, token) = with_token().await;
    let refusal = "this API token covers one broker, not the whole namespace";
    for request in [
        ask(Method::DELETE, "/demo/brokers/hello", Value::Null),
        ask(Method::PATCH, "/demo/brokers/hello", json!({"name": "other"})),
        ask(Method::POST, "/demo/brokers/hello/move", json!({"home": "eu"})),
        ask(Method::PATCH, "/demo", json!({"name": "other"})),
        get("/demo/brokers/hello/links?incoming=true"),
    ] {
        assert_eq!(world.rest_as(&token, request).await.unwrap_err(), refusal);
    }
    assert_eq!(world.create_token(&token, json!({"name": "t", "namespace": "demo"})).await.unwrap_err(), refusal);
    let child = world.create_token(&token, json!({"name": "t", "account": AccountId(1).to_string()})).await.unwrap();
    assert_eq!(world.rest_as(&child, read("/token")).await.unwrap()["broker"], "hello");
    world.create_token(&world.token, json!({"name": "wider", "namespace": "demo"})).await.unwrap();
    assert!(world.revoke_as(&token, "wider", false).await.unwrap_err().contains("there is no API token"));

    world.done(ask(Method::DELETE, "/demo/brokers/hello", Value::Null)).await;
    assert!(!world.is_valid(&token).await && !world.is_valid(&child).await);
}
