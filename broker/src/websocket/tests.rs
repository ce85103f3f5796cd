use std::sync::Arc;
use std::task::Waker;

use futures_util::FutureExt as _;
use rookery_base::ids::BrokerId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

use super::*;
use crate::budgets::{Budgets, Payer};

struct Pair {
    server: WebSocket<DuplexStream>,
    client: DuplexStream,
    budgets: Arc<Budgets>,
}

impl Pair {
    /// The pipe holds `room` bytes in each direction.
    fn new(room: usize) -> Self {
        let ((near, client), budgets) = (duplex(room), Budgets::unlimited());
        Self { server: WebSocket::new(Measured::new(near, &budgets.of(Payer::Broker(BrokerId(1))))), client, budgets }
    }

    /// Returns what the server reads after the client has sent `bytes`.
    fn send(&mut self, bytes: &[u8]) -> Vec<Message> {
        self.client.write_all(bytes).now_or_never().unwrap().unwrap();
        let mut read = Vec::new();
        while let Poll::Ready(Some(message)) = self.server.poll_next(&mut Context::from_waker(Waker::noop())) {
            read.push(message.unwrap());
        }
        read
    }

    /// All that the server sends while it only tries to read.
    fn answers(&mut self) -> Vec<u8> {
        let mut all = Vec::new();
        while self.client.read_buf(&mut all).now_or_never().is_some() {
            self.send(&[]);
        }
        all
    }
}

fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    [&[first, 0x80 | payload.len() as u8, 0, 0, 0, 0], payload].concat()
}

#[test]
fn a_large_message_is_held_and_counted_only_until_it_is_read() {
    let mut pair = Pair::new(1 << 20);
    assert_eq!(pair.send(b"\x82\xfe\xff\xff\0\0\0\0"), []);
    assert!(pair.budgets.stats().clients > 50_000);
    assert_eq!(pair.send(&[7; 0xffff]), [Message::binary(vec![7; 0xffff])]);
    assert_eq!((pair.budgets.stats().clients, pair.server.state.is_none()), (0, true));
}

#[test]
fn a_client_may_pause_anywhere_also_after_an_empty_fragment() {
    let frames =
        [frame(0x02, b""), frame(0x89, b"?"), frame(0x00, b"ab"), frame(0x80, b"c"), frame(0x82, b"de")].concat();
    for piece in 1..frames.len() {
        let mut pair = Pair::new(100);
        let read: Vec<_> = frames.chunks(piece).flat_map(|bytes| pair.send(bytes)).collect();
        assert_eq!(read, [Message::Ping("?".into()), Message::binary("abc"), Message::binary("de")]);
        assert_eq!((pair.answers(), pair.server.state.is_none()), (b"\x8a\x01?".to_vec(), true));
    }
}

#[test]
fn the_last_ping_is_answered_when_a_full_socket_has_room_again() {
    for pings in 1..30 {
        let mut pair = Pair::new(200);
        (1..=pings).for_each(|ping| _ = pair.send(&frame(0x89, &[ping; 100])));
        assert_eq!((pair.answers().last(), pair.server.state.is_none()), (Some(&pings), true));
    }
}

#[test]
fn a_server_that_waits_for_the_answer_to_its_close_frame_sends_no_second_one() {
    let mut pair = Pair::new(100);
    assert!(pair.server.poll_close(&mut Context::from_waker(Waker::noop()), None).is_ready());
    assert_eq!(pair.answers(), b"\x88\0");
    assert_eq!(pair.send(&frame(0x88, b"")), [Message::Close(None)]);
    assert_eq!(pair.answers(), b"");
}
