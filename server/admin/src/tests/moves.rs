//! Moves of brokers. No coordinator runs here, so the tests advance the phases.

use axum::http::Method;
use rookery_metadata::{MoveChange, MoveProgress};
use serde_json::{Value, json};

use super::rest::{ask, get};
use super::*;

const BROKER: &str = "/demo/brokers/hello";
const MOVE: &str = "/demo/brokers/hello/move";

async fn in_regions() -> World {
    let world = World::with_broker().await;
    let nodes = [("a", "eu"), ("b", "eu"), ("c", "eu"), ("d", "us"), ("e", "us"), ("f", "us"), ("g", "ap")];
    world.add_nodes_in(nodes).await;
    world
}

async fn begin(world: &World, body: Value) -> Result<Value, String> {
    world.rest_as(&world.token, ask(Method::POST, MOVE, body)).await
}

async fn coordinate(world: &World, change: impl FnOnce(LogIndex) -> MoveChange) {
    let moving = world.metadata.view().moves().next().unwrap().clone();
    let command = CommandBody::Move(moving.broker, change(moving.step));
    world.metadata.propose(command).await.unwrap().1.into_result().unwrap();
}

async fn finish(world: &World) -> Value {
    while world.metadata.view().moves().count() > 0 {
        coordinate(world, MoveChange::Advance).await;
    }
    world.done(get(BROKER)).await
}

#[tokio::test]
async fn a_move_keeps_the_cut_off_where_the_new_home_can_have_it() {
    let world = in_regions().await;
    let first = begin(&world, json!({"home": "eu", "cut_off": "serve", "cut_off_limit": 60})).await.unwrap();
    assert_eq!(begin(&world, json!({"home": "eu"})).await.unwrap(), first);
    assert_eq!(finish(&world).await["cut_off_limit"], 60);
    for (body, limit) in [
        (json!({"home": "us"}), Some(60)),
        (json!({"home": "us"}), Some(60)),
        (json!({"home": "us", "cut_off_limit": 90}), Some(90)),
        (json!({"home": "us", "survive": "region"}), None),
        (json!({"no_home": true}), None),
    ] {
        begin(&world, body.clone()).await.unwrap();
        let broker = finish(&world).await;
        assert_eq!((&broker["home"], broker["cut_off_limit"].as_u64()), (&body["home"], limit), "{body}");
    }
}

#[tokio::test]
async fn refusals_say_why() {
    let world = in_regions().await;
    for (body, why) in [
        (json!({}), "either home or no_home"),
        (json!({"home": "eu", "no_home": true}), "either home or no_home"),
        (json!({"no_home": true, "cut_off": "serve"}), "need a home"),
        (json!({"home": "eu", "survive": "region", "cut_off": "serve"}), "cannot both"),
    ] {
        let refusal = begin(&world, body).await.unwrap_err();
        assert!(refusal.contains(why), "{refusal}");
    }
    let update = ask(Method::PATCH, BROKER, json!({"cut_off": "serve"}));
    assert!(world.rest_as(&world.token, update).await.unwrap_err().contains("`rookery broker move`"));

    begin(&world, json!({"home": "eu"})).await.unwrap();
    assert!(begin(&world, json!({"no_home": true})).await.unwrap_err().contains("not finished"));
    let cancelled = world.done(ask(Method::DELETE, MOVE, Value::Null)).await;
    assert_eq!(cancelled["last_move"]["phase"], "discarding");
}

#[tokio::test]
async fn an_obstacle_is_a_warning_while_the_broker_is_served_and_a_problem_in_the_pause() {
    let world = in_regions().await;
    begin(&world, json!({"home": "eu"})).await.unwrap();
    for is_paused in [false, true] {
        let progress = MoveProgress { obstacle: "the disk is full".into(), ..MoveProgress::default() };
        coordinate(&world, |step| MoveChange::Report(step, progress)).await;
        let call = world.call(&world.token);
        let status = call.run(resources::cluster::actions::status, admin::StatusRequest::default()).await.unwrap();
        let has_it = |lines: &[String]| lines.iter().any(|it| it.contains("demo/hello") && it.ends_with("is full"));
        assert_eq!((has_it(&status.warnings), has_it(&status.problems)), (!is_paused, is_paused));
        assert_eq!(status.moves.len(), 1);
        coordinate(&world, MoveChange::Advance).await;
    }
}
