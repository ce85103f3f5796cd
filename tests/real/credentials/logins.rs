//! Clients log in with tokens of another issuer, and with what a login server accepts.

use std::sync::Arc;

use axum::routing::{get, post};
use axum::{Json, Router};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_edge::client::{Client, ClientError, Scheme};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::dev::{Cluster, until};
use crate::harness::{ended, refusal, three};

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("32 bytes")
}

fn public(seed: u8) -> Value {
    let x = URL_SAFE_NO_PAD.encode(key(seed).public_key());
    json!({"kty": "OKP", "crv": "Ed25519", "kid": seed.to_string(), "x": x})
}

fn token(seed: u8, client: &str) -> String {
    let encode = |part: Value| URL_SAFE_NO_PAD.encode(part.to_string());
    let header = encode(json!({"alg": "EdDSA", "kid": seed.to_string()}));
    let text = format!("{header}.{}", encode(json!({"iss": "id.example", "sub": client})));
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(key(seed).sign(text.as_bytes())))
}

/// Connects with the broker's host name, which such logins need.
async fn log_in(cluster: &Cluster, node: u64, client: &str, password: &str) -> Result<Client, ClientError> {
    let mut options = cluster.info().options(node, Scheme::Ws, client, password);
    let at = cluster.info().node(node).ws.clone();
    let port = at.rsplit_once(':').expect("host:port").1;
    options.url = format!("ws://hello.demo.rookery.localhost:{port}").parse().expect("a URL");
    options.dial = Some(at);
    Client::connect(&options).await.map(|(client, _)| client)
}

async fn decide(Json(asked): Json<Value>) -> Result<Json<Value>, axum::http::StatusCode> {
    match asked["password"].as_str() {
        Some("open sesame") if asked["clientid"] == "ali" => Ok(Json(json!({"result": "allow"}))),
        Some("crash") => Err(axum::http::StatusCode::INTERNAL_SERVER_ERROR),
        _ => Ok(Json(json!({"result": "deny"}))),
    }
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn clients_log_in_with_other_tokens_and_at_a_login_server() {
    let cluster = three().await;
    let keys = Arc::new(Mutex::new(vec![public(1)]));
    let shown = keys.clone();
    let routes = Router::new()
        .route("/keys", get(move || std::future::ready(Json(json!({ "keys": *shown.lock() })))))
        .route("/login", post(decide));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let mut server = JoinSet::new();
    server.spawn(async move { axum::serve(listener, routes).await });

    let login = ["broker", "login", "hello", "--namespace", "demo"];
    let (keys_url, login_url) = (format!("{url}/keys"), format!("{url}/login"));
    let trust = [&login[..], &["--keys", &keys_url, "--issuer", "id.example"]].concat();
    let set = async || cluster.cli(1, &trust).await.is_ok();
    until("the cluster knows that every node has this release", set).await.expect("the level rises");
    let mut held = log_in(&cluster, 2, "dev-7", &token(1, "dev-7")).await.expect("a token of the issuer is good");
    assert_eq!(refusal(log_in(&cluster, 2, "dev-8", &token(1, "dev-7")).await), ReasonCode::CLIENT_ID_INVALID);
    assert_eq!(refusal(log_in(&cluster, 3, "dev-9", &token(9, "dev-9")).await), ReasonCode::BAD_CREDENTIALS);
    keys.lock().push(public(2));
    log_in(&cluster, 3, "dev-9", &token(2, "dev-9")).await.expect("an unknown key makes the node fetch the set again");

    cluster.cli(3, &[&login[..], &["--ask", &login_url]].concat()).await.expect("sets the login server");
    assert_eq!(ended(&mut held).await, ReasonCode::NOT_AUTHORIZED);
    log_in(&cluster, 1, "ali", "open sesame").await.expect("the login server allows it");
    for (password, reason) in [("wrong", ReasonCode::BAD_CREDENTIALS), ("crash", ReasonCode::SERVER_UNAVAILABLE)] {
        assert_eq!(refusal(log_in(&cluster, 2, "ali", password).await), reason);
    }
}
