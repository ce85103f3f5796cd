//! The handshakes that turn a socket into a client's stream: TLS, then WebSocket, as the listener requires.

use std::io;
use std::sync::Arc;

use rookery_broker::core::Transport;
use rookery_broker::transport::{Incoming, Movable};
use rustls::HandshakeKind;
use rustls::server::Acceptor;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::Failure;
use super::tls::ClientTls;
use super::visit::{Stream, Visit};
use super::websocket::{Request, accept, request};

/// A connection that is ready for its worker.
pub(super) struct Arrived {
    pub incoming: Incoming,
    /// The host name that the client used, from TLS or HTTP; lower case, without a port.
    pub server_name: Option<Arc<str>>,
    /// Whether the client resumed an earlier TLS session.
    pub resumed: bool,
}

impl Arrived {
    /// A connection over plain TCP, which needs no handshake.
    pub fn tcp(socket: Movable) -> Self {
        Self { incoming: Incoming::Tcp(socket), server_name: None, resumed: false }
    }
}

/// A connection whose handshakes are done.
pub(super) enum Shaken {
    Mqtt(Arrived),
    Hub(Visit),
}

/// Performs the handshakes that `transport` requires. With `hubs`, a request for a hub is left to them.
pub(super) async fn shake(
    transport: Transport,
    mut socket: Movable,
    tls: Option<&ClientTls>,
    hubs: bool,
) -> Result<Shaken, Failure> {
    let charge = socket.charge().ok_or(Failure::Gone)?.clone();
    let visit = |stream, read| Visit::new(stream, read, charge.clone()).map(Shaken::Hub).map_err(|_| Failure::Gone);
    Ok(Shaken::Mqtt(match transport {
        Transport::Tcp | Transport::Http => Arrived::tcp(socket),
        Transport::Tls => {
            let (stream, server_name) = secure(transport, socket, tls).await?;
            let resumed = resumed(&stream);
            Arrived { incoming: Incoming::Tls(Box::new(stream)), server_name, resumed }
        }
        Transport::Ws => {
            let (stream, server_name) = match request(&mut socket, None, hubs).await? {
                Request::Mqtt(answer) => accept(socket, answer, &charge).await?,
                Request::Hub(read) => return visit(Stream::Plain(socket), read),
            };
            Arrived { incoming: Incoming::Ws(Box::new(stream)), server_name, resumed: false }
        }
        Transport::Wss => {
            let (mut stream, server_name) = secure(transport, socket, tls).await?;
            let resumed = resumed(&stream);
            let (stream, server_name) = match request(&mut stream, server_name, hubs).await? {
                Request::Mqtt(answer) => accept(stream, answer, &charge).await?,
                Request::Hub(read) => return visit(Stream::Secure(Box::new(stream)), read),
            };
            Arrived { incoming: Incoming::Wss(Box::new(stream)), server_name, resumed }
        }
    }))
}

async fn secure(
    transport: Transport,
    socket: Movable,
    tls: Option<&ClientTls>,
) -> Result<(TlsStream<Movable>, Option<Arc<str>>), Failure> {
    let tls = tls.ok_or(Failure::Tls)?;
    let begun = LazyConfigAcceptor::new(Acceptor::default(), socket).await.map_err(|error| fault(&error))?;
    let config = tls.config(transport, begun.client_hello().server_name());
    let stream = begun.into_stream(config).await.map_err(|error| fault(&error))?;
    let server_name = stream.get_ref().1.server_name().map(|name| name.to_ascii_lowercase().into());
    Ok((stream, server_name))
}

fn resumed(stream: &TlsStream<Movable>) -> bool {
    stream.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed)
}

fn fault(error: &io::Error) -> Failure {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::NoApplicationProtocol) => Failure::Alpn,
        Some(_) => Failure::Tls,
        None => Failure::Gone,
    }
}
