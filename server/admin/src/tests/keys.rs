//! Changing signing keys, and the key that encrypts them.

use rookery_base::clock::{Clock, UnixMillis};
use rookery_base::ids::RequestId;
use rookery_edge::auth::{CA_KEY_PURPOSE, key_of};
use rookery_proto::admin::keys_client::KeysClient;

use super::*;
use crate::resources::hubs::actions as hubs;
use crate::resources::keys::actions::sealing::change_sealing_key;

impl World {
    fn keys(&self) -> KeysClient<Channel> {
        KeysClient::new(self.channel.clone())
    }

    async fn rotate(&self, overlap: Option<i64>, now: bool) -> Result<Vec<admin::Jwk>, Status> {
        let (namespace, broker) = ("demo".to_owned(), "hello".to_owned());
        let asked = admin::RotateKeysRequest { namespace, broker, overlap, now, request_id: String::new() };
        self.keys().rotate(self.ask(asked)).await.map(|reply| reply.into_inner().keys)
    }

    async fn token(&self) -> String {
        let issue = admin::IssueRequest { namespace: "demo".into(), broker: "hello".into(), ..<_>::default() };
        self.brokers().issue(self.ask(issue)).await.unwrap().into_inner().credentials.remove(0).token
    }

    fn admits_token(&self, verifier: &Verifier, token: &str) -> bool {
        verifier.verify(&self.metadata.view(), None, token, SystemClock.wall()).is_ok()
    }
}

fn states(keys: &[admin::Jwk]) -> Vec<&str> {
    keys.iter().map(|key| key.state.as_str()).collect()
}

#[tokio::test]
async fn a_rotation_interrupts_nobody_and_an_emergency_everybody() {
    let world = World::with_broker().await;
    // It remembers signatures, as a node does.
    let verifier = Verifier::new();
    let before = world.token().await;
    assert!(world.admits_token(&verifier, &before));
    let listed = admin::PublicKeysRequest { namespace: "demo".into(), broker: "hello".into() };
    let listed = world.brokers().public_keys(world.ask(listed)).await.unwrap().into_inner().keys;
    let rotated = world.rotate(None, false).await.unwrap();
    assert_eq!(states(&rotated), ["retired", "active", "next"]);
    assert_eq!(rotated[1].kid, listed[1].kid, "the key that signs was published before");
    let until = crate::api::time::from_rfc3339(rotated[0].verifies_until.as_deref().unwrap()).unwrap();
    assert!(until > UnixMillis(SystemClock.wall().0 + 3_600_000), "the broker's credentials are valid for an hour");
    assert_eq!(world.others.waited.load(Ordering::Relaxed), 0);
    let after = world.token().await;
    assert!(world.admits_token(&verifier, &before) && world.admits_token(&verifier, &after));

    let replaced = world.rotate(None, true).await.unwrap();
    assert_eq!(states(&replaced), ["active", "next"]);
    assert_eq!(world.others.waited.load(Ordering::Relaxed), 1, "no node admits the old credentials any more (P2)");
    assert!(!world.admits_token(&verifier, &before) && !world.admits_token(&verifier, &after));
    assert!(world.admits_token(&verifier, &world.token().await));
    assert_eq!(world.rotate(Some(60), true).await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(world.rotate(Some(0), false).await.unwrap_err().message().split(' ').next(), Some("overlap"));
}

#[tokio::test]
async fn credentials_without_an_end_need_a_decision() {
    let world = World::with_broker().await;
    let update = admin::UpdateBrokerRequest {
        namespace: "demo".into(),
        broker: "hello".into(),
        expiration: Some(-1),
        ..<_>::default()
    };
    world.brokers().update(world.ask(update)).await.unwrap();
    let refused = world.rotate(None, false).await.unwrap_err();
    assert!(refused.message().contains("say with `overlap`"), "{refused}");
    let kept = world.rotate(Some(-1), false).await.unwrap();
    assert_eq!((kept[0].state.as_str(), kept[0].verifies_until.as_deref()), ("retired", None));
    let remove = |kid: &str| admin::RemoveKeyRequest {
        namespace: "demo".into(),
        broker: "hello".into(),
        kid: kid.into(),
        request_id: RequestId(7).to_string(),
    };
    for _ in 0..2 {
        let left = world.keys().remove(world.ask(remove(&kept[0].kid))).await.unwrap().into_inner().keys;
        assert_eq!(states(&left), ["active", "next"]);
    }
    let active = admin::RemoveKeyRequest { request_id: String::new(), ..remove(&kept[1].kid) };
    assert_eq!(world.keys().remove(world.ask(active)).await.unwrap_err().code(), Code::FailedPrecondition);
}

#[tokio::test]
async fn stored_keys_are_encrypted_with_the_newest_key() {
    let (world, sealer) = (World::with_broker().await, Sealer::new([7; 32], &[]));
    let older = Sealer::new([1; 32], &[]);
    let change = async || {
        let reply = world.keys().change_sealing_key(world.ask(<_>::default())).await;
        reply.map(|reply| reply.into_inner().changed)
    };
    assert_eq!(change().await.unwrap(), 0);
    let state = world.metadata.view();
    let mut broker = state.find_broker("demo", "hello").unwrap().as_ref().clone();
    rookery_edge::auth::reseal(&mut broker, &sealer, &older, &SystemRng).unwrap();
    let signing = broker.keys.iter().map(|key| (key.kid.clone(), key.sealed.clone())).collect();
    let authority = older.seal(CA_KEY_PURPOSE, b"key", &SystemRng).into();
    let to = older.key_ids()[0];
    let body =
        CommandBody::Trust(rookery_metadata::TrustCommand::Reseal { to, authority, signing, clients: Vec::new() });
    world.metadata.propose(body).await.unwrap().1.into_result().unwrap();
    assert_eq!(change().await.unwrap_err().code(), Code::FailedPrecondition, "this node lacks the other key");

    let changed = world.with_sealer(Sealer::new([7; 32], &[[1; 32]])).run(change_sealing_key, <_>::default()).await;
    assert_eq!(changed, Ok(admin::ChangeSealingKeyReply { key_id: sealer.key_ids()[0].to_string(), changed: 3 }));
    let state = world.metadata.view();
    let sealed = state.brokers().flat_map(|broker| &broker.keys).map(|key| &key.sealed);
    let sealed: Vec<_> = sealed.chain([&state.cluster().unwrap().sealed_ca_key]).collect();
    assert!(sealed.iter().all(|sealed| key_of(sealed) == sealer.key_ids().first().copied()));
    assert_eq!(sealed.len(), 3);
    world.token().await;
}

#[tokio::test]
async fn access_keys_of_hubs_are_encrypted_with_the_newest_key_and_stay_the_same() {
    let world = World::with_broker().await;
    let created = world.call(&world.token).run(hubs::create, hub_named("chat")).await.unwrap();
    world.with_sealer(Sealer::new([8; 32], &[[7; 32]])).run(change_sealing_key, <_>::default()).await.unwrap();
    assert_eq!(world.with_sealer(Sealer::new([8; 32], &[])).run(hubs::keys, hub_named("chat")).await, Ok(created));
}

#[tokio::test]
async fn headers_are_encrypted_with_the_newest_key() {
    let (world, url) = (World::with_broker().await, "https://example.com".to_owned());
    let (namespace, broker, headers) = ("demo".to_owned(), "hello".to_owned(), vec!["A: b".to_owned()]);
    let login = admin::SetLoginRequest { namespace, broker, url, headers, ..<_>::default() };
    world.call(&world.token).run(resources::logins::actions::set, login).await.unwrap();
    world.with_sealer(Sealer::new([8; 32], &[[7; 32]])).run(change_sealing_key, <_>::default()).await.unwrap();
    let state = world.metadata.view();
    let (broker, stored) = state.secret_headers().next().unwrap();
    let read = rookery_edge::auth::unseal_headers(broker, Some(stored), &Sealer::new([8; 32], &[]));
    assert_eq!(read, Ok(vec![("a".into(), "b".into())]));
}
