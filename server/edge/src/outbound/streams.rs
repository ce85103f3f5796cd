//! TCP connections to servers that tenants gave, under the same rule as requests.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rustix::net::sockopt::set_tcp_user_timeout;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{CheckedNames, Outbound, OutboundError};

/// How long one address of a host may take before the next one is tried.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(4);
/// A connection ends if the other machine has confirmed none of its bytes for so long.
const UNCONFIRMED_MS: u32 = 20_000;

impl Outbound {
    fn names(&self, is_tls: bool) -> &CheckedNames {
        if is_tls { &self.secure_names } else { &self.plain_names }
    }

    /// Checks a host as far as is possible without a look-up. `is_tls`: whether connections to it will use TLS.
    ///
    /// # Errors
    /// The node may not connect to it.
    pub fn check_host(&self, host: &str, is_tls: bool) -> Result<(), OutboundError> {
        host.parse::<IpAddr>().map_or(Ok(()), |address| self.names(is_tls).admit(host, address)).map_err(not_http)
    }

    /// Connects to the first address of `host` that is allowed and answers. The caller bounds the number of connections.
    ///
    /// # Errors
    /// Why the last address failed.
    pub async fn connect(&self, host: &str, port: u16, is_tls: bool) -> Result<TcpStream, OutboundError> {
        let (at, mut error) = (format!("{host}:{port}"), String::new());
        for address in self.names(is_tls).resolve(host).await.map_err(not_http)? {
            let connected = timeout(ADDRESS_TIMEOUT, TcpStream::connect(SocketAddr::new(address, port))).await;
            match connected.map_err(Into::into).and_then(|it| it).and_then(|it| it.set_nodelay(true).map(|()| it)) {
                Ok(stream) => {
                    // Some containers have no such option. The caller's own timeout is longer, but ends the connection too.
                    let _ = set_tcp_user_timeout(&stream, UNCONFIRMED_MS);
                    return Ok(stream);
                }
                Err(why) => error = why.kind().to_string(),
            }
        }
        Err(OutboundError::Failed { at, error })
    }
}

fn not_http(error: OutboundError) -> OutboundError {
    if let OutboundError::Plain { host } = error { OutboundError::NoTls { host } } else { error }
}
