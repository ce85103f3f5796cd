//! Returns a connection to its listener when a request on it is for another server. Proxies reuse one connection for
//! hubs, ingests and the WebSockets of MQTT.
//!
//! No read goes past the end of a request's head. So when the HTTP library has parsed a head, it holds nothing else, and
//! the next server can get the whole request. Only that library decides where a request begins.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::HttpBody;
use axum::http::Request;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Visit;
use super::upgrade::{HTTP_PATHS, HUB_PATHS};

/// The server must drop the connection without a response.
#[derive(Debug, thiserror::Error)]
#[error("the request is for another server on this port")]
pub struct Rerouted;

/// The server's handle for a [`Reroutable`].
pub struct Rerouter {
    own_paths: &'static [&'static str],
    reading: Arc<Mutex<Reading>>,
}

/// A connection that returns to its listener when it is dropped after [`Rerouted`].
pub struct Reroutable {
    /// `None` only during the drop.
    visit: Option<Visit>,
    /// `None` once the connection has outlived its HTTP server, as a WebSocket.
    reading: Option<Arc<Mutex<Reading>>>,
    is_flushed: bool,
}

#[derive(Default)]
struct Reading {
    /// The unread bytes of a body whose length is known.
    body_bytes: usize,
    is_line_empty: bool,
    /// The head of the request for another server.
    foreign_head: Option<Vec<u8>>,
}

impl Reading {
    /// How many of the next `bytes` the server may get: up to the first empty line.
    fn advance(&mut self, bytes: &[u8]) -> usize {
        let body = self.body_bytes.min(bytes.len());
        self.body_bytes -= body;
        for (at, byte) in bytes.iter().enumerate().skip(body) {
            match byte {
                b'\n' if self.is_line_empty => return at + 1,
                b'\r' => {}
                _ => self.is_line_empty = *byte == b'\n',
            }
        }
        bytes.len()
    }
}

impl Rerouter {
    /// Must be called for each request as soon as it is parsed, not in the future of its response.
    ///
    /// # Errors
    /// The request is for another server.
    pub fn check(&self, request: &Request<impl HttpBody>) -> Result<(), Rerouted> {
        let mut reading = self.reading.lock();
        if !self.own_paths.iter().any(|path| request.uri().path().starts_with(path)) {
            reading.foreign_head = Some(head_of(request));
            return Err(Rerouted);
        }
        reading.body_bytes = request.body().size_hint().exact().and_then(|it| it.try_into().ok()).unwrap_or(0);
        Ok(())
    }
}

fn head_of<B>(request: &Request<B>) -> Vec<u8> {
    let target = request.uri().path_and_query().map_or("/", |it| it.as_str());
    let mut head = format!("{} {target} {:?}\r\n", request.method(), request.version()).into_bytes();
    for (name, value) in request.headers() {
        head.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    head.extend(b"\r\n");
    head
}

impl Reroutable {
    pub fn new(visit: Visit) -> (Self, Rerouter) {
        let own_paths = if visit.is_for_hub() { HUB_PATHS } else { HTTP_PATHS };
        let rerouter = Rerouter { own_paths, reading: Arc::default() };
        (Self { visit: Some(visit), reading: Some(rerouter.reading.clone()), is_flushed: true }, rerouter)
    }

    fn visit(&mut self) -> io::Result<Pin<&mut Visit>> {
        self.visit.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl AsyncRead for Reroutable {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.reading.take_if(|reading| Arc::strong_count(reading) == 1);
        let Self { visit: Some(visit), reading: Some(reading), .. } = &mut *self else {
            return self.visit()?.poll_read(cx, buf);
        };
        let mut reading = reading.lock();
        if reading.foreign_head.is_some() {
            // The server needs no wake-up, because it fails with `Rerouted` next.
            return Poll::Pending;
        }
        visit.poll_read_part(cx, buf, |bytes| reading.advance(bytes))
    }
}

impl AsyncWrite for Reroutable {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.is_flushed = false;
        self.visit()?.poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.visit()?.poll_flush(cx))?;
        self.is_flushed = true;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.visit()?.poll_shutdown(cx)
    }
}

impl Drop for Reroutable {
    fn drop(&mut self) {
        // With pipelining, a part of the previous response may be lost. No other response must follow that.
        if self.is_flushed
            && let Some(head) = self.reading.as_ref().and_then(|it| it.lock().foreign_head.take())
            && let Some(mut visit) = self.visit.take()
        {
            visit.unread(head);
            visit.return_to_listener();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_ends_with_the_head_however_it_arrives() {
        for head in ["GET / HTTP/1.1\r\na: b\r\n\r\n", "GET / HTTP/1.1\na: b\n\n"] {
            let bytes = format!("\n\n\n{head}body").into_bytes();
            for at in 0..3 + head.len() {
                let mut reading = Reading { body_bytes: 3, ..Reading::default() };
                assert_eq!(reading.advance(&bytes[..at]), at);
                assert_eq!(at + reading.advance(&bytes[at..]), 3 + head.len());
            }
        }
    }
}
