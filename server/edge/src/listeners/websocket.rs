//! Performs the server's part of a WebSocket handshake over a stream.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rookery_broker::budgets::{Budgets, Charge};
use rookery_broker::measured::Measured;
use rookery_broker::websocket::WebSocket;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use super::Failure;
use super::upgrade::{Answer, Upgrade};

/// Bytes per read of a request.
const REQUEST_READ_BYTES: usize = 2 << 10;
/// How long the server waits for a refused client to close, and how many bytes it reads meanwhile. To close a socket
/// with unread bytes resets the connection, and the client may lose the response.
const LINGER: Duration = Duration::from_millis(500);
const LINGER_BYTES: u64 = 64 << 10;

/// Performs the handshake over `stream`, whose TLS server name was `sni`. Returns the host name that the client used.
/// The connection counts in no budget of a node.
///
/// # Errors
/// The client was refused and told why, or is gone.
pub async fn websocket<S>(mut stream: S, sni: Option<Arc<str>>) -> Result<(WebSocket<S>, Option<Arc<str>>), Failure>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    match request(&mut stream, sni, &[]).await? {
        Request::Mqtt(answer) => accept(stream, answer, &Budgets::unlimited().unauthenticated(0)).await,
        Request::Http(_) => Err(Failure::Path),
    }
}

/// What a client has asked for.
pub(super) enum Request {
    /// Anything that the listener answers itself.
    Mqtt(Answer),
    /// A path of another HTTP server, with the bytes that were read.
    Http(Vec<u8>),
}

/// Sends the answer to a request, and returns as [`websocket`] does.
pub(super) async fn accept<S>(
    mut stream: S,
    Answer { response, verdict, knows_pings }: Answer,
    charge: &Charge,
) -> Result<(WebSocket<S>, Option<Arc<str>>), Failure>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let written = write(&mut stream, &response).await;
    match verdict {
        Ok(name) => {
            written.map_err(|_| Failure::Gone)?;
            let mut stream = Measured::new(stream, charge);
            stream.knows_pings = knows_pings;
            Ok((WebSocket::new(stream), name))
        }
        Err(failure) => {
            // If the client does not wait for the response, that is its own loss.
            let _ = timeout(LINGER, linger(&mut stream)).await;
            Err(failure)
        }
    }
}

/// Reads the request. Stops as soon as its path begins with one of `http_paths`.
pub(super) async fn request<S: AsyncRead + Unpin>(
    stream: &mut S,
    sni: Option<Arc<str>>,
    http_paths: &[&str],
) -> Result<Request, Failure> {
    let mut upgrade = Upgrade::new(sni);
    let mut buffer = [0; REQUEST_READ_BYTES];
    loop {
        let room = upgrade.room().min(buffer.len());
        let count = stream.read(&mut buffer[..room]).await.map_err(|_| Failure::Gone)?;
        if count == 0 {
            return Err(Failure::Gone);
        }
        let answer = upgrade.feed(&buffer[..count]);
        if upgrade.is_for(http_paths) {
            return Ok(Request::Http(upgrade.into_read()));
        }
        if let Some(answer) = answer {
            return Ok(Request::Mqtt(answer));
        }
    }
}

async fn write<S: AsyncWrite + Unpin>(stream: &mut S, response: &[u8]) -> io::Result<()> {
    stream.write_all(response).await?;
    stream.flush().await
}

async fn linger<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S) -> io::Result<()> {
    stream.shutdown().await?;
    tokio::io::copy(&mut stream.take(LINGER_BYTES), &mut tokio::io::sink()).await?;
    Ok(())
}
