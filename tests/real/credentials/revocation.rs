//! P2: the revocation of a token closes its connection on any node. No node admits the token until the revocation is
//! withdrawn.

use crate::dev::until;
use rookery_broker::mqtt::codec::ReasonCode;
use tokio::process::Command;

use crate::harness::{PROGRAM, connect, credentials, ended, output, refusal, start, three};

/// The claim `jti` of a token.
pub fn jti(token: &str) -> String {
    use base64::Engine as _;
    let claims = token.split('.').nth(1).expect("a token has three parts");
    let claims = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(claims).expect("base64url");
    let claims: serde_json::Value = serde_json::from_slice(&claims).expect("JSON");
    claims["jti"].as_str().expect("a token has an identifier").to_owned()
}

#[tokio::test]
async fn a_revocation_on_one_node_ends_the_connection_on_another() {
    let cluster = three().await;
    let [client, other] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    let mut held = connect(&cluster, 3, client).await;
    let mut bystander = connect(&cluster, 3, other).await;
    // People type IDs in any letter case.
    let jti = jti(&client.1).to_lowercase();
    let revoke = |verb| ["broker", verb, "hello", "--namespace", "demo", "--jti", jti.as_str()];
    cluster.cli(1, &revoke("revoke")).await.expect("revokes");
    assert_eq!(ended(&mut held).await, ReasonCode::NOT_AUTHORIZED);
    for node in cluster.nodes() {
        let refused = refusal(cluster.connect(node, &client.0, &client.1).await);
        assert_eq!(refused, ReasonCode::NOT_AUTHORIZED, "node {node}");
    }
    bystander.ping().await.expect("another client's connection goes on");
    let list = ["broker", "show-revocations", "hello", "--namespace", "demo", "--output", "json"];
    let listed = cluster.cli(2, &list).await.expect("lists");
    assert!(listed.contains(&jti.to_uppercase()), "{listed}");
    cluster.cli(2, &revoke("unrevoke")).await.expect("unrevokes");
    for node in cluster.nodes() {
        let connected = cluster.connect(node, &client.0, &client.1).await;
        assert!(connected.is_ok(), "node {node} admits it again: {:?}", connected.err());
    }
    // Revoking by client ID works once the cluster knows that every node has this release.
    let by_client = ["broker", "revoke", "hello", "--namespace", "demo", other.0.as_str()];
    let revoked = async || cluster.cli(1, &by_client).await.is_ok_and(|said| said.contains("every credential"));
    until("client IDs can be revoked", revoked).await.expect("the level rises");
    assert_eq!(ended(&mut bystander).await, ReasonCode::NOT_AUTHORIZED);
    assert_eq!(refusal(cluster.connect(2, &other.0, &other.1).await), ReasonCode::NOT_AUTHORIZED);
}

/// Somebody with access to a node's data folder needs no API token on that machine.
#[tokio::test]
async fn who_owns_a_node_makes_an_api_token() {
    let cluster = start(1).await;
    let data = cluster.folder().join("node-1");
    let data = data.to_str().expect("a folder of the tests");
    // Without an endpoint and without a token.
    let owner = |command: &[&str]| {
        let mut asked = Command::new(PROGRAM);
        asked.args(command).args(["--data-dir", data]).current_dir(data);
        asked
    };
    let made = output(&mut owner(&["token", "create", "found again"])).await;
    let list = ["token", "list", "--api-token", made.trim()];
    let listed = cluster.cli(1, &list).await.expect("the new token is good");
    assert!(listed.contains("found again"), "{listed}");
}
