//! The handshakes that turn a socket into a client's stream: TLS, then WebSocket, as the listener requires.

use std::io;
use std::sync::Arc;

use rookery_broker::budgets::Charge;
use rookery_broker::core::Transport;
use rookery_broker::tls::TlsStream;
use rookery_broker::transport::{Incoming, Movable};
use rustls::HandshakeKind;

use super::Failure;
use super::lost::Lost;
use super::naming::Names;
use super::records::{Hello, read_hello, wanted_size};
use super::tls::ClientTls;
use super::visit::{Stream, Visit};
use super::websocket::{Request, accept, request};

/// A connection that is ready for its worker.
pub(super) struct Arrived {
    pub incoming: Incoming,
    /// Whether the client resumed an earlier TLS session.
    pub resumed: bool,
}

impl Arrived {
    /// A connection over plain TCP, which needs no handshake.
    pub fn tcp(socket: Movable) -> Self {
        Self { incoming: Incoming::Tcp(Box::new(socket)), resumed: false }
    }
}

/// A connection whose handshakes are done.
pub(super) enum Shaken {
    Mqtt(Arrived),
    Http(Visit),
}

/// Reads the ClientHello, if `transport` has one. Adds its server name to `names`.
pub(super) async fn hello(transport: Transport, socket: &mut Movable, names: &mut Names) -> Result<Hello, Lost> {
    if !matches!(transport, Transport::Tls | Transport::Wss) {
        return Ok(Hello::default());
    }
    let (name, read) = read_hello(socket).await.map_err(|error| fault(&error))?;
    names.own = name;
    Ok(read)
}

/// Performs the handshakes that `transport` requires. A request for one of `http_paths` becomes a [`Visit`]. Adds
/// the client's host name to `names`.
pub(super) async fn shake(
    transport: Transport,
    mut socket: Movable,
    hello: Hello,
    tls: Option<&ClientTls>,
    http_paths: &[&str],
    names: &mut Names,
) -> Result<Shaken, Lost> {
    socket.attach().map_err(|_| Failure::Gone)?;
    let charge = socket.charge().ok_or(Failure::Gone)?.clone();
    match transport {
        Transport::Tcp | Transport::Http => Ok(Shaken::Mqtt(Arrived::tcp(socket))),
        Transport::Tls => {
            let stream = secure(transport, socket, hello, tls, names).await?;
            let resumed = resumed(&stream);
            Ok(Shaken::Mqtt(Arrived { incoming: Incoming::Tls(Box::new(stream)), resumed }))
        }
        Transport::Ws => {
            let request = request(&mut socket, None, http_paths).await?;
            route(Stream::Plain(socket), request, charge, names).await
        }
        Transport::Wss => {
            let mut stream = secure(transport, socket, hello, tls, names).await?;
            let request = request(&mut stream, names.own.clone(), http_paths).await?;
            route(Stream::Secure(Box::new(stream)), request, charge, names).await
        }
    }
}

/// As [`shake`], for a connection that an HTTP server has returned with the whole head of a request. That request may be
/// from another tenant, so `charge` replaces the connection's previous charge.
pub(super) async fn shake_again(
    mut visit: Visit,
    charge: Charge,
    http_paths: &[&str],
    names: &mut Names,
) -> Result<Shaken, Lost> {
    visit.set_charge(charge.clone());
    visit.attach().map_err(|_| Failure::Gone)?;
    let (stream, read) = visit.into_parts();
    charge.received(read.len()).map_err(|_| Failure::Gone)?;
    let request = match request(&mut &read[..], names.own.clone(), http_paths).await? {
        Request::Http(_) => Request::Http(read.into()),
        mqtt @ Request::Mqtt(_) => mqtt,
    };
    route(stream, request, charge, names).await
}

async fn route(stream: Stream, request: Request, charge: Charge, names: &mut Names) -> Result<Shaken, Lost> {
    let answer = match request {
        Request::Mqtt(answer) => answer,
        Request::Http(read) => return Ok(Shaken::Http(Visit::new(stream, read, charge).map_err(|_| Failure::Gone)?)),
    };
    Ok(Shaken::Mqtt(match stream {
        Stream::Plain(socket) => {
            let (stream, server_name) = accept(socket, answer, &charge).await?;
            names.own = server_name;
            Arrived { incoming: Incoming::Ws(Box::new(stream)), resumed: false }
        }
        Stream::Secure(stream) => {
            let resumed = resumed(&stream);
            let (stream, server_name) = accept(stream, answer, &charge).await?;
            names.own = server_name;
            Arrived { incoming: Incoming::Wss(Box::new(stream)), resumed }
        }
    }))
}

async fn secure(
    transport: Transport,
    socket: Movable,
    hello: Hello,
    tls: Option<&ClientTls>,
    names: &Names,
) -> Result<TlsStream<Movable>, Lost> {
    let tls = tls.ok_or(Failure::Tls)?;
    let mut config = tls.config(transport, names.chosen().as_deref(), hello.groups);
    if let record_bytes @ Some(_) = wanted_size(&hello.bytes) {
        Arc::make_mut(&mut config).max_fragment_size = record_bytes;
    }
    let unsent = socket.charge().ok_or(Failure::Gone)?.unsent_records();
    TlsStream::accept(socket, config, hello.bytes, unsent).await.map_err(|error| fault(&error))
}

fn resumed(stream: &TlsStream<Movable>) -> bool {
    stream.state().handshake_kind() == Some(HandshakeKind::Resumed)
}

fn fault(error: &io::Error) -> Lost {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::NoApplicationProtocol) => Failure::Alpn.into(),
        Some(error) => Lost::Tls(error.clone()),
        None => Failure::Gone.into(),
    }
}
