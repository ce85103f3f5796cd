//! From a host's name to addresses that the node may connect to.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use rookery_base::quota::{Holder, Limits, Quota};
use rookery_config::Network;

use super::OutboundError;
use super::address::{check, is_allowed};

/// Names that are looked up at a time. Each takes a thread, which waits for the system's resolver, and goes on waiting
/// when the request has ended. Each name counts as a client, so a name whose server hangs leaves threads for others.
pub(super) const LOOKUPS: Limits = Limits { node: 256, client: 16, ..Limits::NONE };

/// Resolves the names of hosts.
pub trait Names: Send + Sync + 'static {
    /// The addresses of `host`.
    fn lookup(&self, host: String) -> BoxFuture<'static, io::Result<Vec<IpAddr>>>;
}

/// The system's resolver. Each value has look-ups of its own.
pub struct SystemNames(Quota);

impl Default for SystemNames {
    fn default() -> Self {
        Self(Quota::new(LOOKUPS))
    }
}

impl Names for SystemNames {
    fn lookup(&self, host: String) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> {
        let lookups = self.0.clone();
        Box::pin(async move {
            let permit = lookups.take(Holder::NODE.client(&host), 1).await;
            let found = tokio::task::spawn_blocking(move || {
                // The thread stays busy even if nobody waits for the answer any more.
                let _permit = permit;
                (host.as_str(), 0).to_socket_addrs().map(|found| found.map(|at| at.ip()).collect())
            });
            found.await.map_err(io::Error::other)?
        })
    }
}

/// Gives the HTTP client only addresses that it may connect to. The client connects to exactly these.
#[derive(Clone)]
pub(super) struct CheckedNames {
    pub names: Arc<dyn Names>,
    pub allowed: Arc<[Network]>,
    /// Whether the client uses TLS.
    pub secure: bool,
}

impl CheckedNames {
    /// Whether the client may connect to `address` of `host`.
    pub fn admit(&self, host: &str, address: IpAddr) -> Result<(), OutboundError> {
        check(address, &self.allowed).map_err(|kind| OutboundError::Address { host: host.to_owned(), kind })?;
        match self.secure || is_allowed(address, &self.allowed) {
            true => Ok(()),
            false => Err(OutboundError::Plain { host: host.to_owned() }),
        }
    }

    /// Those addresses of `host` that the client may connect to.
    pub async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, OutboundError> {
        let failed = |error: String| OutboundError::Name { host: host.to_owned(), error };
        let found = self.names.lookup(host.to_owned()).await.map_err(|error| failed(last_words(&error)))?;
        let mut refused = failed("it has no address".to_owned());
        let mut good = Vec::new();
        for address in found {
            match self.admit(host, address) {
                Ok(()) => good.push(address),
                Err(error) => refused = error,
            }
        }
        if good.is_empty() { Err(refused) } else { Ok(good) }
    }
}

impl Resolve for CheckedNames {
    fn resolve(&self, name: Name) -> Resolving {
        let checked = self.clone();
        Box::pin(async move {
            let good = CheckedNames::resolve(&checked, name.as_str()).await?;
            // The client replaces port 0 by that of the URL.
            Ok(Box::new(good.into_iter().map(|address| SocketAddr::new(address, 0))) as Addrs)
        })
    }
}

/// The part of the resolver's error behind "failed to lookup address information:".
fn last_words(error: &io::Error) -> String {
    error.to_string().rsplit(": ").next().unwrap_or_default().to_ascii_lowercase()
}
