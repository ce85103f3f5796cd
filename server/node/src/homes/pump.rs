//! Copies bytes between a stream of a tunnel and a socket: that of the client, or that of the worker at the home.

use std::future::poll_fn;
use std::io;
use std::task::ready;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use rookery_broker::core::{OutBuffer, Settings, Watch};
use rookery_broker::mqtt::codec::{MAX_PACKET, split};
use rookery_broker::transport::{Incoming, Read};
use tokio::time::{sleep, timeout};

use super::tunnel::{End, FRAME_BYTES, Stream};

/// A connection ends if the other end takes nothing for this long. Meanwhile nobody would notice that the socket is gone.
const STALLED: Duration = Duration::from_mins(5);
/// See [`Socket::closed_by_worker`].
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A socket that one task reads and writes at the same time.
pub(super) struct Socket {
    incoming: Mutex<Incoming>,
    output: Mutex<Output>,
}

#[derive(Default)]
struct Output {
    waiting: OutBuffer,
    has_begun: bool,
}

/// How much of these bytes may be written now.
pub(super) type Framing = fn(&[u8]) -> usize;

/// Only whole packets, so that the proxy can add a DISCONNECT, and WebSocket messages can end with a packet.
pub(super) fn whole_packets(bytes: &[u8]) -> usize {
    let mut end = 0;
    while let Ok(Some(frame)) = split(&bytes[end..], MAX_PACKET) {
        end += frame.total;
    }
    end
}

impl Socket {
    pub fn new(incoming: Incoming) -> Self {
        Self { incoming: Mutex::new(incoming), output: Mutex::default() }
    }

    pub fn into_incoming(self) -> Incoming {
        self.incoming.into_inner()
    }

    /// Lets the kernel or WebSocket pings find a dead client, as a worker does. `keep_alive` is in seconds.
    pub fn watch(&self, keep_alive: u16, settings: &Settings) {
        let mut incoming = self.incoming.lock();
        if let Watch::Socket(patience) = Watch::of(keep_alive > 0, settings) {
            // Some containers have no such option, which is no reason to refuse the connection.
            let _ = incoming.probe(patience);
        }
        incoming.start_pings(keep_alive);
    }

    /// Whether anything was written.
    pub fn has_begun(&self) -> bool {
        self.output.lock().has_begun
    }

    /// Returns when the socket has no more to read.
    pub async fn copy_to(&self, stream: &Stream) {
        while let Some(bytes) = self.read().await {
            tokio::select! {
                biased;
                () = stream.write(bytes) => {}
                _ = async { timeout(STALLED, self.closed_by_worker()).await } => return,
            }
        }
    }

    /// Resolves soon after a worker has dropped its end, even if bytes are left to read.
    async fn closed_by_worker(&self) {
        loop {
            sleep(LOOK_EVERY).await;
            if let Incoming::Local(pipe) = &*self.incoming.lock()
                && pipe.is_closed()
            {
                return;
            }
        }
    }

    /// Returns when the stream has ended, and all that it brought is written.
    pub async fn copy_from(&self, stream: &Stream, framing: Framing) -> End {
        let mut unwritten = BytesMut::new();
        loop {
            match stream.read().await {
                Ok(bytes) => unwritten.unsplit(bytes),
                Err(end) => return end,
            }
            let length = framing(&unwritten);
            if length > 0 {
                // The copy lets an idle connection keep no buffer.
                let rest = BytesMut::from(&unwritten[length..]);
                // If the socket is gone, `copy_to` notices that after it has read the rest.
                let _ = self.write(std::mem::replace(&mut unwritten, rest).split_to(length).freeze()).await;
                stream.release(length);
            }
        }
    }

    /// Writes `bytes`, after the rest of a write that was cancelled.
    pub async fn write(&self, bytes: Bytes) -> io::Result<()> {
        {
            let mut output = self.output.lock();
            output.has_begun = true;
            output.waiting.share(bytes);
        }
        let written = poll_fn(|cx| self.incoming.lock().poll_write(cx, &mut self.output.lock().waiting)).await;
        self.output.lock().waiting = OutBuffer::default();
        written
    }

    /// Tells the other side that nothing more comes.
    pub async fn shut_down(&self) {
        let _ = poll_fn(|cx| self.incoming.lock().poll_shutdown(cx)).await;
    }

    /// The next bytes; `None` at the end.
    pub async fn read(&self) -> Option<Bytes> {
        poll_fn(|cx| {
            self.incoming.lock().poll_pings(cx);
            let mut buffer = [0; FRAME_BYTES];
            std::task::Poll::Ready(match ready!(self.incoming.lock().poll_read(cx, &mut buffer)) {
                Ok(Read::Filled(length)) => Some(Bytes::copy_from_slice(&buffer[..length])),
                Ok(Read::Message(bytes)) => Some(bytes),
                Ok(Read::End | Read::Offence(_)) | Err(_) => None,
            })
        })
        .await
    }
}
