//! Single sign-on, against a provider that issues whatever a test asks for.

use std::collections::BTreeMap;

use axum::http::{HeaderMap, Method};
use axum::routing::{get, post};
use axum::{Json, Router};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rookery_base::clock::Clock as _;
use rookery_edge::sso::{SECRET_PURPOSE, nonce_of};
use serde_json::{Value, json};

use super::rest::ask_at_base;
use super::*;

struct Setup {
    world: World,
    /// It ends with a slash, as that of some providers does.
    issuer: String,
    /// The seed of the provider's only key.
    key: Arc<Mutex<u8>>,
}

fn key_pair(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

/// The code is the ID token that the test wants back.
async fn token_endpoint(headers: HeaderMap, body: Bytes) -> Json<Value> {
    // rookery:s3cret%2B
    assert_eq!(headers["authorization"], "Basic cm9va2VyeTpzM2NyZXQlMkI=");
    Json(json!({"id_token": BTreeMap::from_iter(form_urlencoded::parse(&body))["code"], "access_token": "a"}))
}

impl Setup {
    /// The group `ops` administers the cluster.
    async fn new() -> Self {
        let mut world = World::with_broker().await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}/", listener.local_addr().unwrap());
        let at = |path| format!("{issuer}{path}");
        let discovery = Json(json!({
            "issuer": issuer, "authorization_endpoint": at("auth"), "token_endpoint": at("token"),
            "jwks_uri": at("keys"), "userinfo_endpoint": at("me"),
        }));
        let key = Arc::new(Mutex::new(1));
        let seed = key.clone();
        let keys = move || {
            let x = BASE64_URL_SAFE_NO_PAD.encode(key_pair(*seed.lock()).public_key());
            std::future::ready(Json(json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": x}]})))
        };
        let router = Router::new()
            .route("/.well-known/openid-configuration", get(discovery.clone()))
            .route("/alias/.well-known/openid-configuration", get(discovery))
            .route("/keys", get(keys))
            .route("/token", post(token_endpoint))
            .route("/me", get(Json(json!({"sub": "7", "groups": ["ops"]}))));
        world.server.spawn(async { axum::serve(listener, router).await.unwrap() });
        let setup = Self { world, issuer, key };
        setup.set_provider(setup.issuer.trim_end_matches('/'), "").await.unwrap();
        setup.grant("ops", "admin", "*").await;
        setup
    }

    async fn set_provider(&self, issuer: &str, claim: &str) -> Result<Value, String> {
        let body = json!({"issuer": issuer, "client_id": "rookery", "client_secret": "s3cret+", "groups_claim": claim});
        self.world.rest_as(&self.world.token, ask_at_base(Method::PUT, "/sso/provider", body)).await
    }

    async fn grant(&self, group: &str, role: &str, scope: &str) {
        let body = json!({"group": group, "role": role, "scope": scope});
        self.world.done(ask_at_base(Method::POST, "/sso/roles", body)).await;
    }

    /// A valid ID token with these changes. Null removes a claim.
    fn id_token(&self, changes: Value) -> String {
        let mut claims = json!({
            "iss": self.issuer, "aud": "rookery", "sub": "7", "exp": SystemClock.wall().seconds() + 600,
            "email": "ann@example.com", "groups": ["ops"], "nonce": nonce_of("v"),
        });
        let claims = claims.as_object_mut().unwrap();
        claims.extend(changes.as_object().unwrap().clone());
        claims.retain(|_, value| !value.is_null());
        rookery_jwt::write(&json!({"alg": "EdDSA"}), claims, |text| key_pair(*self.key.lock()).sign(text.as_bytes()))
    }

    async fn finish(&self, body: Value) -> Result<Value, String> {
        self.world.rest_as("", ask_at_base(Method::POST, "/session", body)).await
    }

    async fn sign_in(&self, changes: Value) -> Result<String, String> {
        let body = json!({"code": self.id_token(changes), "verifier": "v", "redirect_uri": "r"});
        Ok(self.finish(body).await?["token"].as_str().unwrap().to_owned())
    }
}

#[tokio::test]
async fn each_wrong_claim_is_refused_with_its_name() {
    let setup = Setup::new().await;
    for (changes, why) in [
        (json!({"iss": setup.issuer.trim_end_matches('/')}), ": iss "),
        (json!({"aud": ["other"]}), ": aud "),
        (json!({"aud": ["other", "rookery"], "azp": "other"}), ": azp "),
        (json!({"exp": 1}), ": exp "),
        (json!({"exp": null}), ": exp "),
        (json!({"nbf": 1_u64 << 40}), ": nbf "),
        (json!({"nonce": null}), ": nonce "),
        (json!({"nonce": nonce_of("w")}), ": nonce "),
        (json!({"sub": ""}), ": sub "),
        (json!({"sub": "8", "groups": null}), "UserInfo"),
        (json!({"groups": ["OPS", "sales"]}), "none of their groups has one (OPS, sales)"),
    ] {
        let refusal = setup.sign_in(changes).await.unwrap_err();
        assert!(refusal.contains(why), "{why}: {refusal}");
    }
    let record = setup.world.last_record().await;
    assert_eq!([record.who, record.action, record.outcome], ["ann@example.com", "sign in", "refused"]);
    assert_eq!(setup.world.metadata.view().tokens().count(), 1);
    setup.sign_in(json!({"groups": null})).await.expect("the UserInfo endpoint has them");
    let alias = setup.set_provider(&format!("{}alias", setup.issuer), "").await;
    assert!(alias.unwrap_err().contains("the provider's issuer is"));
}

#[tokio::test]
async fn a_new_key_is_fetched_and_a_withdrawn_one_is_refused() {
    let setup = Setup::new().await;
    let old = json!({"id_token": setup.id_token(json!({}))});
    setup.finish(old.clone()).await.unwrap();
    *setup.key.lock() = 2;
    setup.sign_in(json!({})).await.unwrap();
    assert!(setup.finish(old).await.unwrap_err().contains("no known key"));
}

#[tokio::test]
async fn a_session_has_the_widest_role_or_the_chosen_one() {
    let setup = Setup::new().await;
    setup.grant("all", "viewer", "demo/hello").await;
    setup.grant("team", "user", "demo/hello").await;
    setup.grant("all", "viewer", "demo").await;
    let id_token = setup.id_token(json!({"groups": ["all", "team"]}));
    let role = async |scope: &str| {
        setup.finish(json!({"id_token": id_token, "scope": scope})).await.map(|it| json!([it["role"], it["broker"]]))
    };
    assert_eq!(role("").await, Ok(json!(["viewer", null])));
    assert_eq!(role("demo/hello").await, Ok(json!(["user", "hello"])));
    assert!(role("*").await.unwrap_err().ends_with("one of demo, demo/hello"));
    for scope in ["", "account:", "demo/", "/hello"] {
        let body = json!({"group": "g", "role": "admin", "scope": scope});
        assert_eq!(setup.world.rest(ask_at_base(Method::POST, "/sso/roles", body)).await.0, 400, "{scope:?}");
    }
}

#[tokio::test]
async fn the_audit_log_follows_a_person_through_links_and_tokens() {
    let setup = Setup::new().await;
    let world = &setup.world;
    let linked = world.open_link(&setup.sign_in(json!({})).await.unwrap(), json!({})).await.unwrap();
    let child = world.create_token(&linked, json!({"name": "bob"})).await.unwrap();
    assert_eq!(world.last_record().await.who, "ann@example.com");
    world.create_token(&child, json!({"name": "ci"})).await.unwrap();
    let record = world.last_record().await;
    assert_eq!(
        [record.who, record.oidc_issuer, record.oidc_subject],
        ["bob (token of ann@example.com)", &setup.issuer, "7"]
    );

    setup.sign_in(json!({})).await.unwrap();
    assert_eq!(world.revoke_as(&world.token, "ann@example.com", false).await.unwrap().len(), 4);
    assert_eq!(world.metadata.view().tokens().count(), 1);
}

#[tokio::test]
async fn sessions_end_with_their_role_or_their_provider() {
    let setup = Setup::new().await;
    let world = &setup.world;
    setup.grant("team", "admin", "*").await;
    let of_ops = setup.sign_in(json!({})).await.unwrap();
    let of_team = setup.sign_in(json!({"groups": "team"})).await.unwrap();
    setup.grant("team", "viewer", "*").await;
    setup.grant("ops", "admin", "*").await;
    setup.set_provider(&setup.issuer, "").await.unwrap();
    assert!(world.is_valid(&of_ops).await && !world.is_valid(&of_team).await);
    world.done(ask_at_base(Method::DELETE, "/sso/provider", Value::Null)).await;
    assert!(!world.is_valid(&of_ops).await);
    assert!(setup.sign_in(json!({})).await.unwrap_err().contains("is off"));
}

#[tokio::test]
async fn an_unverified_address_gives_no_role_and_no_name() {
    let setup = Setup::new().await;
    setup.set_provider(&setup.issuer, "email").await.unwrap();
    setup.grant("ann@example.com", "admin", "*").await;
    assert!(setup.sign_in(json!({"email_verified": false})).await.unwrap_err().contains("no role for 7"));
    assert!(setup.sign_in(json!({})).await.is_err());
    setup.sign_in(json!({"email_verified": true})).await.unwrap();
}

#[tokio::test]
async fn the_client_secret_is_stored_encrypted_and_follows_the_master_key() {
    let Setup { world, .. } = Setup::new().await;
    assert!(!String::from_utf8_lossy(&world.metadata.view().snapshot()).contains("s3cret"));
    let call = world.with_sealer(Sealer::new([8; 32], &[[7; 32]]));
    call.run(resources::keys::actions::sealing::change_sealing_key, <_>::default()).await.unwrap();
    let sealed = world.metadata.view().sso_provider().unwrap().sealed_secret.clone().unwrap();
    assert_eq!(Sealer::new([8; 32], &[]).unseal(SECRET_PURPOSE, &sealed).unwrap(), b"s3cret+");
}
