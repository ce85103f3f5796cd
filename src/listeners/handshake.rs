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
use super::websocket::websocket;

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

/// Performs the handshakes that `transport` requires.
pub(super) async fn shake(transport: Transport, socket: Movable, tls: Option<&ClientTls>) -> Result<Arrived, Failure> {
    Ok(match transport {
        Transport::Tcp | Transport::Http => Arrived::tcp(socket),
        Transport::Tls => {
            let (stream, server_name) = secure(transport, socket, tls).await?;
            let resumed = resumed(&stream);
            Arrived { incoming: Incoming::Tls(Box::new(stream)), server_name, resumed }
        }
        Transport::Ws => {
            let (stream, server_name) = websocket(socket, None).await?;
            Arrived { incoming: Incoming::Ws(Box::new(stream)), server_name, resumed: false }
        }
        Transport::Wss => {
            let (stream, server_name) = secure(transport, socket, tls).await?;
            let resumed = resumed(&stream);
            let (stream, server_name) = websocket(stream, server_name).await?;
            Arrived { incoming: Incoming::Wss(Box::new(stream)), server_name, resumed }
        }
    })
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
