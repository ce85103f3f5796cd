//! A connection in the hot loop: a non-blocking socket with its buffers.

use std::io::{ErrorKind, Read, Write};
use std::os::fd::AsRawFd;

use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};
use rookery_broker::mqtt::codec::{ReasonCode, Version};

use super::BenchError;
use super::setup::Link;
use super::stream::Stream;
use super::wire::{Seen, scan};

/// Size of the read buffer, which all connections of the loop share. Packets are scanned where they are in it.
pub(super) const SCRATCH_BYTES: usize = 256 << 10;

/// A connection.
pub(super) struct Conn {
    stream: Stream,
    server: String,
    client_id: String,
    rest: Vec<u8>,
    /// Whether `rest` is known to have no whole packet.
    is_scanned: bool,
    pub(super) out: Vec<u8>,
    written: usize,
    /// The socket accepted no more bytes. It will report when it does again.
    blocked: bool,
}

impl Conn {
    /// Takes over a connection that is set up.
    pub(super) fn new(link: Link, registry: &Registry, token: Token) -> Result<Self, BenchError> {
        let tcp = link.stream.tcp();
        tcp.set_nonblocking(true)?;
        registry.register(&mut SourceFd(&tcp.as_raw_fd()), token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Self::of(link))
    }

    /// Ends a connection. It keeps its place in the loop, where nothing happens to it.
    pub(super) fn left(mut link: Link) -> Self {
        link.leave();
        link.await_close();
        Self::of(link)
    }

    fn of(link: Link) -> Self {
        let (rest, stream) = (link.rest(), link.stream);
        let (server, client_id, is_scanned) = (link.server, link.client_id, rest.is_empty());
        Self { stream, server, client_id, rest, is_scanned, out: Vec::new(), written: 0, blocked: false }
    }

    /// Reads until the socket is empty, and passes on every packet. Calls `before` once for each read, before its
    /// packets.
    pub(super) fn read(
        &mut self,
        scratch: &mut [u8],
        version: Version,
        mut before: impl FnMut(),
        mut on: impl FnMut(Seen, &mut Vec<u8>) -> Result<(), String>,
    ) -> Result<(), BenchError> {
        loop {
            let kept = self.rest.len();
            scratch[..kept].copy_from_slice(&self.rest);
            let end = match self.stream.read(&mut scratch[kept..]) {
                Ok(0) => return Err(self.closed(None)),
                Ok(read) => kept + read,
                Err(error) if error.kind() == ErrorKind::WouldBlock && self.is_scanned => return Ok(()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => kept,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(_) => return Err(self.closed(None)),
            };
            self.is_scanned = true;
            before();
            let mut at = 0;
            while let Some((seen, len)) =
                scan(&scratch[at..end], version).map_err(|error| self.protocol(error.to_string()))?
            {
                at += len;
                if let Seen::Disconnect(code) = seen {
                    return Err(self.closed(ReasonCode::from_u8(code)));
                }
                on(seen, &mut self.out).map_err(|what| self.protocol(what))?;
            }
            self.rest.clear();
            self.rest.extend_from_slice(&scratch[at..end]);
            // The read did not fill the buffer, so the socket is empty (epoll(7)). Later bytes cause a new event.
            if end < scratch.len() && self.stream.is_plain() {
                return Ok(());
            }
        }
    }

    /// Writes what is buffered. Returns whether everything was written.
    pub(super) fn flush(&mut self) -> Result<bool, BenchError> {
        self.blocked = match self.write_out() {
            Ok(()) => false,
            Err(error) if error.kind() == ErrorKind::WouldBlock => true,
            Err(_) => return Err(self.closed(None)),
        };
        Ok(!self.blocked)
    }

    fn write_out(&mut self) -> std::io::Result<()> {
        while self.written < self.out.len() {
            self.written += self.stream.write(&self.out[self.written..])?;
        }
        self.stream.flush()?;
        self.out.clear();
        self.written = 0;
        Ok(())
    }

    /// Whether nothing waits to be written.
    pub(super) fn is_flushed(&self) -> bool {
        self.out.is_empty()
    }

    /// Whether the socket accepted no more bytes at the last write.
    pub(super) fn is_blocked(&self) -> bool {
        self.blocked
    }

    /// Sends a DISCONNECT if the socket accepts it.
    pub(super) fn end(&mut self) {
        self.out.extend_from_slice(&[0xe0, 0]);
        // The run is over, so it does not matter whether the server reads it.
        let _ = self.flush();
    }

    fn closed(&self, reason: Option<ReasonCode>) -> BenchError {
        BenchError::Closed { server: self.server.clone(), client: self.client_id.clone(), reason }
    }

    fn protocol(&self, what: String) -> BenchError {
        BenchError::Protocol { server: self.server.clone(), what }
    }
}
