//! Pings for idle WebSockets, in paused time.

use std::future::poll_fn;
use std::time::Duration;

use rookery_broker::transport::{Incoming, Read};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::time::timeout;

use crate::listeners::websocket::websocket;

#[tokio::test(start_paused = true)]
async fn an_idle_client_gets_pings_if_it_needs_them_and_may_answer_without_a_mask() {
    const BROWSER: &str = "Origin: http://a\r\n";
    for (keep_alive, header, pings) in [(0, "", 2), (3600, "", 2), (60, BROWSER, 2), (60, "", 0), (30, BROWSER, 0)] {
        let (near, mut far) = duplex(1024);
        let request = format!(
            "GET / HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n{header}\
             Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n"
        );
        far.write_all(request.as_bytes()).await.unwrap();
        let mut incoming = Incoming::Ws(Box::new(websocket(near, None).await.unwrap().0));
        incoming.start_pings(keep_alive);
        let mut read = poll_fn(|cx| {
            incoming.poll_pings(cx);
            incoming.poll_read(cx, &mut [])
        });
        assert!(timeout(Duration::from_secs(50), &mut read).await.is_err());
        let mut got = Vec::with_capacity(1024);
        far.read_buf(&mut got).await.unwrap();
        assert!(got.ends_with(&[&b"\r\n"[..], &b"\x89\0".repeat(pings)].concat()), "{keep_alive} {header}");

        far.write_all(b"\x8a\0\x82\x81\0\0\0\0a\x82\x01b").await.unwrap();
        assert!(matches!((&mut read).await, Ok(Read::Message(bytes)) if bytes == "a"));
        assert!(matches!(read.await, Ok(Read::Offence(_))), "only a pong may lack its mask");
    }
}
