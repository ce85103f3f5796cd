//! Administrators cannot lock themselves out.

use rookery_base::clock::{Clock, UnixMillis};
use rookery_edge::auth::owner_token;

use super::*;
use crate::resources::ingest::actions::keys::create_key;

impl World {
    async fn make_token(&self, name: &str, expiration: Option<i64>, account: &str) -> String {
        let (name, account) = (name.to_owned(), account.to_owned());
        let make = admin::CreateTokenRequest { name, expiration, account, ..<_>::default() };
        self.tokens().create(self.ask(make)).await.unwrap().into_inner().secret
    }

    async fn revoke_token(&self, name: &str) -> Result<String, Status> {
        let revoke = admin::RevokeTokenRequest { token: name.to_owned(), ..<_>::default() };
        self.tokens().revoke(self.ask(revoke)).await.map(|reply| reply.into_inner().warning)
    }
}

#[tokio::test]
async fn the_last_token_that_administers_everything_stays() {
    let world = World::new().await;
    world.make_token("of one account", None, &AccountId(2).to_string()).await;
    let refused = world.revoke_token("test").await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("rookery token create"), "{refused}");
    let short = new_api_token(&SystemRng);
    let (id, hash, name, expires) = (short.id, short.hash, "short".to_owned(), Some(UnixMillis(1_000)));
    let body = CommandBody::CreateToken { id, hash, name, scope: Scope::All, expires };
    world.metadata.propose(body).await.unwrap().1.into_result().unwrap();
    assert_eq!(world.revoke_token("test").await.unwrap_err().code(), Code::FailedPrecondition, "one has expired");
    let expired = world.tokens().list(ask_as(&short.text, <_>::default())).await.unwrap_err();
    assert_eq!(expired.message(), "the API token \"short\" expired on 1970-01-01T00:00:01.000000Z");
    let other = world.make_token("other", Some(3600), "").await;
    let warning = world.revoke_token("test").await.unwrap();
    assert!(warning.starts_with("the last API token that can administer the cluster expires on 20"), "{warning}");
    let listed = world.tokens().list(ask_as(&other, <_>::default())).await.unwrap().into_inner();
    assert_eq!(listed.warning, warning);
    let status = ClusterClient::new(world.channel.clone()).status(ask_as(&other, <_>::default())).await.unwrap();
    assert!(status.into_inner().warnings.contains(&warning));
}

#[tokio::test]
async fn who_reads_a_nodes_data_needs_no_token() {
    let world = World::new().await;
    let (sealer, now) = (Sealer::new([7; 32], &[]), SystemClock.wall());
    let list = |token: String| {
        let mut tokens = world.tokens();
        async move { tokens.list(ask_as(&token, <_>::default())).await.map_err(|status| status.code()) }
    };
    assert_eq!(list(owner_token(&sealer, now, &SystemRng)).await.unwrap().into_inner().tokens.len(), 1);
    let yesterday = UnixMillis(now.0 - 86_400_000);
    let other = Sealer::new([8; 32], &[]);
    for bad in [owner_token(&sealer, yesterday, &SystemRng), owner_token(&other, now, &SystemRng), "rko_00".into()] {
        assert_eq!(list(bad).await.unwrap_err(), Code::Unauthenticated);
    }
}

#[tokio::test]
async fn a_token_that_expires_makes_none_that_outlives_it() {
    let world = World::new().await;
    let make = |expiration| admin::CreateTokenRequest { name: "t".into(), expiration, ..<_>::default() };
    let maker = world.tokens().create(world.ask(make(Some(600)))).await.unwrap().into_inner();
    let (secret, ends) = (maker.secret, maker.token.unwrap().expires_on.unwrap());
    let expiry = async |expiration| {
        let made = world.tokens().create(ask_as(&secret, make(expiration))).await;
        made.map(|made| made.into_inner().token.unwrap().expires_on).map_err(|status| status.code())
    };
    assert_eq!(expiry(None).await, Ok(Some(ends.clone())));
    assert!(expiry(Some(60)).await.unwrap().unwrap() < ends);
    for longer in [-1, 601] {
        assert_eq!(expiry(Some(longer)).await, Err(Code::PermissionDenied));
    }
    let join = ClusterClient::new(world.channel.clone()).create_join_token(ask_as(&secret, <_>::default())).await;
    assert_eq!(join.unwrap().into_inner().expires_on, ends);
}

#[tokio::test]
async fn an_access_token_of_an_ingest_makes_no_key() {
    let world = World::with_broker().await;
    world.call(&world.token).run(resources::ingest::actions::create, new_ingest("i", "/data")).await.unwrap();
    let asked =
        ingest::CreateKeyRequest { ingest: Some(ingest_named("i")), scopes: vec!["admin".into()], ..<_>::default() };
    let make = |shown: &str| world.call(shown).run(create_key, asked.clone());
    let key = make(&world.token).await.unwrap().api_key;
    make(&key).await.unwrap();
    let wanted = serde_json::json!({"api_key": key, "scope": "admin"}).to_string();
    let exchange = axum::http::Request::post("/v1/token/exchange").body(wanted.into()).unwrap();
    let answer = axum::body::to_bytes(respond(&world.service, exchange).await.into_body(), usize::MAX).await.unwrap();
    let answer: serde_json::Value = serde_json::from_slice(&answer).unwrap();
    assert_eq!(make(answer["access_token"].as_str().unwrap()).await.unwrap_err().kind, ApiErrorKind::Forbidden);
}
