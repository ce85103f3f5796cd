//! Setting and changing the destination of an ingest. The node of these tests sends no requests.

use axum::http::Method;
use rookery_metadata::{Destination, IngestChange, IngestPatch};
use serde_json::{Value, json};

use super::ingests::path;
use super::rest::{ask, get};
use super::*;

const STORE: &str = "https://store.example";

fn bucket(name: &str, destination: &str, check: bool) -> Value {
    json!({
        "name": name, "destination": destination, "check": check,
        "s3_endpoint": STORE, "s3_region": "eu", "s3_access_key_id": "id", "s3_secret_access_key": "secret",
    })
}

async fn with_bucket() -> World {
    let world = World::with_nodes(&["a"]).await;
    world.done(ask(Method::POST, &path(""), bucket("i", "s3://lake/old", true))).await;
    world
}

/// The settings of the bucket after the change.
async fn change(world: &World, fields: Value) -> Value {
    let changed = world.done(ask(Method::PATCH, &path("/i"), fields)).await;
    json!(["destination", "s3_endpoint", "s3_region", "s3_access_key_id", "s3_profile"].map(|name| &changed[name]))
}

async fn is_refused(world: &World, fields: Value, why: &str) {
    let before = world.done(get(&path("/i"))).await;
    let (_, answer) = world.rest(ask(Method::PATCH, &path("/i"), fields)).await;
    assert!(answer["errors"].to_string().contains(why), "{answer}");
    assert_eq!(world.done(get(&path("/i"))).await, before);
}

#[tokio::test]
async fn a_failed_trial_is_a_warning_or_with_check_an_error() {
    let world = with_bucket().await;
    is_refused(&world, json!({"destination": "s3://missing", "check": true}), "no such bucket").await;
    let changed = world.done(ask(Method::PATCH, &path("/i"), json!({"destination": "s3://missing"}))).await;
    assert!(changed["warnings"][0].to_string().contains("no such bucket"), "{changed}");
    is_refused(&world, json!({"seal_age_ms": 500, "check": true}), "no such bucket").await;

    let create = |check| ask(Method::POST, &path(""), bucket("new", "s3://missing", check));
    assert!(world.rest(create(true)).await.1["errors"].to_string().contains("nothing was changed"));
    assert_eq!(world.done(create(false)).await["warnings"], changed["warnings"]);
}

#[tokio::test]
async fn an_update_keeps_what_it_does_not_name() {
    let (world, new) = (with_bucket().await, "s3://lake/new");
    for (fields, expected) in [
        (json!({"destination": new}), json!([new, STORE, "eu", "id", null])),
        (json!({"s3_region": null}), json!([new, STORE, null, "id", null])),
        (json!({"s3_access_key_id": ""}), json!([new, STORE, null, null, null])),
        (json!({"s3_profile": "p"}), json!([new, STORE, null, null, "p"])),
        (json!({"s3_endpoint": null, "s3_region": "us"}), json!([new, null, "us", null, "p"])),
        (json!({"s3_profile": null}), json!([new, null, "us", null, null])),
        (json!({"destination": "/lake", "s3_endpoint": null}), json!(["/lake", null, null, null, null])),
    ] {
        assert_eq!(change(&world, fields).await, expected);
    }
    is_refused(&world, json!({"s3_region": "us"}), "has no bucket yet").await;
}

#[tokio::test]
async fn a_tenant_keeps_a_key_only_at_its_server_and_never_the_credentials_of_the_nodes() {
    let world = with_bucket().await;
    let (admin, token) = (world.token.clone(), World::token_of(&world.metadata, Scope::Account(AccountId(1))).await);
    let tenant = World { token: token.clone(), ..world };
    assert_eq!(change(&tenant, json!({"destination": "s3://other"})).await[3], "id");
    for endpoint in ["https://other.example", "https://store.example:444", "https://{bucket}.store.example", ""] {
        is_refused(&tenant, json!({"s3_endpoint": endpoint}), "its secret again").await;
    }
    is_refused(&tenant, json!({"s3_access_key_id": null}), "only an administrator").await;

    let admin = World { token: admin, ..tenant };
    assert_eq!(change(&admin, json!({"s3_endpoint": "https://other.example"})).await[3], "id");
    change(&admin, json!({"s3_access_key_id": null})).await;
    is_refused(&World { token, ..admin }, json!({"destination": "s3://mine"}), "only an administrator").await;
}

#[tokio::test]
async fn the_url_of_a_bucket_is_understood_but_a_stored_one_stays() {
    let (world, of_bucket) = (with_bucket().await, format!("{STORE}/lake"));
    assert_eq!(change(&world, json!({"s3_endpoint": format!("{of_bucket}/")})).await[1], STORE);
    let unsure =
        world.done(ask(Method::PATCH, &path("/i"), json!({"s3_endpoint": "https://lake.store.example"}))).await;
    assert!(unsure["warnings"].to_string().contains("https://{bucket}.store.example"), "{unsure}");

    // As 0.1.0 stored it.
    let record = world.metadata.view().ingests().next().unwrap().clone();
    let Destination::Bucket(mut old) = record.settings.destination.clone() else { panic!("{record:?}") };
    old.endpoint = Some(of_bucket.clone());
    let patch = Box::new(IngestPatch { destination: Some(Destination::Bucket(old)), ..<_>::default() });
    world.metadata.propose(CommandBody::Ingest(IngestChange::Update { id: record.id, patch })).await.unwrap();
    assert_eq!(change(&world, json!({"s3_region": "us"})).await[1], of_bucket);
    assert_eq!(change(&world, json!({"destination": "s3://other"})).await[1], STORE);
}
