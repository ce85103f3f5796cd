//! One connection carries the requests of different clients, as behind a proxy.

use rookery_edge::client::Options;
use rookery_webpubsub::token::{Identity, Key, issue};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};

use super::*;

const HOST: &str = "hello.demo.rookery.localhost";
const SEND: &str = "/api/hubs/chat/:send?api-version=2024-01-01";
const UPGRADE: &str = "Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                       Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n";
/// A WebSocket frame with the CONNECT of an anonymous client, and one with its CONNACK.
const CONNECT: &[u8] = b"\x82\x8f\0\0\0\0\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01a";
const CONNACK: [u8; 6] = *b"\x82\x04\x20\x02\0\0";

/// Sends a request, and returns the status of its response.
async fn exchange(stream: &mut BufReader<impl AsyncRead + AsyncWrite + Unpin>, line: &str, rest: &str) -> u16 {
    stream.write_all(format!("{line} HTTP/1.1\r\n{rest}").as_bytes()).await.expect("is open");
    stream.flush().await.expect("is open");
    let mut head = String::new();
    while stream.read_line(&mut head).await.expect("is open") > 2 {}
    let length = head.lines().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
    stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await.expect("has its body");
    head.split(' ').nth(1).and_then(|it| it.parse().ok()).expect(line)
}

async fn use_all_servers(cluster: &Cluster, hub_headers: &str, stream: impl AsyncRead + AsyncWrite + Unpin) {
    let stream = &mut BufReader::new(stream);
    let token = fs::read_to_string(&cluster.info().api_token_file).expect("reads");
    let options = cluster.info().options(1, Scheme::Mqtt, "reader", "");
    let (mut reader, _) =
        Client::connect(&Options { user_name: None, password: None, ..options }).await.expect("connects");
    reader.subscribe(&[("news", QoS::AtMostOnce)]).await.expect("is granted");
    let body = "GET /mqtt HTTP/1.1\r\n\r\n".repeat(1000);
    for framed in [
        format!("Content-Length: {}\r\n\r\n{body}", body.len()),
        format!("Transfer-Encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n", body.len()),
    ] {
        assert_eq!(exchange(stream, &format!("POST {SEND}"), &format!("{hub_headers}{framed}")).await, 202);
        let rest = format!("Host: {HOST}\r\nAuthorization: Bearer {}\r\n{framed}", token.trim());
        assert_eq!(exchange(stream, "POST /publish/news", &rest).await, 200);
        assert_eq!(next_message(&mut reader).await.1, body);
    }
    assert_eq!(exchange(stream, "GET /mqtt", &format!("Host: {HOST}\r\n{UPGRADE}")).await, 101);
    stream.write_all(CONNECT).await.expect("is open");
    let mut connack = [0; 6];
    stream.read_exact(&mut connack).await.expect("is answered");
    assert_eq!(connack, CONNACK);
}

#[tokio::test]
#[ignore = "cluster: starts a real node"]
async fn a_reused_connection_reaches_hubs_http_and_mqtt() {
    let mut cluster = start(1).await;
    configure(&mut cluster, &[("listeners", "serve_http = 'on'\ndefault_broker = 'hello.demo'")]).await;
    json_of(&cluster, "broker anonymous hello --namespace demo --subscribe news").await;
    let hub = json_of(&cluster, "hub create chat --namespace demo").await;
    let key =
        hub["connection_string"].as_str().unwrap().split(';').find_map(|it| it.strip_prefix("AccessKey=")).unwrap();
    let token =
        issue(&Key::new(key.as_bytes()), &format!("http://localhost{SEND}"), &Identity::default(), now().seconds(), 60);
    let hub_headers = format!("Host: localhost\r\nAuthorization: Bearer {token}\r\nContent-Type: text/plain\r\n");
    let node = cluster.info().node(1);
    let both = async {
        use_all_servers(&cluster, &hub_headers, TcpStream::connect(&node.ws).await.unwrap()).await;
        let tls = TlsConnector::from(Arc::new(trusting(&cluster_ca(&cluster))));
        let socket = TcpStream::connect(&node.wss).await.unwrap();
        use_all_servers(&cluster, &hub_headers, tls.connect(HOST.try_into().unwrap(), socket).await.unwrap()).await;
    };
    tokio::time::timeout(DEADLINE, both).await.unwrap();
}
