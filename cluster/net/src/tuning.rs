//! How connections between nodes are tuned, at both ends.

use std::time::Duration;

use rookery_base::limits;
use tonic::transport::{Endpoint, Server};

/// Whoever connected pings this often...
const PING_EVERY: Duration = Duration::from_secs(3);
/// ...and a connection whose ping stays unanswered this long is dead: together below a lease and a half.
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// The accepting side only finds out what takes up room for nothing.
const ACCEPTED_PING_EVERY: Duration = Duration::from_secs(30);
/// On a connection that works, something comes more often than this, but for the round trip.
pub(super) const SILENCE: Duration = PING_EVERY;
/// HTTP/2 may not hold back one stream below what its application-level credit allows (R10).
const STREAM_WINDOW: u32 = 2 * limits::FORWARD_WINDOW_BYTES as u32;
/// Nor one connection below what the streams of many workers may carry together. Permission, not memory:
/// receivers always drain.
const CONNECTION_WINDOW: u32 = 64 << 20;
/// Streams of one peer on one connection.
const STREAMS: u32 = 4096;

const _: () = assert!(limits::FORWARD_WINDOW_BYTES as u32 <= STREAM_WINDOW);
const _: () = assert!(STREAM_WINDOW < CONNECTION_WINDOW);
const _: () = assert!(2 * (PING_EVERY.as_millis() + PING_TIMEOUT.as_millis()) <= 3 * limits::LEASE.as_millis());

/// Tunes the server that peers connect to.
pub fn tune_server(server: Server) -> Server {
    server
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(STREAMS)
        .http2_keepalive_interval(Some(ACCEPTED_PING_EVERY))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
}

/// Tunes a channel to a peer.
pub fn tune_endpoint(endpoint: Endpoint) -> Endpoint {
    endpoint
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
}
