//! The limits on plans and exports.

use std::time::Duration;

use axum::http::Method;
use futures_util::{Stream, StreamExt as _, stream};
use rookery_proto::admin::definitions_client::DefinitionsClient;
use rookery_proto::admin::{Definition, PlanDefinitionsReply, PlanDefinitionsRequest};
use serde_json::json;

use super::rest::ask;
use super::*;

/// Definitions of no known kind, with so many bytes each.
fn part(count: usize, bytes: usize) -> PlanDefinitionsRequest {
    let definition = Definition { settings: " ".repeat(bytes), ..<_>::default() };
    PlanDefinitionsRequest { definitions: vec![definition; count], ..<_>::default() }
}

/// Uses no socket, so that a test can pause the clock.
async fn plan(
    world: &World,
    token: &str,
    parts: impl Stream<Item = PlanDefinitionsRequest> + Send + 'static,
) -> Result<PlanDefinitionsReply, Status> {
    let mut client = DefinitionsClient::new(grpc_routes(&world.service));
    client.plan(ask_as(token, parts)).await.map(tonic::Response::into_inner)
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Status>, why: &str) {
    let status = result.map(drop).unwrap_err();
    assert!(status.message().contains(why), "{status}");
}

#[tokio::test]
async fn the_size_of_a_plan_its_problems_and_a_batch_are_limited() {
    let world = World::new().await;
    assert_eq!(plan(&world, &world.token, stream::iter([part(30, 0)])).await.unwrap().problems.len(), 20);
    let parts = stream::repeat(part(1, 128 << 10)).take(1024);
    assert_refused(plan(&world, &world.token, parts).await, "more than 128 MiB");
    let batch = admin::ApplyDefinitionsRequest { definitions: part(1001, 0).definitions, ..<_>::default() };
    assert_refused(DefinitionsClient::new(world.channel.clone()).apply(world.ask(batch)).await, "at most 1000");
}

#[tokio::test(start_paused = true)]
async fn a_stalled_or_slow_plan_ends() {
    let world = World::new().await;
    assert_refused(plan(&world, &world.token, stream::pending()).await, "did not arrive in time");
    let slow = stream::iter(0..30).then(|_| tokio::time::sleep(Duration::from_secs(10))).map(|()| part(1, 0));
    assert_refused(plan(&world, &world.token, slow).await, "more than 240 s");
}

#[tokio::test(start_paused = true)]
async fn the_plans_of_an_account_wait_only_for_each_other() {
    let world = World::new().await;
    let busy = World::token_of(&world.metadata, Scope::Account(AccountId(1))).await;
    let other = World::token_of(&world.metadata, Scope::Account(AccountId(2))).await;
    let caller = world.call(&busy).read(Access::USER).await.unwrap();
    let mut running = Vec::new();
    for _ in 0..2 {
        plan(&world, &busy, stream::empty()).await.unwrap();
        running.push(caller.dry_run_permit().await);
    }
    assert_refused(plan(&world, &busy, stream::empty()).await, "too many other files");
    plan(&world, &other, stream::empty()).await.unwrap();
    drop(running);
    plan(&world, &busy, stream::empty()).await.unwrap();
}

#[tokio::test]
async fn plans_and_exports_count_against_the_memory_budget() {
    let mut world = World::with_nodes(&["1"]).await;
    world.create_broker("demo", "small").await.unwrap();
    for batch in 0..6 {
        let users = Vec::from_iter((0..700).map(|n| json!({"name": format!("u{batch}-{n}")})));
        world.done(ask(Method::PATCH, "/demo/brokers/hello/users", json!({"users": users}))).await;
    }
    // The budget counts the calls of cluster administrators, but never refuses them.
    world.token = World::token_of(&world.metadata, Scope::Account(AccountId(1))).await;
    let address = world.open(Protocol::Grpc, BOUNDS, Budgets::new(2 << 20, 2 << 20)).await;
    let mut client = DefinitionsClient::new(Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy());
    let export = |broker: &str| {
        world.ask(admin::ExportDefinitionsRequest { namespace: "demo".into(), broker: broker.into(), secrets: false })
    };
    assert_refused(client.export(export("hello")).await, "no memory for this export");
    assert_refused(client.plan(world.ask(stream::iter([part(4200, 0)]))).await, "no memory for a request of this size");
    client.export(export("small")).await.unwrap();
}
