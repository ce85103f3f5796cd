//! Wrong API tokens are slowed down and counted, and valid ones are not. The cluster remembers when a token was used.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use rookery_edge::auth::named_api_token;

use super::*;

const GUESSER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
const OTHER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2));

impl World {
    async fn list_from(&self, address: IpAddr, token: &str) -> Result<(), ApiErrorKind> {
        let call = Call::new(&self.service, AdminProtocol::Grpc, Some(token), Some(address));
        call.run(resources::accounts::actions::list, <_>::default()).await.map(drop).map_err(|error| error.kind)
    }
}

#[tokio::test]
async fn a_valid_token_is_accepted_where_others_guess() {
    let world = World::new().await;
    let guess = || new_api_token(&SystemRng).text;
    assert_eq!(world.list_from(GUESSER, &guess()).await, Err(ApiErrorKind::Unauthenticated));
    // Nobody waits for these answers, but each of them has its turn.
    loop {
        let answer = tokio::time::timeout(Duration::ZERO, world.list_from(GUESSER, &guess())).await;
        if answer == Ok(Err(ApiErrorKind::TooMany)) {
            break;
        }
    }
    assert!(world.list_from(GUESSER, &world.token).await.is_ok());
    assert_eq!(world.list_from(OTHER, "rkt_x").await, Err(ApiErrorKind::Unauthenticated));
    let refused: BTreeMap<_, _> = world.service.refused().collect();
    assert_eq!((refused["missing"], refused["malformed"], refused["too_many"]), (0, 1, 1));
    assert!(refused["unknown"] >= 20, "{refused:?}");
}

#[tokio::test]
async fn the_last_use_of_a_token_is_remembered() {
    let world = World::with_broker().await;
    let id = named_api_token(&world.metadata.view(), &world.token).unwrap().id;
    let service = world.service.clone();
    let mut writing = JoinSet::new();
    writing.spawn(async move { service.remember_uses().await });
    world.list_from(OTHER, &world.token).await.unwrap();
    let mut views = world.metadata.watch();
    views.wait_for(|state| state.last_used(id).is_some()).await.unwrap();
    let listed = world.tokens().list(world.ask(<_>::default())).await.unwrap().into_inner().tokens;
    assert!(listed[0].last_used_on.as_ref().is_some_and(|at| *at >= listed[0].created_on), "{listed:?}");
}
