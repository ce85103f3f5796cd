//! Ingests in the REST API.

use std::path::PathBuf;

use axum::http::Method;
use rookery_base::ids::IngestId;
use rookery_ingest::log::Log;
use rookery_ingest::status::{Progress, RebuildOrder};
use rookery_metadata::Ingest;
use serde_json::{Value, json};

use super::rest::{ask, get};
use super::viewers::SECRET;
use super::*;

pub(super) const VIEW: &str =
    "name: v\nversion: 2\ndefinition:\n  columns:\n    - {name: t, expr: {json_path: $.t}, type: double}\n";

/// A node on which every ingest has a backlog and an error.
pub(super) struct Failing;

impl IngestPort for Failing {
    fn folder(&self) -> Option<PathBuf> {
        Some("/data".into())
    }
    fn serves(&self) -> bool {
        true
    }
    fn rebuild(&self, _: NodeId, _: RebuildOrder) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }
    fn log(&self, _: IngestId) -> Option<Arc<Log>> {
        None
    }
    fn try_destination(&self, record: Arc<Ingest>) -> BoxFuture<'_, Result<(), String>> {
        let is_missing = record.settings.destination.to_string().contains("missing");
        Box::pin(async move { if is_missing { Err("no such bucket".into()) } else { Ok(()) } })
    }
}

pub(super) fn progress() -> Progress {
    Progress { backlog_bytes: 7, error: format!("cannot write {SECRET}/segments/1"), ..<_>::default() }
}

pub(super) fn path(rest: &str) -> String {
    format!("/demo/brokers/hello/ingests{rest}")
}

#[tokio::test]
async fn settings_views_and_status() {
    let world = World::with_nodes(&["a"]).await;
    let made = world.done(ask(Method::POST, &path(""), json!({"name": "i", "seal_age_ms": 500}))).await;
    assert_eq!((&made["destination"], &made["seal_age_ms"]), (&json!("/data/demo/hello/i"), &json!(500)));
    assert!(made["api_key"].is_string() && made["api_key_id"].is_string(), "{made}");
    let bucket = json!({
        "destination": "s3://bucket/in", "s3_region": "eu", "s3_access_key_id": "id", "s3_secret_access_key": SECRET,
        "outputs": ["parquet"],
    });
    let changed = world.done(ask(Method::PATCH, &path("/i"), bucket)).await;
    let shown = ["destination", "s3_region", "s3_access_key_id", "s3_endpoint", "outputs", "seal_age_ms"];
    assert_eq!(json!(shown.map(|name| &changed[name])), json!(["s3://bucket/in", "eu", "id", null, ["parquet"], 500]));
    assert!(changed.get("api_key").is_none() && !changed.to_string().contains(SECRET), "{changed}");
    assert_eq!(world.done(get(&path(""))).await, json!([changed]));

    let views = world.done(ask(Method::POST, &path("/i/views"), json!({"definition": VIEW}))).await;
    assert_eq!(views, json!([{"name": "v", "version": 2, "definition": VIEW}]));
    assert_eq!(world.done(get(&path("/i/views"))).await, views);
    assert_eq!(world.done(get(&path("/i"))).await["views"], json!(["v/v2"]));
    assert_eq!(world.done(ask(Method::DELETE, &path("/i/views/v"), Value::Null)).await, json!([]));

    let status = world.done(get(&path("/i/status"))).await;
    assert_eq!(
        json!([status["state"], status["backlog_bytes"], status["nodes"][0]["node"]]),
        json!(["retrying", 7, "a"])
    );
    assert_eq!(world.done(ask(Method::DELETE, &path("/i"), Value::Null)).await, Value::Null);
    assert_eq!(world.rest(get(&path("/i"))).await.0, 404);
}

#[tokio::test]
async fn keys_and_what_they_allow() {
    let world = World::with_nodes(&["a"]).await;
    for name in ["i", "other"] {
        world.done(ask(Method::POST, &path(""), json!({"name": name}))).await;
    }
    let key = world.done(ask(Method::POST, &path("/i/keys"), json!({"label": "board", "scopes": ["metrics"]}))).await;
    let listed = world.done(get(&path("/i/keys"))).await;
    let listed = listed.as_array().unwrap().iter().find(|it| it["id"] == key["id"]).unwrap();
    assert_eq!(
        (&listed["label"], &listed["scopes"], listed.get("api_key")),
        (&json!("board"), &json!(["metrics"]), None)
    );

    let admin = world.token.clone();
    let holder = World { token: key["api_key"].as_str().unwrap().to_owned(), ..world };
    holder.done(get(&path("/i/status"))).await;
    for forbidden in [get(&path("/i/keys")), get(&path("/other/status")), get(&path("")), get("/demo/brokers/hello")] {
        assert_eq!(holder.rest(forbidden).await.1["errors"][0]["code"], 10_001);
    }
    let (text, world) = (holder.token.clone(), World { token: admin, ..holder });
    world.done(ask(Method::DELETE, &path(&format!("/i/keys/{}", key["id"].as_str().unwrap())), Value::Null)).await;
    assert_eq!(World { token: text, ..world }.rest(get(&path("/i/status"))).await.1["errors"][0]["code"], 10_000);
}

#[tokio::test]
async fn only_an_administrator_of_the_cluster_chooses_a_folder() {
    let world = World::with_nodes(&["a"]).await;
    let create = |name: &str| ask(Method::POST, &path(""), json!({"name": name, "destination": "/lake"}));
    assert_eq!(world.done(create("i")).await["destination"], "/lake");
    let token = World::token_of(&world.metadata, Scope::Account(AccountId(1))).await;
    let (status, refused) = World { token, ..world }.rest(create("other")).await;
    assert!(status == 403 && refused.to_string().contains("may choose a directory"), "{refused}");
}
