//! Searches, filters and orders of the lists in the metadata. `tests/real` has those of clients.

use axum::http::Method;
use serde_json::{Value, json};

use super::rest::{ask, ask_at_base, get};
use super::*;

const BROKER: &str = "/demo/brokers/hello";

fn column(rows: &Value, name: &str) -> String {
    Vec::from_iter(rows.as_array().unwrap().iter().map(|row| row[name].as_str().unwrap())).join(" ")
}

#[tokio::test]
async fn users_are_searched_in_pages() {
    let world = World::with_broker().await;
    let users = Vec::from_iter((10..50).map(|n| json!({"name": format!("Till-{n}")})));
    world.done(ask(Method::PATCH, &format!("{BROKER}/users"), json!({"users": users}))).await;
    world.done(ask(Method::POST, &format!("{BROKER}/users"), json!({"name": "Ève", "password": "x"}))).await;
    for (query, names, total) in [
        ("search=tILL-2&page=2", "Till-22 Till-23", 10),
        ("search=%C3%A8", "Ève", 1),
        ("reverse=true", "Ève Till-49", 41),
        ("reverse=true&algorithm=none", "Till-49 Till-48", 40),
    ] {
        let (_, reply) = world.rest(get(&format!("{BROKER}/users?per_page=2&{query}"))).await;
        assert_eq!(column(&reply["result"], "name"), names, "{query}");
        assert_eq!(reply["result_info"]["total_count"], total, "{query}");
    }
}

#[tokio::test]
async fn credentials_are_filtered_and_sorted() {
    let world = World::with_broker().await;
    for query in ["b-1&expiration=1800", "a-1", "c-2&expiration=900"] {
        world.done(get(&format!("{BROKER}/credentials?type=PASSWORD&clientid={query}"))).await;
    }
    let list = async |query: &str| world.done(get(&format!("{BROKER}/credentials/stored?{query}"))).await;
    let first = list("sort=client_id&per_page=1").await;
    let id = column(&first["credentials"], "jti");
    world.done(ask(Method::POST, &format!("{BROKER}/revocations?jti={id}"), Value::Null)).await;
    for (query, clients) in [
        ("sort=expires", "c-2 b-1 a-1"),
        ("search=-1&reverse=true", "b-1 a-1"),
        ("state=valid", "b-1 c-2"),
        ("state=valid&clientid=c-2", "c-2"),
        ("state=revoked", "a-1"),
        ("state=expired", ""),
        (&format!("search={id}"), "a-1"),
        (&format!("sort=client_id&after={}", first["next"].as_str().unwrap()), "b-1 c-2"),
    ] {
        assert_eq!(column(&list(query).await["credentials"], "client_id"), clients, "{query}");
    }
}

#[tokio::test]
async fn audit_records_are_filtered_in_both_directions() {
    let world = World::with_broker().await;
    world.create_broker("demo", "hello").await.unwrap_err();
    let audit = |query: &str| ask_at_base(Method::GET, &format!("/audit?{query}"), Value::Null);
    for (query, outcomes) in [
        ("search=HELLO&since=2020-01-01T00:00:00Z", "done refused"),
        ("search=hello&before=0", "refused done"),
        ("outcome=refused&limit=1", "refused"),
        ("who=nobody", ""),
        ("until=2020-01-01T00:00:00Z", ""),
        ("since=2999-01-01T00:00:00Z", ""),
    ] {
        assert_eq!(column(&world.done(audit(query)).await["records"], "outcome"), outcomes, "{query}");
    }
    assert_eq!(world.rest(audit("since=yesterday")).await.0, 400);
}

#[tokio::test]
async fn a_filter_of_clients_is_refused_while_a_node_may_not_know_it() {
    let world = World::at_level(Level::QUEUES_IN_USE, BOUNDS, None).await;
    world.create_namespace("demo", "").await.unwrap();
    world.create_broker("demo", "hello").await.unwrap();
    let status = async |query| world.rest(get(&format!("{BROKER}/clients?{query}"))).await.0;
    assert_eq!(status("prefix=a&sort=client_id").await, 200);
    for query in ["search=a", "user=a", "state=away", "address=::1", "sort=queued", "reverse=true"] {
        assert_eq!(status(query).await, 409, "{query}");
    }
    for query in ["address=a", "address=::1&sort=queued", "sort=size", "sort=since&after=x"] {
        assert_eq!(status(query).await, 400, "{query}");
    }
}
