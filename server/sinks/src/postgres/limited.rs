//! Limits what a server can send on one connection, because `tokio_postgres` buffers messages of any size.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::Socket;

/// A healthy connection reaches this after thousands of batches, and is then replaced.
const MAX_READ_BYTES: usize = 4 << 20;

pub(super) struct Limited {
    socket: Box<dyn Socket>,
    read: usize,
    /// The bytes written since the last read.
    request: usize,
    /// Raises the limit, because an error may quote a value of the request.
    largest_request: usize,
}

impl Limited {
    pub(super) fn new(socket: Box<dyn Socket>) -> Self {
        Self { socket, read: 0, request: 0, largest_request: 0 }
    }
}

impl AsyncRead for Limited {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.read > MAX_READ_BYTES + self.largest_request {
            return Poll::Ready(Err(io::Error::other(format!("it sent more than {} MiB", MAX_READ_BYTES >> 20))));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        self.read += buffer.filled().len() - before;
        self.request = 0;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Limited {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.socket).poll_write(cx, bytes))?;
        self.request += written;
        self.largest_request = self.largest_request.max(self.request);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
