//! The MQTT 5 client inside the node: an in-memory connection to a worker.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use rookery_broker::budgets::{Charge, FREE_BYTES, Hold, KEPT_BYTES, NoMemory};
use rookery_broker::core::{Admitted, Transport};
use rookery_broker::mqtt::codec::{
    Connack, Connect, DecodeError, Disconnect, EncodeError, MAX_PACKET, Packet, ReasonCode, Sender, Version, decode,
    encode, packet_len, split,
};
use rookery_broker::pipe::Pipe;
use rookery_broker::{Mail, Mailbox};
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Sleep, sleep, timeout};

use super::{Local, Refused};

/// Longest time until the CONNACK, and until the worker has taken the last packets. A session may have to move here from
/// a node that has died.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
/// Bytes that may be on their way in each direction. As many may wait for the worker before the client is full.
const PIPE_BYTES: usize = 64 << 10;
/// Size of the smallest read. A quiet connection keeps no larger buffer.
const READ_BYTES: usize = 256;
/// How often a client looks whether its broker has memory for a large packet, and how many times before it gives up.
const MEMORY_EVERY: Duration = Duration::from_millis(100);
const MEMORY_TRIES: u32 = 100;

/// A connection to a worker. It makes progress only while it is polled.
pub struct Client {
    /// The worker that has its session.
    pub worker: Arc<Mailbox>,
    /// Encoded packets that wait for the worker.
    pub output: BytesMut,
    /// The largest size of `output` since it was last empty.
    backlog_bytes: usize,
    input: BytesMut,
    /// The memory of `input`, apart from a large packet. Its capacity omits what was taken.
    input_hold: Hold,
    /// The memory for a packet above [`FREE_BYTES`], and its size while it is in `input`.
    hold: Hold,
    large_packet: Option<usize>,
    /// Since the broker last had memory to spare for such a packet: the tries so far, and the pause until the next one.
    /// After the last try, packets take what memory is left without waiting.
    memory_wait: Option<(u32, Pin<Box<Sleep>>)>,
    stream: Pipe,
    is_closed: bool,
}

impl Local {
    /// Gives the worker of `by` a connection. Returns that worker, and the other end.
    pub(super) fn open(
        &self,
        by: Admitted,
        (from, transport): (SocketAddr, Transport),
        charge: &Charge,
    ) -> Result<(Arc<Mailbox>, Pipe), Refused> {
        let (worker, (near, far)) = (self.worker(by.broker, &by.client)?, Pipe::pair(PIPE_BYTES, charge));
        worker.post(Mail::AdoptLocal { stream: far, from, transport, admitted: Box::new(by) });
        Ok((worker, near))
    }

    /// Connects a client that the caller has admitted, and waits for the CONNACK. The real client is at `from`, and uses
    /// `transport`.
    ///
    /// The caller bounds the number of its connections. The worker does not apply `packets_per_s` and `bytes_per_s` to
    /// them, because only the caller knows which packets come from the real client.
    ///
    /// # Errors
    /// The broker refuses the client, or the node serves no clients now.
    pub async fn connect(
        &self,
        by: Admitted,
        from: (SocketAddr, Transport),
        connect: Connect,
    ) -> Result<(Client, Connack), Refused> {
        self.0.node.after_pause(by.broker).await?;
        let charge = self.0.node.charge(by.broker);
        let (worker, stream) = self.open(by, from, &charge)?;
        let mut client = Client::new(worker, stream, &charge);
        let connect = Connect { version: Version::V5, user_name: None, password: None, ..connect };
        let sent = client.send(&Packet::Connect(Box::new(connect)));
        sent.map_err(|why| Refused::with(ReasonCode::MALFORMED_PACKET, why.to_string()))?;
        match timeout(PATIENCE, poll_fn(|cx| client.poll_packet(cx))).await {
            Ok(Some(Packet::Connack(connack))) if connack.reason.is_error() => {
                Err(Refused::by_worker(connack.reason, connack.properties.reason_string))
            }
            Ok(Some(Packet::Connack(connack))) => Ok((client, *connack)),
            _ => Err(Refused::with(ReasonCode::SERVER_UNAVAILABLE, "this node cannot accept clients at the moment")),
        }
    }
}

impl Client {
    fn new(worker: Arc<Mailbox>, stream: Pipe, charge: &Charge) -> Self {
        Self {
            worker,
            output: BytesMut::new(),
            backlog_bytes: 0,
            input: BytesMut::new(),
            input_hold: charge.hold(),
            hold: charge.hold(),
            large_packet: None,
            memory_wait: None,
            stream,
            is_closed: false,
        }
    }

    /// Queues a packet.
    ///
    /// # Errors
    /// It cannot be encoded.
    pub fn send(&mut self, packet: &Packet) -> Result<(), EncodeError> {
        encode(packet, Version::V5, &mut self.output).map(drop)
    }

    /// Whether the worker keeps up with the packets.
    pub fn has_room(&self) -> bool {
        self.output.len() < PIPE_BYTES
    }

    /// The memory of the packets that [`Client::poll_write`] could not pass to the worker, in bytes.
    pub fn backlog_bytes(&self) -> usize {
        self.backlog_bytes
    }

    /// Whether a write has found that the worker closed its end. Its last packets can still be read.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Writes what is queued, or drops it if the worker has closed its end.
    pub fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.backlog_bytes = self.backlog_bytes.max(self.output.len());
        while !self.output.is_empty() {
            let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.output));
            self.is_closed |= written.is_err();
            self.output.advance(written.unwrap_or(self.output.len()));
        }
        if std::mem::take(&mut self.backlog_bytes) > KEPT_BYTES {
            self.output = BytesMut::new();
        }
        Poll::Ready(())
    }

    /// Reads more bytes; `false` at the end, or if the broker has had no memory for the next packet for too long.
    pub fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        if self.large_packet.is_none() && ready!(self.poll_memory(cx)).is_err() {
            return Poll::Ready(false);
        }
        let missing = self.large_packet.map(|bytes| bytes.saturating_sub(self.input.len()).max(1));
        match missing {
            Some(bytes) => self.input.reserve(bytes),
            None => self.fit_input(self.input.len() + self.stream.readable().clamp(READ_BYTES, PIPE_BYTES)),
        }
        let read = ready!(pin!(self.stream.read_buf(&mut self.input)).poll(cx)).unwrap_or(0);
        Poll::Ready(read > 0)
    }

    /// Gives `input` room for `bytes` in all. A buffer that is too small or much too large is replaced.
    fn fit_input(&mut self, bytes: usize) {
        if self.input_hold.bytes() > 2 * bytes || !self.input.try_reclaim(bytes - self.input.len()) {
            self.move_input(bytes);
            self.input_hold.force(bytes);
        }
    }

    fn move_input(&mut self, capacity: usize) {
        let before = std::mem::replace(&mut self.input, BytesMut::with_capacity(capacity));
        self.input.extend_from_slice(&before);
    }

    /// Takes the memory for the next packet, if that is large. Meanwhile the packet stays with the worker, where clients
    /// share it.
    fn poll_memory(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), NoMemory>> {
        // The owner asks for more, so it is done with the last packet.
        self.hold.force(0);
        let Some(bytes) = packet_len(&self.input).filter(|bytes| *bytes > FREE_BYTES) else {
            return Poll::Ready(Ok(()));
        };
        loop {
            if self.hold.charge().can_spare(bytes) {
                self.memory_wait = None;
                break;
            }
            let (tries, pause) = self.memory_wait.get_or_insert_with(|| (0, Box::pin(sleep(MEMORY_EVERY))));
            if *tries == MEMORY_TRIES {
                break;
            }
            ready!(pause.as_mut().poll(cx));
            *tries += 1;
            pause.set(sleep(MEMORY_EVERY));
        }
        self.hold.resize(bytes)?;
        self.move_input(bytes.max(self.input.len()));
        self.input_hold.force(0);
        self.large_packet = Some(bytes);
        Poll::Ready(Ok(()))
    }

    /// Takes whole packets from the input. What follows a large one must not keep its buffer.
    fn take_input(&mut self, bytes: usize) -> BytesMut {
        let taken = self.input.split_to(bytes);
        if self.large_packet.take().is_some() {
            self.input = BytesMut::from(&self.input[..]);
            self.input_hold.force(self.input.len());
        }
        taken
    }

    /// The PUBLISH packets that are next and were read, not decoded: at most `most`, and after the first one at most
    /// `bytes` bytes in all. From now on, the caller counts their memory.
    pub fn take_publishes(&mut self, most: usize, bytes: usize) -> Option<BytesMut> {
        let mut end = 0;
        for _ in 0..most {
            match split(&self.input[end..], MAX_PACKET) {
                Ok(Some(frame)) if frame.is_publish() && (end == 0 || end + frame.total <= bytes) => end += frame.total,
                _ => break,
            }
        }
        if end == 0 {
            return None;
        }
        self.hold.force(0);
        Some(self.take_input(end))
    }

    /// The next packet, if all of it was read.
    pub fn take(&mut self) -> Option<Result<Packet, DecodeError>> {
        let frame = split(&self.input, MAX_PACKET).ok()??;
        let bytes = self.take_input(frame.total);
        Some(decode(Some(Version::V5), Sender::Server, frame.first_byte, frame.body(&bytes)))
    }

    /// The next packet; `None` at the end. Meanwhile, writes what is queued.
    pub(super) fn poll_packet(&mut self, cx: &mut Context<'_>) -> Poll<Option<Packet>> {
        loop {
            if let Some(packet) = self.take() {
                return Poll::Ready(packet.ok());
            }
            let _ = self.poll_write(cx);
            if !ready!(self.poll_read(cx)) {
                return Poll::Ready(None);
            }
        }
    }

    /// Ends the connection after the worker has handled all packets. What it sends meanwhile is dropped.
    pub async fn finish(self) {
        let Self { stream, output, .. } = self;
        let ((mut reading, mut writing), mut nowhere) = (tokio::io::split(stream), tokio::io::sink());
        let write = async { writing.write_all(&output).await.and(writing.shutdown().await) };
        // Errors mean that the worker has ended the connection itself.
        let _ = timeout(PATIENCE, async { tokio::join!(write, tokio::io::copy(&mut reading, &mut nowhere)) }).await;
    }

    /// As [`Client::disconnect`], and ends the session too.
    pub async fn end_session(mut self) {
        let mut goodbye = Disconnect::new(ReasonCode::NORMAL_DISCONNECTION);
        goodbye.properties.session_expiry = Some(0);
        let _ = self.send(&Packet::Disconnect(goodbye));
        self.finish().await;
    }

    /// Ends the connection with a DISCONNECT, so that no will is published.
    pub async fn disconnect(mut self) {
        self.output.extend_from_slice(&[0xe0, 0]);
        self.finish().await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use rookery_base::ids::BrokerId;
    use rookery_broker::budgets::{Budgets, Payer};
    use rookery_broker::mqtt::codec::Publish;

    use super::*;

    const PAYER: Payer = Payer::Broker(BrokerId(1));

    fn message(payload_bytes: usize) -> BytesMut {
        let message = Publish { topic: "t".into(), payload: vec![0; payload_bytes].into(), ..Publish::default() };
        let mut bytes = BytesMut::new();
        encode(&Packet::Publish(Box::new(message)), Version::V5, &mut bytes).unwrap();
        bytes
    }

    /// A client for which its worker has a message of 400 kB.
    async fn with_large_message(budgets: &Arc<Budgets>) -> Client {
        let (stream, mut worker) = Pipe::pair(1 << 20, &Budgets::unlimited().of(PAYER));
        worker.write_all(&message(400_000)).await.unwrap();
        Client::new(Arc::default(), stream, &budgets.of(PAYER))
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_packet_from_the_worker_waits_for_memory_and_is_freed() {
        let budgets = Budgets::new(0, 1 << 20);
        let mut first = with_large_message(&budgets).await;
        assert!(poll_fn(|cx| first.poll_packet(cx)).await.is_some());
        assert!(!first.input.try_reclaim(PIPE_BYTES), "the buffer is still allocated");

        let mut refused = with_large_message(&budgets).await;
        assert!(poll_fn(|cx| refused.poll_packet(cx)).await.is_none());
        assert_eq!(budgets.stats().refused, 1);

        let mut second = with_large_message(&budgets).await;
        assert!(poll_fn(|cx| second.poll_packet(cx)).now_or_never().is_none());
        assert!(poll_fn(|cx| first.poll_packet(cx)).await.is_none());
        assert!(poll_fn(|cx| second.poll_packet(cx)).await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn only_one_large_packet_waits_while_the_share_stays_nearly_full() {
        let budgets = Budgets::new(0, 2 << 20);
        let mut others = budgets.of(PAYER).hold();
        others.resize(950 << 10).unwrap();
        let (stream, mut worker) = Pipe::pair(PIPE_BYTES, &Budgets::unlimited().of(PAYER));
        let mut client = Client::new(Arc::default(), stream, &budgets.of(PAYER));
        let bytes = message(20_000);
        for has_waited in [false, true] {
            worker.write_all(&bytes[..100]).await.unwrap();
            assert!(poll_fn(|cx| client.poll_read(cx)).await);
            worker.write_all(&bytes[100..]).await.unwrap();
            assert_eq!(poll_fn(|cx| client.poll_packet(cx)).now_or_never().is_some(), has_waited);
            assert!(has_waited || poll_fn(|cx| client.poll_packet(cx)).await.is_some());
        }
    }

    #[tokio::test]
    async fn a_burst_of_small_packets_counts_until_it_is_taken_and_is_then_freed() {
        let budgets = Budgets::new(0, 1 << 20);
        let charge = budgets.of(PAYER);
        let (stream, mut worker) = Pipe::pair(PIPE_BYTES, &charge);
        let mut client = Client::new(Arc::default(), stream, &charge);
        worker.write_all(&[0xd0, 0].repeat(PIPE_BYTES / 2)).await.unwrap();
        assert!(poll_fn(|cx| client.poll_read(cx)).await);
        assert_eq!(budgets.stats().clients, PIPE_BYTES - FREE_BYTES);

        assert_eq!(std::iter::from_fn(|| client.take()).count(), PIPE_BYTES / 2);
        assert!(poll_fn(|cx| client.poll_read(cx)).now_or_never().is_none());
        assert_eq!(budgets.stats().clients, 0);
        assert!(!client.input.try_reclaim(2 * READ_BYTES), "the buffer is still allocated");
    }

    #[tokio::test]
    async fn a_large_packet_is_a_backlog_until_the_worker_has_it_and_is_then_freed() {
        let (stream, mut worker) = Pipe::pair(PIPE_BYTES, &Budgets::unlimited().of(PAYER));
        let mut client = Client::new(Arc::default(), stream, &Budgets::unlimited().of(PAYER));
        client.output = BytesMut::zeroed(2 * PIPE_BYTES);
        assert_eq!(poll_fn(|cx| client.poll_write(cx)).now_or_never(), None);
        assert_eq!(client.backlog_bytes(), 2 * PIPE_BYTES);

        worker.read_exact(&mut vec![0; PIPE_BYTES]).await.unwrap();
        poll_fn(|cx| client.poll_write(cx)).await;
        assert_eq!(client.backlog_bytes(), 0);
        assert!(!client.output.try_reclaim(1), "the buffer is still allocated");
    }
}
