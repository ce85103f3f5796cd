use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use rookery_base::ids::{BrokerId, LogIndex};
use rookery_metadata::{Login, LoginFrom, LoginRules};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::*;
use crate::auth::{Denied, LoginRequest, ServerAnswer};
use crate::outbound::testing::{ok, server, to_loopback};

/// A login server that gives one answer. Unlike [`server`], it reads the body of the request, which ends with `}`.
async fn login_server(answer: String) -> (SocketAddr, JoinSet<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (at, mut task) = (listener.local_addr().unwrap(), JoinSet::new());
    task.spawn(async move {
        // As if it had just closed an idle connection.
        drop(listener.accept().await);
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut got: Vec<u8> = Vec::new();
        while !got.ends_with(b"}") {
            assert!(stream.read_buf(&mut got).await.unwrap() > 0, "the request has no body");
        }
        stream.write_all(answer.as_bytes()).await.unwrap();
    });
    (at, task)
}

async fn answer_to(answer: String) -> Result<(ServerAnswer, Duration), String> {
    let (at, _server) = login_server(answer).await;
    let from = LoginFrom::Url(format!("http://{at}/?key=hidden"));
    let rules =
        LoginRules { from, publish: vec!["#".into()], subscribe: Vec::new(), any_client_id: false, headers: None };
    let asked = LoginRequest {
        broker: BrokerId(1),
        original: rookery_metadata::OriginalId(BrokerId(1)),
        login: &Login { rules, since: LogIndex(1) },
        client_id: "dev-7",
        user_name: None,
        password: "s3cret",
        certificate: None,
        address: IpAddr::V4(Ipv4Addr::LOCALHOST),
    };
    ask(&to_loopback(), &crate::auth::Sealer::new([7; 32], &[]), &asked, "hello.demo").await
}

#[tokio::test]
async fn a_login_server_decides_and_everything_else_is_no_answer() {
    let (verified, age) = answer_to(ok(r#"{"result": "allow"}"#)).await.unwrap();
    assert_eq!((&*verified.unwrap().client_id, age), ("dev-7", Duration::from_secs(5)));
    let remembered = "HTTP/1.1 200 OK\r\nCache-Control: max-age=60\r\nContent-Length: 18\r\n\r\n{\"result\": \"deny\"}";
    assert_eq!(answer_to(remembered.into()).await, Ok((Err(Denied::LoginRefused), Duration::from_secs(60))));
    let status = |status: &str| format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
    assert_eq!(answer_to(status("403 Forbidden")).await, Ok((Err(Denied::LoginRefused), Duration::from_secs(5))));
    let (allowed, age) = answer_to(status("204 No Content\r\nCache-Control: no-store")).await.unwrap();
    assert!(allowed.is_ok() && age.is_zero());
    for (answer, why) in [
        (status("500 Oops"), "the authentication server responded with status 500"),
        (status("302 Found"), "the authentication server responded with status 302"),
        (ok("<html>"), "the response is not JSON"),
        (ok("{}"), "the response's `result` is neither \"allow\" nor \"deny\""),
    ] {
        assert_eq!(answer_to(answer).await, Err(why.to_owned()));
    }
}

#[tokio::test]
async fn keys_are_fetched() {
    let key = r#"{"kty": "OKP", "crv": "Ed25519", "kid": "a", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}"#;
    for (answer, found) in [
        (ok(&format!(r#"{{"keys": [{key}]}}"#)), Ok(vec!["a".to_owned()])),
        (ok(r#"{"keys": [{"kty": "oct", "k": "c2VjcmV0"}]}"#), Ok(Vec::new())),
        (ok("{}"), Err("the key set cannot be used: it is not a JSON Web Key Set: it has no list `keys`".to_owned())),
        ("HTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n".into(), Err("the server responded with status 404".to_owned())),
    ] {
        let (at, _, _server) = server(answer).await;
        let keys = fetch_keys(&to_loopback(), &format!("http://{at}/keys")).await;
        assert_eq!(keys.map(|keys| keys.into_iter().map(|key| key.id).collect::<Vec<_>>()), found);
    }
}
