//! Each refusal has an entry in `rookery client refusals`, a line in the log and a counter.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::timeout;

use crate::dev::{DEADLINE, until};
use crate::harness::{get, json_of, run, split, start};
use crate::mqtt::bad_packets::connect;

#[tokio::test]
#[ignore = "interop: needs mosquitto and OpenSSL"]
async fn refusals_at_another_node_are_listed_with_their_true_reasons() {
    let mut cluster = start(2).await;
    // The harness starts a node without the default broker that `dev` gives it.
    cluster.terminate(2).await.expect("stops");
    cluster.restart(2).await.expect("comes up again");
    let node = cluster.info().node(2);
    json_of(&cluster, "broker update hello --namespace demo --set subscriptions_per_client=1").await;
    let issued = json_of(&cluster, "broker issue hello --namespace demo --client-id c --publish a --subscribe +").await;
    let token = issued["c"].as_str().expect("a token");
    let after_connect = |bytes: &[u8]| [&connect(4, "c", token), bytes].concat();
    for (at, bytes) in [
        (&node.mqtt, connect(3, "c", token)),
        (&node.mqtt, connect(4, "c", "secret")),
        (&node.mqtt, connect(4, "d", token)),
        (&node.mqtt, b"\x16\x03\x01".to_vec()),
        (&node.mqtts, connect(4, "c", token)),
        (&node.ws, b"GET /ws HTTP/1.1\r\n\r\n".to_vec()),
        (&node.mqtt, after_connect(b"\x82\x0e\0\x01\0\x01#\0\0\x01a\0\0\x01b\0\x30\x03\0\x01z")),
        (&node.mqtt, after_connect(b"\x30\xff\xff\xff\x7f")),
    ] {
        let mut socket = TcpStream::connect(at).await.expect("connects");
        socket.write_all(&bytes).await.expect("is taken");
        let _closed_or_reset = timeout(DEADLINE, socket.read_to_end(&mut Vec::new())).await.expect("it ends");
    }
    let with_will = format!("-h 127.0.0.1 -p {} -i c -u c -P {token} -t a -n --will-topic w", split(&node.mqtt).1);
    run(Command::new("mosquitto_pub").args(with_will.split(' '))).await;
    for more in [["-cipher", "AES128-SHA256"], ["-servername", "no.such.rookery.localhost"]] {
        run(Command::new("openssl").args(["s_client", "-tls1_2", "-connect", &node.mqtts]).args(more)).await;
    }

    let expected = [
        ["connect", "version", "not MQTT 3.1, 3.1.1 or 5.0", "", ""],
        ["connect", "no_broker", "named no broker", "", ""],
        ["connect", "client_id", "not that of the credential", "hello", "credential of c"],
        ["connect", "protocol", "TLS at a port without", "", ""],
        ["handshake", "tls", "does not speak TLS", "", "listeners.mqtts"],
        ["handshake", "websocket", "path", "", "listeners.ws"],
        ["subscribe", "rights", "does not allow", "hello", "#"],
        ["subscribe", "limit", "subscriptions_per_client", "hello", "b"],
        ["publish", "rights", "does not allow publishing", "hello", "z"],
        ["packet", "too_large", "maximum packet size", "hello", ""],
        ["connect", "rights", "topic of the will", "hello", "will to w"],
        ["handshake", "tls_outdated", "cipher suite", "", "listeners.mqtts"],
        ["handshake", "no_broker", "TLS server name", "", "no.such.rookery.localhost"],
    ];
    let list = async |more: &str| {
        json_of(&cluster, &format!("client refusals {more}")).await["refusals"].as_array().expect("a list").clone()
    };
    until("all are listed", async || list("").await.len() >= expected.len()).await.expect("in time");
    let (listed, metrics) = (list("").await, get(&node.http, "/metrics").await.expect("a page"));
    for [what, kind, why, broker, detail] in expected {
        let found = listed.iter().find(|it| it["what"] == what && it["kind"] == kind);
        let found = found.unwrap_or_else(|| panic!("no {what} {kind} in {listed:#?}"));
        let reason = found["reason"].as_str().expect("a text");
        assert!(reason.contains(why) && found["broker"] == broker && found["detail"] == detail, "{found}");
        assert!(metrics.contains(&format!("rookery_refusals_total{{what=\"{what}\",kind=\"{kind}\"}} 1\n")), "{found}");
        let line = format!("{what} refused: {reason}");
        until(&line, async || cluster.log(2).contains(&line)).await.expect("is logged");
    }
    assert_eq!(list("c --namespace demo --broker hello").await.len(), 5);
    assert!(!cluster.log(2).contains(token) && !format!("{listed:?}").contains("secret"));
}
