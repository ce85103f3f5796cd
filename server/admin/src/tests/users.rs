//! Users, their rules and revocation lists over REST.

use axum::http::Method;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, IsCa, KeyIdMethod, KeyPair,
    RevokedCertParams, date_time_ymd,
};
use rookery_base::clock::SystemClock;
use rookery_edge::outbound::testing::to_loopback;
use rookery_edge::revocation_lists::refresh;
use serde_json::{Value, json};

use super::rest::{ask, get};
use super::*;

fn path(rest: &str) -> String {
    format!("/demo/brokers/hello{rest}")
}

#[tokio::test]
async fn users_keep_their_topics_and_never_show_a_hash() {
    let (world, topics) = (World::with_broker().await, json!({"publish": ["a/#"], "subscribe": [], "deny": ["a/b"]}));
    world.done(ask(Method::POST, &path("/users"), json!({"name": "a b/ü", "password": "p", "topics": topics}))).await;
    let users = json!([{"name": "a b/ü", "hash": "$md5-suffix$$AAAAAAAAAAAAAAAAAAAAAA=="}, {"name": "z"}]);
    world.done(ask(Method::PATCH, &path("/users"), json!({"users": users, "keep_topics": true}))).await;
    let first = json!({"name": "a b/ü", "algorithm": "md5-suffix", "rounds": null, "topics": topics});
    assert_eq!(
        world.done(get(&path("/users"))).await,
        json!([first, {"name": "z", "algorithm": null, "rounds": null, "topics": null}])
    );
    assert_eq!(world.done(get(&path("/users/a%20b%2F%C3%BC"))).await, first);
    for body in [
        json!({"user_topics": {"denied": ["a"]}}),
        json!({"user_topics": {"deny": ["%u"]}}),
        json!({"anonymous_topics": {"publish": ["${username}"]}}),
        json!({"anonymous_any_name": true}),
    ] {
        assert_eq!(world.rest(ask(Method::PATCH, &path("/access"), body.clone())).await.0, 400, "{body}");
    }
}

/// All have the same name.
fn authority() -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// The list of this day revokes as many certificates.
fn list(by: &CertifiedIssuer<'_, KeyPair>, day: u8) -> Vec<u8> {
    dated_list(by, 2020, day)
}

fn dated_list(by: &CertifiedIssuer<'_, KeyPair>, year: i32, day: u8) -> Vec<u8> {
    let at = date_time_ymd(year, 1, day);
    let revoked = |n: u64| RevokedCertParams {
        serial_number: n.into(),
        revocation_time: at,
        reason_code: None,
        invalidity_date: None,
    };
    let params = CertificateRevocationListParams {
        this_update: at,
        next_update: date_time_ymd(year + 1, 1, 1),
        crl_number: u64::from(day).into(),
        issuing_distribution_point: None,
        revoked_certs: (1..=day.into()).map(revoked).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params.signed_by(by).unwrap().der().to_vec()
}

#[tokio::test]
async fn a_list_at_a_url_is_replaced_only_by_a_later_one_of_the_authority() {
    let (world, own) = (World::with_broker().await, authority());
    let (publish, published) = tokio::sync::watch::channel(list(&own, 1));
    let (listener, mut server) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), JoinSet::new());
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = axum::Router::new().fallback(move || std::future::ready(published.borrow().clone()));
    server.spawn(async move { axum::serve(listener, router).await });
    world.done(ask(Method::PATCH, &path(""), json!({"client_ca": own.pem()}))).await;
    assert_eq!(world.done(ask(Method::POST, &path("/crls"), json!({"url": url}))).await["crls"][0]["revoked"], 1);
    let broker = world.metadata.view().find_broker("demo", "hello").unwrap().id;
    for (next, revoked) in [
        (list(&own, 3), 3),
        (list(&own, 2), 3),
        (list(&authority(), 4), 3),
        (b"<html>".to_vec(), 3),
        (dated_list(&own, 2999, 4), 4),
        (list(&own, 5), 5),
        (dated_list(&own, 2999, 4), 5),
        (dated_list(&own, 1990, 6), 6),
        (list(&own, 5), 6),
    ] {
        publish.send_replace(next);
        refresh(to_loopback(), world.metadata.clone(), Arc::new(SystemClock), broker).await;
        let lists = world.done(get(&path("/access"))).await["crls"].take();
        assert_eq!((&lists[0]["revoked"], &lists[1]), (&json!(revoked), &Value::Null));
    }
}
