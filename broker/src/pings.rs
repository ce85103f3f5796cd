//! Which WebSockets get pings, and when. Many proxies end a connection that is silent for 60 seconds.

use std::time::Duration;

/// A WebSocket gets a ping after each such period without a message. So it is silent for less than two periods.
pub const PERIOD: Duration = Duration::from_secs(20);
/// Longest keep-alive with which an MQTT client keeps its connection open itself, seconds.
const SHORT_KEEP_ALIVE: u16 = 30;
/// A keep-alive of this length counts as none, seconds. By default, an MQTT 5 client that asks for none gets it.
const LONG_KEEP_ALIVE: u16 = 3600;

/// Whether a request with this header, in lower case, comes from a client that knows pings. Browsers and most WebSocket
/// libraries send one of them. Paho for Java sends none, and ends its connection at a ping.
pub fn shows_support(header: &str) -> bool {
    matches!(header, "origin" | "user-agent" | "sec-websocket-extensions")
}

/// Whether an MQTT client with this keep-alive, in seconds, gets pings.
pub fn are_needed(keep_alive: u16, knows_pings: bool) -> bool {
    match keep_alive {
        0 | LONG_KEEP_ALIVE.. => true,
        1..=SHORT_KEEP_ALIVE => false,
        _ => knows_pings,
    }
}
