//! Counts what a connection of the API holds: bytes that were read, requests in progress, and answers that the client has
//! not taken.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{Request, Version};
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use rookery_broker::budgets::{Hold, NoMemory};
use rookery_edge::read_buffer::ReadBuffer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::api::connections::Connection;

/// Largest head of a request over HTTP/1.1, and most bytes that are read ahead. A URL may have 64 KiB.
pub(super) const HEAD_BYTES: usize = 128 << 10;
/// Most bytes of bodies that a client may send ahead over HTTP/2, for all its requests together.
pub(super) const WINDOW_BYTES: usize = 1 << 20;
/// What a request takes besides its head and its body, bytes.
const REQUEST_BYTES: usize = 2 << 10;
/// What a header, or a parameter of the URL, takes besides its text, bytes.
const FIELD_BYTES: usize = 128;

/// A connection, and what was read from it.
pub(super) struct Usage {
    connection: Arc<Connection>,
    /// For HTTP/2: the bytes that were read since it last had no request. They may wait in the library.
    ahead: Mutex<Option<(usize, Hold)>>,
    /// For HTTP/1.1.
    read_buffer: ReadBuffer,
}

impl Usage {
    pub fn new(connection: Connection) -> Arc<Self> {
        let read_buffer = ReadBuffer::new(connection.charge(), HEAD_BYTES);
        Arc::new(Self { connection: Arc::new(connection), ahead: Mutex::default(), read_buffer })
    }

    pub fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    /// A request begins.
    pub fn begin(self: &Arc<Self>, version: Version) -> Open {
        let charge = self.connection.charge();
        if version == Version::HTTP_2 {
            self.ahead.lock().get_or_insert_with(|| (0, charge.hold()));
        }
        self.connection.begin_request();
        Open { usage: self.clone(), hold: charge.hold().into() }
    }

    fn read(&self, bytes: usize) -> Result<(), NoMemory> {
        self.connection.charge().received(bytes)?;
        let Some((ahead, hold)) = &mut *self.ahead.lock() else { return Ok(()) };
        *ahead = WINDOW_BYTES.min(*ahead + bytes);
        hold.resize(*ahead)
    }
}

/// A request in progress.
pub(super) struct Open {
    usage: Arc<Usage>,
    hold: Mutex<Hold>,
}

impl Open {
    pub fn connection(&self) -> &Arc<Connection> {
        &self.usage.connection
    }

    pub fn read_buffer(&self) -> &ReadBuffer {
        &self.usage.read_buffer
    }

    /// Takes the memory for a head and a body with so many bytes together.
    pub fn hold(&self, bytes: usize) -> Result<(), NoMemory> {
        self.hold.lock().resize(REQUEST_BYTES + bytes)
    }

    /// The same body. The request is in progress until the socket has taken all of it.
    pub fn until_sent(self: Arc<Self>, body: Body) -> Body {
        Body::new(Answer { body, open: self })
    }
}

/// The memory that the head of `request` takes.
pub(super) fn head_bytes<B>(request: &Request<B>) -> usize {
    let url = request.uri().path_and_query().map_or("", |url| url.as_str());
    let headers = request.headers().iter().map(|(name, value)| FIELD_BYTES + name.as_str().len() + value.len());
    2 * url.len() + FIELD_BYTES * url.matches('&').count() + headers.sum::<usize>()
}

impl Drop for Open {
    fn drop(&mut self) {
        if self.usage.connection.end_request()
            && let Some((ahead, hold)) = &mut *self.usage.ahead.lock()
        {
            *ahead = 0;
            hold.force(0);
        }
    }
}

struct Answer {
    body: Body,
    open: Arc<Open>,
}

/// A part of an answer. The library may keep it long after the body has ended.
struct Part {
    bytes: Bytes,
    _hold: Hold,
    _open: Arc<Open>,
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl HttpBody for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        let counted = |bytes: Bytes| {
            let mut hold = self.open.connection().charge().hold();
            hold.force(bytes.len());
            Bytes::from_owner(Part { bytes, _hold: hold, _open: self.open.clone() })
        };
        Poll::Ready(frame.map(|frame| frame.map(|frame| frame.map_data(counted))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A socket whose reads fail once they do not fit into the budget.
pub(super) struct Metered {
    socket: TcpStream,
    usage: Arc<Usage>,
}

impl Metered {
    pub fn new(socket: TcpStream, usage: Arc<Usage>) -> Self {
        Self { socket, usage }
    }
}

impl AsyncRead for Metered {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buf))?;
        Poll::Ready(Ok(self.usage.read(buf.filled().len() - before)?))
    }
}

impl AsyncWrite for Metered {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
