//! Where the clients of a broker can log in besides the cluster.

use rookery_edge::outbound::testing::{ok, server};
use rookery_metadata::Role;
use rookery_proto::admin::logins_client::LoginsClient;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

const KEY: &str = r#"{"kty": "OKP", "crv": "Ed25519", "kid": "a", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}"#;

impl World {
    async fn set_login(&self, rules: admin::SetLoginRequest) -> Result<admin::Login, Status> {
        let rules = admin::SetLoginRequest { namespace: "demo".into(), broker: "hello".into(), ..rules };
        LoginsClient::new(self.channel.clone()).set(self.ask(rules)).await.map(tonic::Response::into_inner)
    }
}

#[tokio::test]
async fn keys_are_fetched_before_the_answer_and_secrets_are_hidden_from_viewers() {
    let world = World::with_broker().await;
    let (at, _, _server) = server(ok(KEY)).await;
    let keys_url = format!("http://{at}/keys?secret");
    let set = admin::SetLoginRequest { keys_url: keys_url.clone(), issuer: "i".into(), ..<_>::default() };
    let login = world.set_login(set).await.unwrap();
    assert_eq!((login.keys_url.as_str(), login.keys.as_slice()), (keys_url.as_str(), &["EdDSA a".to_owned()][..]));
    assert_eq!((login.client_id_claim.as_str(), login.topics_claim.as_str()), ("sub", "topicAcl"));
    assert_eq!((login.publish, login.subscribe), (vec!["#".to_owned()], vec!["#".to_owned()]));
    assert_eq!(world.others.waited.load(Ordering::Relaxed), 1, "every node respects it (P2)");

    let viewer = world.with_role(Role::Viewer, Scope::All, None).await;
    let which = admin::DescribeLoginRequest { namespace: "demo".into(), broker: "hello".into() };
    let mut logins = LoginsClient::new(world.channel.clone());
    let seen = logins.describe(ask_as(&viewer, which.clone())).await.unwrap().into_inner();
    assert_eq!(seen.keys_url, format!("http://{at}/..."));
    let remove =
        admin::RemoveLoginRequest { namespace: "demo".into(), broker: "hello".into(), request_id: String::new() };
    assert_eq!(logins.remove(world.ask(remove)).await.unwrap().into_inner(), admin::Login::default());
    assert_eq!(logins.describe(world.ask(which)).await.unwrap().into_inner(), admin::Login::default());
}

#[tokio::test]
async fn rules_that_cannot_work_are_refused_with_the_reason() {
    rookery_net::pki::install_crypto();
    let world = World::with_broker().await;
    let (at, _, _server) = server(ok("<html>")).await;
    let (keys, issuer) = (KEY.to_owned(), "i".to_owned());
    let none = admin::SetLoginRequest::default();
    let filter = || vec!["a/#/b".to_owned()];
    for (rules, why) in [
        (none.clone(), "give one of url, keys_url and keys"),
        (admin::SetLoginRequest { url: "https://a".into(), keys: keys.clone(), ..none.clone() }, "give one of"),
        (
            admin::SetLoginRequest { url: "https://a".into(), issuer: issuer.clone(), ..none.clone() },
            "do not go with url",
        ),
        (
            admin::SetLoginRequest { url: "https://10.0.0.1".into(), ..none.clone() },
            "url: 10.0.0.1 has a private address",
        ),
        (admin::SetLoginRequest { url: "http://1.1.1.1".into(), ..none.clone() }, "url: 1.1.1.1 needs https://"),
        (admin::SetLoginRequest { keys: "{}".into(), ..none.clone() }, "keys: it is not a JSON Web Key Set"),
        (admin::SetLoginRequest { keys: r#"{"keys": []}"#.into(), ..none.clone() }, "keys: the key set has no public"),
        (admin::SetLoginRequest { keys, publish: filter(), ..none.clone() }, "is not a topic filter"),
        (
            admin::SetLoginRequest { keys_url: format!("http://{at}"), issuer: issuer.clone(), ..none.clone() },
            "keys_url: the key set cannot be used: it is not JSON",
        ),
        (
            admin::SetLoginRequest { keys_url: "https://192.168.0.1/".into(), issuer, ..none },
            "keys_url: 192.168.0.1 has a private address",
        ),
    ] {
        let refused = world.set_login(rules).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().contains(why), "{refused}");
    }
}

/// The caller's own server decides how long this call takes.
#[tokio::test]
async fn p2_a_call_changes_nothing_if_its_token_is_revoked_meanwhile() {
    let world = World::with_broker().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let keys_url = format!("http://{}/keys", listener.local_addr().unwrap());
    let set = admin::SetLoginRequest { keys_url, issuer: "i".into(), ..<_>::default() };
    let answer_late = async {
        let (mut fetch, _) = listener.accept().await.unwrap();
        assert!(fetch.read(&mut [0; 1024]).await.unwrap() > 0);
        let id = world.metadata.view().tokens().next().unwrap().id;
        world.metadata.propose(CommandBody::RevokeToken { id }).await.unwrap().1.into_result().unwrap();
        fetch.write_all(ok(KEY).as_bytes()).await.unwrap();
        fetch
    };
    let (set, _open) = tokio::join!(world.set_login(set), answer_late);
    assert_eq!(set.unwrap_err().code(), Code::Unauthenticated);
    let state = world.metadata.view();
    assert!(state.login(state.find_broker("demo", "hello").unwrap().id).is_none());
}
