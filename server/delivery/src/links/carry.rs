//! Serves the two connections of a link until one of them fails.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rookery_base::limits::MAX_PACKET_BYTES;
use rookery_broker::mqtt::codec::Publish;
use rookery_edge::client::{ClientError, Duplex, Frame};
use rookery_metadata::Side;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::dial::Opened;
use super::splice::{End, History, Letter, Outputs, Receipt, Splice};
use super::topics::Topics;

/// A broker is not read while so many bytes wait for the other one. That is more than the PUBRELs of all identifiers.
const FULL_BYTES: usize = 320 << 10;
/// Nor is it read while the largest packet and so many more bytes wait for itself, because some packets are answered at once.
const OVERFULL_BYTES: usize = 1 << 20;
/// No broker is read while so many rejected messages, or bytes of them, wait until earlier ones are stored.
const WAITING_LETTERS: usize = 256;
const WAITING_LETTER_BYTES: usize = 1 << 20;
/// Packets of one broker that are handled before anything else gets a turn.
const TURN_PACKETS: usize = 1024;
const TICK: Duration = Duration::from_secs(1);
/// How long the link's own broker may take to read the last acknowledgements of a connection.
const CLOSE_WITHIN: Duration = Duration::from_secs(5);

/// What a pair of connections needs from the link's runner.
pub trait Owner: Sync {
    /// Called whenever packets have passed.
    fn show(&self, splice: &mut Splice<'_>);
    /// Whether the backlog has old messages.
    fn lags(&self) -> bool;
    /// Stores rejected messages, or gives up on them.
    fn set_aside(&self, letters: Vec<Letter>) -> BoxFuture<'_, ()>;
    /// Reads retained messages of the own broker for [`Splice::repair`]. It may leave out some.
    fn retained(&self, topics: Vec<String>) -> BoxFuture<'_, Vec<Publish>>;
}

struct Pair<'a> {
    splice: Splice<'a>,
    connections: [Duplex; 2],
    /// Stores letters, and gives their receipts.
    storing: Option<BoxFuture<'a, Vec<Receipt>>>,
    /// Reads the retained messages of conflicts.
    reading: Option<BoxFuture<'a, Vec<Publish>>>,
}

/// Also ends when `leave` does.
pub async fn carry(
    topics: &Topics,
    ends: [Opened; 2],
    history: &mut History,
    owner: &impl Owner,
    leave: impl Future<Output = ()>,
) -> End {
    let mut leave = pin!(leave);
    let terms = ends.each_ref().map(|end| end.terms.clone());
    let mut connections = ends.map(|end| Duplex::new(end.connection));
    let splice = Splice::begin(topics, terms, history, &mut outputs(&mut connections));
    let mut pair = Pair { splice, connections, storing: None, reading: None };
    let mut ticks = interval(TICK);
    // Otherwise the first tick would come at once.
    ticks.reset();
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let end = poll_fn(|cx| {
        let mut result = if leave.as_mut().poll(cx).is_ready() { Err(End::Restart) } else { Ok(()) };
        while result.is_ok() && ticks.poll_tick(cx).is_ready() {
            result = pair.splice.tick(owner.lags(), &mut outputs(&mut pair.connections));
        }
        let result = result.and_then(|()| pair.turn(cx));
        pair.store_letters(cx, owner);
        if result.is_ok() {
            pair.repair_conflicts(cx, owner);
        }
        owner.show(&mut pair.splice);
        result.map_or_else(Poll::Ready, |()| Poll::Pending)
    })
    .await;
    pair.splice.end(&end);
    pair.finish_letters(owner).await;
    // Let the own broker read the last acknowledgements, or it sends those messages again. Skip this while incoming messages
    // are in flight: the broker may have stopped reading, and the other side will send them again anyway.
    if !pair.splice.has_unanswered(Side::Remote) {
        let [local, remote] = pair.connections;
        drop(remote);
        let _ = timeout(CLOSE_WITHIN, local.close()).await;
    }
    end
}

fn outputs(connections: &mut [Duplex; 2]) -> Outputs<'_> {
    connections.each_mut().map(Duplex::output)
}

fn broken(side: Side, error: &ClientError) -> End {
    match error {
        ClientError::Closed | ClientError::Lost(_) => End::Suspicious(side, error.to_string()),
        _ => End::Outage(side, error.to_string()),
    }
}

impl<'a> Pair<'a> {
    fn turn(&mut self, cx: &mut Context<'_>) -> Result<(), End> {
        let waits = Side::BOTH.map(|side| self.read(cx, side));
        // Also after a failure: what the other broker is told now, it need not send again.
        let written =
            Side::BOTH.map(|side| self.connections[side as usize].poll_write(cx, waits[side as usize] == Ok(true)));
        for ((side, waits), written) in Side::BOTH.into_iter().zip(waits).zip(written) {
            if !waits? && self.has_room(side) {
                // It may have said why a write has failed.
                cx.waker().wake_by_ref();
            } else if let Poll::Ready(Err(why)) = written {
                return Err(broken(side, &why));
            }
        }
        Ok(())
    }

    /// Passes on some packets of `side`. Returns whether these were all that have arrived.
    fn read(&mut self, cx: &mut Context<'_>, side: Side) -> Result<bool, End> {
        for _ in 0..TURN_PACKETS {
            if !self.has_room(side) {
                break;
            }
            let Poll::Ready(frame) = self.connections[side as usize].poll_frame(cx) else { return Ok(true) };
            let Frame { first_byte, body, is_cut } = frame.map_err(|why| broken(side, &why))?;
            if is_cut {
                self.splice.on_cut_frame(side, first_byte, &body)?;
            } else {
                self.splice.on_frame(side, first_byte, &body, &mut outputs(&mut self.connections))?;
            }
        }
        Ok(false)
    }

    fn has_room(&mut self, side: Side) -> bool {
        let largest = self.connections.iter().map(Duplex::max_packet).fold(MAX_PACKET_BYTES, usize::min);
        let letters = &self.splice.letters;
        self.connections[side.other() as usize].output().len() < FULL_BYTES
            && self.connections[side as usize].output().len() < largest + OVERFULL_BYTES
            && letters.len() < WAITING_LETTERS
            && letters.iter().map(Letter::bytes).sum::<usize>() < WAITING_LETTER_BYTES
    }

    fn store_letters(&mut self, cx: &mut Context<'_>, owner: &'a impl Owner) {
        if let Some(storing) = &mut self.storing
            && let Poll::Ready(receipts) = storing.poll_unpin(cx)
        {
            self.storing = None;
            self.splice.on_set_aside(receipts, &mut outputs(&mut self.connections));
            cx.waker().wake_by_ref();
        }
        if self.storing.is_none() && !self.splice.letters.is_empty() {
            let letters = std::mem::take(&mut self.splice.letters);
            let receipts = Vec::from_iter(letters.iter().map(|it| it.receipt));
            self.storing = Some(owner.set_aside(letters).map(|()| receipts).boxed());
            cx.waker().wake_by_ref();
        }
    }

    fn repair_conflicts(&mut self, cx: &mut Context<'_>, owner: &'a impl Owner) {
        if self.reading.is_none() && self.has_room(Side::Local) {
            let topics = self.splice.take_conflicts();
            self.reading = (!topics.is_empty()).then(|| owner.retained(topics));
        }
        if let Some(reading) = &mut self.reading
            && let Poll::Ready(messages) = reading.poll_unpin(cx)
        {
            self.reading = None;
            self.splice.repair(messages, &mut outputs(&mut self.connections));
            cx.waker().wake_by_ref();
        }
    }

    /// Otherwise a message that is rejected just before each failure would never leave its queue.
    async fn finish_letters(&mut self, owner: &'a impl Owner) {
        poll_fn(|cx| {
            self.store_letters(cx, owner);
            for connection in &mut self.connections {
                // If the source is not told, it sends the messages again.
                let _ = connection.poll_write(cx, false);
            }
            if self.storing.is_some() { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use bytes::BytesMut;
    use rookery_broker::mqtt::codec::{Connect, MAX_PACKET, Packet, PacketId, QoS, Version, encode};
    use rookery_edge::client::Connection;
    use tokio::io::{AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;
    use crate::links::splice::tests::terms;
    use crate::links::topics::tests::topics;

    struct IdleRunner;

    impl Owner for IdleRunner {
        fn show(&self, _: &mut Splice<'_>) {}
        fn lags(&self) -> bool {
            false
        }
        fn set_aside(&self, _: Vec<Letter>) -> BoxFuture<'_, ()> {
            ready(()).boxed()
        }
        fn retained(&self, _: Vec<String>) -> BoxFuture<'_, Vec<Publish>> {
            ready(Vec::new()).boxed()
        }
    }

    /// A connection to a broker that sends CONNACK and `packets`, and reads nothing. Also returns the broker's end.
    async fn open(name: &str, packets: &[Packet]) -> (Opened, DuplexStream) {
        let (stream, mut broker) = duplex(4096);
        let mut sent = BytesMut::from(&[0x20, 3, 0, 0, 0][..]);
        packets.iter().for_each(|packet| _ = encode(packet, Version::V5, &mut sent).unwrap());
        broker.write_all(&sent).await.unwrap();
        let connect = Connect { keep_alive: 60, ..Connect::new(Version::V5, "link") };
        let (connection, _) = Connection::open(Box::pin(stream), connect, MAX_PACKET).await.unwrap();
        (Opened { connection, terms: terms(name), window: 10, session_expiry: 60 }, broker)
    }

    /// Whether the link waits for its own broker after the other one has sent `packets` and closed.
    async fn waits_after(packets: &[Packet]) -> bool {
        let ((local, _own_broker), (remote, server)) = (open("a", &[]).await, open("b", packets).await);
        drop(server);
        let (topics, mut history) = (topics(&["t in 1"]), History::default());
        carry(&topics, [local, remote], &mut history, &IdleRunner, pending()).now_or_never().is_none()
    }

    #[tokio::test]
    async fn a_link_waits_for_its_own_broker_to_close_unless_that_has_yet_to_answer_a_message() {
        assert!(waits_after(&[]).await);
        let (qos, packet_id) = (QoS::AtLeastOnce, Some(PacketId::MIN));
        let message = Packet::Publish(Box::new(Publish { topic: "t".into(), qos, packet_id, ..<_>::default() }));
        assert!(!waits_after(&[message]).await);
    }
}
