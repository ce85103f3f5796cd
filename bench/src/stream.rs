//! A byte stream over TCP, TLS or WebSocket, without a runtime. Its socket blocks at first, and may be told not to.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use rookery_broker::transport::to_io;
use rookery_edge::client::{ServerUrl, Trust, loopback_name, tls_config, websocket_request};
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};
use tokio_tungstenite::tungstenite::client::client_with_config;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{Message, WebSocket};

use super::{BenchError, BenchOptions};

/// Time limit for one answer of the server.
const ANSWER: Duration = Duration::from_secs(30);
/// Most bytes in one WebSocket message to the server.
const MESSAGE_BYTES: usize = 64 << 10;
/// The read buffer of each WebSocket.
const READ_BYTES: usize = 16 << 10;

/// A server, and how to reach it. Cheap to clone.
#[derive(Clone)]
pub(super) struct Server {
    /// `host:port`.
    pub(super) address: Arc<str>,
    url: Option<Arc<ServerUrl>>,
    tls: Option<Arc<ClientConfig>>,
}

impl Server {
    /// The servers that the options name.
    pub(super) fn all(options: &BenchOptions) -> Result<Vec<Self>, BenchError> {
        let url = options.url.clone().map(Arc::new);
        // Each server has its own TLS sessions.
        let tls = || {
            let trust = options.ca.clone().map_or(Trust::System, Trust::CaFile);
            let mut config = tls_config(&trust, None).map_err(|error| BenchError::Options(error.to_string()))?;
            if options.full_handshakes {
                config.resumption = Resumption::disabled();
            }
            Ok::<_, BenchError>(Arc::new(config))
        };
        let server = |address: String| {
            Ok(Self { address: address.into(), url: url.clone(), tls: options.has_tls().then(tls).transpose()? })
        };
        options.addresses().into_iter().map(server).collect()
    }

    /// Connects, and performs the handshakes.
    pub(super) fn dial(&self) -> io::Result<Stream> {
        let mut tcp = TcpStream::connect(loopback_name(&self.address))?;
        tcp.set_nodelay(true)?;
        tcp.set_read_timeout(Some(ANSWER))?;
        let mut tls = None;
        if let Some((url, config)) = self.url.as_ref().zip(self.tls.clone()) {
            let name = ServerName::try_from(url.host.clone()).map_err(io::Error::other)?;
            tls.insert(Box::new(ClientConnection::new(config, name).map_err(io::Error::other)?))
                .complete_io(&mut tcp)?;
        }
        let socket = Socket { tcp, tls };
        let Some(url) = self.url.as_ref().filter(|url| url.scheme.is_websocket()) else {
            return Ok(Stream::Bare(socket));
        };
        let config = WebSocketConfig::default().read_buffer_size(READ_BYTES);
        let opened = client_with_config(websocket_request(url).map_err(io::Error::other)?, socket, Some(config));
        Ok(Stream::Framed(Box::new(opened.map_err(|error| io::Error::other(error.to_string()))?.0), Bytes::new()))
    }
}

/// What is written leaves with `flush` at the latest.
pub(super) enum Stream {
    Bare(Socket),
    /// With the rest of the last message.
    Framed(Box<WebSocket<Socket>>, Bytes),
}

pub(super) struct Socket {
    tcp: TcpStream,
    tls: Option<Box<ClientConnection>>,
}

impl Stream {
    pub(super) fn tcp(&self) -> &TcpStream {
        match self {
            Self::Bare(socket) => &socket.tcp,
            Self::Framed(frames, _) => &frames.get_ref().tcp,
        }
    }

    /// Whether a read that does not fill its buffer has emptied the socket.
    pub(super) fn is_plain(&self) -> bool {
        matches!(self, Self::Bare(Socket { tls: None, .. }))
    }
}

impl Read for Stream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let (frames, rest) = match self {
            Self::Bare(socket) => return socket.read(into),
            Self::Framed(frames, rest) => (frames, rest),
        };
        while rest.is_empty() {
            match frames.read().map_err(to_io)? {
                Message::Binary(bytes) => *rest = bytes,
                Message::Close(_) => return Ok(0),
                _ => {}
            }
        }
        rest.reader().read(into)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Bare(socket) => socket.write(bytes),
            Self::Framed(frames, _) => {
                // The library's buffer is empty then, and larger than the message. So the write cannot block.
                frames.flush().map_err(to_io)?;
                let part = &bytes[..bytes.len().min(MESSAGE_BYTES)];
                frames.write(Message::binary(part.to_vec())).map_err(to_io).map(|()| part.len())
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Bare(socket) => socket.flush(),
            Self::Framed(frames, _) => frames.flush().map_err(to_io),
        }
    }
}

impl Read for Socket {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.tcp.read(into) };
        loop {
            match tls.reader().read(into) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => tls.read_tls(&mut self.tcp)?,
                result => return result,
            };
            tls.process_new_packets().map_err(io::Error::other)?;
        }
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        match &mut self.tls {
            Some(tls) => tls.writer().write(bytes),
            None => self.tcp.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(&mut self.tcp)?;
        }
        Ok(())
    }
}
