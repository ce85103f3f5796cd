//! The server's end of a client's TLS connection.
//!
//! The stream of `tokio_rustls` keeps a buffer of 4 KiB for each connection, and reads no more than that in one system call.
//! Here, all connections of a thread share one buffer.

mod records;
mod unsent;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use rustls::{CommonState, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use self::records::Records;
pub use self::unsent::UnsentRecords;
use self::unsent::{Part, SHORT_WRITE_BYTES};
use crate::rare::Rare;

/// Most bytes in one read, and most plain bytes in one write.
const MOST_BYTES: usize = 64 << 10;
/// A read asks for this many bytes beyond the end of an unfinished record, even if the caller wants fewer.
const READ_AHEAD_BYTES: usize = 2 << 10;
/// Room for the last record's overhead, an alert and a key update, bytes.
const SPARE_BYTES: usize = 1 << 10;

/// Lends the thread's buffer, with at least so many bytes. A thread that only performs handshakes needs few.
fn with_buffer<T>(bytes: usize, work: impl FnOnce(&mut [u8]) -> T) -> T {
    thread_local! {
        static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    }
    BUFFER.with_borrow_mut(|buffer| {
        buffer.resize(bytes.max(buffer.len()), 0);
        work(buffer)
    })
}

/// TLS over `S`. What is written may need a flush.
pub struct TlsStream<S> {
    socket: S,
    records: Records,
    unsent: Part,
    /// Plain bytes for which the caller had no room.
    unread: Rare<VecDeque<u8>>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> TlsStream<S> {
    /// Performs the handshake. `read`: the bytes that the client has sent so far.
    ///
    /// # Errors
    /// The client is gone, or is refused with the [`rustls::Error`] inside.
    pub async fn accept(
        socket: S,
        config: Arc<ServerConfig>,
        mut read: Vec<u8>,
        unsent: Arc<UnsentRecords>,
    ) -> io::Result<Self> {
        let records = Records::new(config).map_err(invalid)?;
        let mut stream = Self { socket, records, unsent: Part::of(unsent), unread: Rare::default() };
        stream.records.receive(&mut read, |plain| stream.unread.made().extend(plain));
        drop(read);
        loop {
            let sent = poll_fn(|cx| stream.poll_unsent(cx)).await;
            match &stream.records.end {
                Some(Err(error)) => return Err(invalid(rustls::Error::clone(error))),
                _ if !stream.state().is_handshaking() => return sent.map(|()| stream),
                Some(Ok(())) => return Err(io::ErrorKind::UnexpectedEof.into()),
                None => sent?,
            }
            poll_fn(|cx| stream.poll_records(cx, &mut ReadBuf::new(&mut []))).await?;
        }
    }

    /// What the handshake has agreed on.
    pub fn state(&self) -> &CommonState {
        self.records.state()
    }

    /// The memory of an unfinished record, and of plain bytes that the caller has yet to take.
    pub fn input_bytes(&self) -> usize {
        self.records.unfinished() + self.unread.capacity()
    }

    /// The socket.
    pub fn get_mut(&mut self) -> &mut S {
        &mut self.socket
    }

    /// Answers the client's close_notify, if it has sent one and the socket has room (RFC 5246 §7.2.1).
    pub fn answer_close(&mut self) {
        if matches!(self.records.end, Some(Ok(()))) {
            _ = Pin::new(self).poll_shutdown(&mut Context::from_waker(Waker::noop()));
        }
    }

    /// Reads from the socket once.
    fn poll_records(&mut self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let at = self.records.unfinished();
        let most = into.remaining().max(self.records.missing() + READ_AHEAD_BYTES).min(MOST_BYTES);
        with_buffer(at + most, |buffer| {
            let mut fresh = ReadBuf::new(&mut buffer[at..at + most]);
            ready!(Pin::new(&mut self.socket).poll_read(cx, &mut fresh))?;
            let read @ 1.. = fresh.filled().len() else { return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())) };
            self.records.receive(&mut buffer[..at + read], |plain| {
                let (now, later) = plain.split_at(plain.len().min(into.remaining()));
                into.put_slice(now);
                if !later.is_empty() {
                    self.unread.made().extend(later);
                }
            });
            Poll::Ready(Ok(()))
        })
    }

    fn poll_unsent(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let unsent = &mut self.records.unsent;
        let written = write_some(&mut self.socket, cx, unsent)?;
        if written > 0 {
            *unsent = unsent[written..].to_vec();
            self.unsent.set(unsent.len());
        }
        if unsent.is_empty() { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    /// Most plain bytes in the next write.
    fn write_limit(&self) -> usize {
        if self.unsent.needs_short_writes() { SHORT_WRITE_BYTES } else { MOST_BYTES }
    }

    /// Sends the records of `plain`, see [`Records::encrypt`]. Nothing may be unsent.
    fn send(&mut self, cx: &mut Context<'_>, plain: Option<&[u8]>) -> io::Result<()> {
        // The overhead of the smallest records adds a half.
        with_buffer(2 * plain.map_or(0, <[u8]>::len) + SPARE_BYTES, |buffer| {
            let end = self.records.encrypt(plain, buffer)?;
            let written = write_some(&mut self.socket, cx, &buffer[..end])?;
            self.records.unsent = buffer[written..end].to_vec();
            self.unsent.set(end - written);
            Ok(())
        })
    }
}

/// Writes until the socket is full. Returns how many bytes it took.
fn write_some(socket: &mut (impl AsyncWrite + Unpin), cx: &mut Context<'_>, bytes: &[u8]) -> io::Result<usize> {
    let mut written = 0;
    while written < bytes.len() {
        match Pin::new(&mut *socket).poll_write(cx, &bytes[written..])? {
            Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
            Poll::Ready(more) => written += more,
            Poll::Pending => break,
        }
    }
    Ok(written)
}

fn invalid(error: rustls::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let room = into.remaining();
        if let Some(unread) = self.unread.existing() {
            let count = room.min(unread.len());
            into.put_slice(&unread.make_contiguous()[..count]);
            unread.drain(..count);
            if unread.is_empty() {
                self.unread = Rare::default();
            }
        }
        while room > 0 && into.remaining() == room {
            if let Some(end) = self.records.end.clone() {
                // The alert is sent if the socket has room.
                return Poll::Ready(end.map_err(|error| invalid(*error)).inspect_err(|_| _ = self.poll_unsent(cx)));
            }
            ready!(self.poll_records(cx, into))?;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_unsent(cx))?;
        let taken = bytes.len().min(self.write_limit());
        Poll::Ready(self.send(cx, Some(&bytes[..taken])).map(|()| taken))
    }

    /// Joins the slices, so that a payload shares a record with its header. u8-mqtt stalls after a packet that comes in parts.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        all: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_unsent(cx))?;
        let most = self.write_limit();
        let mut joined = Vec::with_capacity(most.min(all.iter().map(|slice| slice.len()).sum()));
        for slice in all {
            joined.extend_from_slice(&slice[..slice.len().min(most - joined.len())]);
        }
        self.poll_write(cx, &joined)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_unsent(cx))?;
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_unsent(cx))?;
        // rustls makes the closing record only once.
        self.send(cx, None)?;
        ready!(self.poll_unsent(cx))?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
