//! Connections through a third node, for two whose direct link is broken. The third node copies bytes between the caller and
//! the address that it knows for the called node. These bytes are TLS between the two ends: the third node can neither read
//! nor change them, and the called node checks the caller's certificate as it checks that of a direct caller.
//!
//! The caller sends [`Asked`]; the third node answers with one byte ([`Answer`]). Everything after that is copied.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rookery_base::ids::NodeId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{PeerGate, Purpose, TlsPeerChannels};

/// Connections that a node relays at one time; more are refused, and the caller asks another node.
const RELAYED: usize = 256;
/// Bytes of one relayed connection that wait here, each way.
const BUFFER: usize = 64 << 10;
const _: () = assert!(RELAYED * 2 * BUFFER <= 32 << 20);
/// How long connecting to the called node may take: two SYNs at a round trip of 300 ms.
const CONNECT: Duration = Duration::from_millis(1800);
/// A relayed connection on which nothing moves for this long is dead: both ends send pings much more often.
const IDLE: Duration = Duration::from_secs(15);

/// What a caller asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Asked {
    /// The node to connect to.
    pub(super) node: NodeId,
    /// Whether bulk data will travel on the connection. Such connections have their own threads here as well (R18).
    pub(super) data: bool,
}

/// What the third node says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Answer {
    Connected = 0,
    NotMember = 1,
    NotReached = 2,
    Full = 3,
}

impl Asked {
    const BYTES: usize = 9;

    pub(super) fn new(node: NodeId, purpose: Purpose) -> Self {
        Self { node, data: purpose.is_bulk() }
    }

    fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [u8::from(self.data); Self::BYTES];
        bytes[..8].copy_from_slice(&self.node.0.to_be_bytes());
        bytes
    }

    fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        let [node @ .., data] = bytes;
        Self { node: NodeId(u64::from_be_bytes(node)), data: data != 0 }
    }

    /// Reads what the caller of `stream` asks for.
    pub(super) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut bytes = [0; Self::BYTES];
        stream.read_exact(&mut bytes).await?;
        Ok(Self::from_bytes(bytes))
    }
}

/// Asks the node at the other end of `stream` to connect it to another node.
pub(super) async fn ask(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), asked: Asked) -> io::Result<()> {
    stream.write_all(&asked.to_bytes()).await?;
    stream.flush().await?;
    Err(match stream.read_u8().await? {
        0 => return Ok(()),
        1 => io::Error::other("the relay knows no such member"),
        2 => io::Error::other("the relay does not reach the node either"),
        3 => io::Error::other("the relay has too many connections"),
        _ => io::Error::other("the relay refused"),
    })
}

/// Relays the connections of other nodes. Cheap to clone.
#[derive(Clone)]
pub struct Relay {
    peers: Arc<TlsPeerChannels>,
    gate: PeerGate,
    seats: Arc<Semaphore>,
}

impl Relay {
    /// To the addresses that `peers` has of nodes that `gate` admits.
    pub fn new(peers: Arc<TlsPeerChannels>, gate: PeerGate) -> Self {
        Self { peers, gate, seats: Arc::new(Semaphore::new(RELAYED)) }
    }

    /// Serves the callers that come in until there are no more.
    pub(super) async fn run<S>(self, mut callers: mpsc::Receiver<(S, Asked)>)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let mut relayed = JoinSet::new();
        while let Some((stream, asked)) = callers.recv().await {
            while relayed.try_join_next().is_some() {}
            relayed.spawn(self.clone().serve(stream, asked.node));
        }
        // Each connection ends with the port, as every other one.
        relayed.join_all().await;
    }

    async fn serve(self, mut caller: impl AsyncRead + AsyncWrite + Unpin, node: NodeId) {
        let stats = self.peers.link_stats();
        let Ok(_seat) = self.seats.clone().try_acquire_owned() else {
            stats.relay_full.fetch_add(1, Ordering::Relaxed);
            return refuse(caller, Answer::Full).await;
        };
        if !self.gate.admits(node) {
            return refuse(caller, Answer::NotMember).await;
        }
        let called = match timeout(CONNECT, self.peers.connect(node)).await {
            Ok(Ok(called)) => called,
            Ok(Err(_)) | Err(_) => return refuse(caller, Answer::NotReached).await,
        };
        if caller.write_all(&[Answer::Connected as u8]).await.is_err() || caller.flush().await.is_err() {
            return;
        }
        stats.relaying.fetch_add(1, Ordering::Relaxed);
        let (from_caller, to_caller) = split(caller);
        let (from_called, to_called) = split(called);
        // The two ends close both ways at once, so the first end is the end.
        let moved = |bytes: usize| {
            stats.relayed_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        };
        tokio::select! {
            () = copy(from_caller, to_called, moved) => {}
            () = copy(from_called, to_caller, moved) => {}
        }
        stats.relaying.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn refuse(mut caller: impl AsyncWrite + Unpin, why: Answer) {
    // Whoever hears nothing gives up by itself.
    let _ = caller.write_all(&[why as u8]).await;
    let _ = caller.shutdown().await;
}

/// Copies until an end, an error, or [`IDLE`].
async fn copy<R: AsyncRead, W: AsyncWrite>(mut from: ReadHalf<R>, mut to: WriteHalf<W>, moved: impl Fn(usize)) {
    let mut buffer = vec![0; BUFFER];
    while let Ok(Ok(bytes @ 1..)) = timeout(IDLE, from.read(&mut buffer)).await {
        let written = async {
            to.write_all(&buffer[..bytes]).await?;
            to.flush().await
        };
        if !matches!(timeout(IDLE, written).await, Ok(Ok(()))) {
            return;
        }
        moved(bytes);
    }
    let _ = timeout(IDLE, to.shutdown()).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_is_asked_for_arrives() {
        for asked in [Asked { node: NodeId(u64::MAX - 1), data: true }, Asked { node: NodeId(7), data: false }] {
            let (mut caller, mut relay) = tokio::io::duplex(64);
            let answer = async {
                assert_eq!(Asked::read(&mut relay).await.unwrap(), asked);
                refuse(relay, Answer::Full).await;
            };
            let (told, ()) = tokio::join!(ask(&mut caller, asked), answer);
            assert_eq!(told.unwrap_err().to_string(), "the relay has too many connections");
        }
    }
}
