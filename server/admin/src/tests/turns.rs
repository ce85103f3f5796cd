//! A flood of HTTP requests does not delay the requests of another broker.

use std::collections::BTreeSet;
use std::pin::pin;

use axum::body::Body;
use axum::http::Request;
use futures_util::FutureExt as _;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use rookery_edge::local::testing::{NEIGHBOUR_SECRET, SECRET};

use super::*;

const FLOOD: usize = 2000;
const LONG: &str = "/client/v4/accounts/00000000000000000000000000000001/pubsub/namespaces/demo/brokers/hello";

fn post(path: &str, secret: &str, body: String) -> Request<Body> {
    Request::post(path).header("authorization", format!("Bearer {secret}")).body(body.into()).unwrap()
}

/// Sends the flood, and then one message of the neighbour. Returns the statuses of the flood's requests that were
/// answered before that message.
async fn answered_first(world: &World, flood: impl Iterator<Item = Request<Body>>) -> Vec<u16> {
    let routes = crate::api::rest::router(&world.service);
    let mut requests = JoinSet::new();
    let quiet = post("/publish/own/quiet", NEIGHBOUR_SECRET, String::new());
    for (is_quiet, request) in flood.map(|request| (false, request)).chain([(true, quiet)]) {
        let answer = TowerToHyperService::new(routes.clone()).call(request);
        requests.spawn(async move { (is_quiet, answer.await.unwrap().status().as_u16()) });
    }
    let answers = tokio::select! {
        answers = requests.join_all() => answers,
        () = world.gate.serve() => unreachable!(),
    };
    assert!(answers.contains(&(true, 200)));
    answers.into_iter().map_while(|(is_quiet, status)| (!is_quiet).then_some(status)).collect()
}

#[tokio::test]
async fn p16_a_broker_does_not_wait_behind_the_requests_of_another() {
    let world = World::with_broker().await;
    for (path, secret, status) in [
        ("/publish/own/a".to_owned(), SECRET, 200),
        (format!("{LONG}/publish/own/a"), SECRET, 200),
        ("/publish/own/a".to_owned(), "wrong", 403),
        ("/v1/token/exchange".to_owned(), "", 422),
    ] {
        let first = answered_first(&world, (0..FLOOD).map(|_| post(&path, secret, String::new()))).await;
        assert!(first.len() < FLOOD / 10, "{path} with {secret}: {}", first.len());
        assert!(first.iter().all(|it| *it == status), "{path} with {secret}: {first:?}");
    }
}

#[tokio::test]
async fn p16_a_broker_does_not_wait_until_the_batch_of_another_is_parsed() {
    let world = World::with_broker().await;
    let mut batch = pin!(respond(&world.service, post("/publish", SECRET, "{\"topic\": \"own/a\"}\n".repeat(10_000))));
    // The first poll ends at the request's turn, and the second one begins to parse.
    assert!(batch.as_mut().now_or_never().is_none() && batch.as_mut().now_or_never().is_none());
    answered_first(&world, std::iter::empty()).await;
    assert_eq!(Vec::from_iter(world.gate.published.lock().iter().map(|it| it.topic.clone()).take(2)), ["own/quiet"]);
}

#[tokio::test]
async fn p12_a_batch_waits_while_the_earlier_ones_of_its_broker_have_their_share_of_memory() {
    let world = World::with_broker().await;
    let (messages, broker) = (&world.service.tools().messages, world.gate.client().broker);
    let mut earlier = Vec::from_iter(std::iter::from_fn(|| messages.batch_memory(broker, 1000).now_or_never()));
    let batch = |secret, topic| post("/publish", secret, format!("{{\"topic\": \"{topic}\"}}\n").repeat(1000));
    let mut late = JoinSet::new();
    late.spawn(respond(&world.service, batch(SECRET, "own/late")));
    let topics = || BTreeSet::from_iter(world.gate.published.lock().iter().map(|it| it.topic.clone()));
    let play = async {
        respond(&world.service, batch(NEIGHBOUR_SECRET, "own/quiet")).await;
        assert_eq!(topics(), ["own/quiet".to_owned()].into());
        earlier.clear();
        late.join_all().await;
    };
    tokio::select! {
        () = play => assert!(topics().contains("own/late")),
        () = world.gate.serve() => unreachable!(),
    }
}
