//! P2: a replaced signing key ends the connections of its tokens on every node, and so does the revocation of a client's
//! certificate. A resumed TLS session does not outlive that.

use std::fs;

use crate::dev::until;
use rookery_broker::mqtt::codec::ReasonCode;
use tokio::process::Command;

use crate::harness::{Talker, connect, credentials, ended, refusal, script, split, three};

#[tokio::test]
#[ignore = "interop: needs Python"]
async fn keys_and_certificates_end_on_every_node() {
    let cluster = three().await;
    let about = |command: &[&'static str]| [&["broker"][..], command, &["--namespace", "demo"]].concat();
    let old = &credentials(&cluster)[0];
    let mut held = connect(&cluster, 3, old).await;
    // The nodes need a moment to find out that all of them have this release.
    let rotated = async || cluster.cli(1, &about(&["rotate-keys", "hello", "--overlap", "1d"])).await.is_ok();
    until("the keys are rotated", rotated).await.expect("the level rises");
    held.ping().await.expect("a rotation interrupts nobody");
    cluster.cli(1, &about(&["rotate-keys", "hello", "--now"])).await.expect("replaces the keys");
    assert_eq!(ended(&mut held).await, ReasonCode::NOT_AUTHORIZED);
    assert_eq!(refusal(cluster.connect(2, &old.0, &old.1).await), ReasonCode::BAD_CREDENTIALS);

    let issue = about(&["issue", "hello", "--type", "MTLS", "--client-id", "till"]);
    let certificate = cluster.cli(2, &issue).await.expect("issues a certificate");
    let (_, id) = certificate.split_once("credential ").expect("it has an ID");
    let id = id.split(',').next().expect("a word").to_owned();
    let file = cluster.folder().join("till.pem");
    fs::write(&file, &certificate).expect("writes");
    cluster.cli(1, &about(&["update", "hello", "--auth-type", "MTLS"])).await.expect("wants certificates");
    let info = cluster.info();
    let (_, port) = split(&info.node(3).mqtts);
    let host = "hello.demo.rookery.localhost";
    let mut shown = Command::new("python3");
    shown.arg(script("certificate.py")).arg(port).arg(&info.ca).args([host, "till"]).arg(&file);
    let mut client = Talker::start(&mut shown);
    assert!(client.line("first").await.ends_with("new 0x00"));
    assert!(client.line("second").await.ends_with("resumed 0x00"));
    let revoke = ["broker", "revoke", "hello", "--namespace", "demo", &id];
    cluster.cli(1, &revoke).await.expect("revokes the certificate");
    assert!(client.line("ended").await.ends_with("0x87"));
    assert!(client.line("third").await.ends_with("resumed 0x87"));
}
