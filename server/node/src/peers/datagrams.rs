//! The IP addresses of nodes for UDP. Failure detection needs IP addresses, but nodes may be known by host names.

use std::net::SocketAddr;
use std::time::Duration;

use rookery_config::{ClusterConfig, outward, routed};
use rookery_net::swim::Members;

/// How long to wait for a name server. The node does not serve before it knows its own address.
const RESOLVE: Duration = Duration::from_secs(2);
/// Pause before unknown names are looked up again.
const LOOK_AGAIN: Duration = Duration::from_secs(30);

/// The address to which others send this node's datagrams.
pub async fn own(config: &ClusterConfig) -> SocketAddr {
    let advertised = config.advertised(config.listen);
    let port = advertised.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(config.listen.port());
    reached_at(config.listen, port, &resolve(&advertised).await)
}

/// Announces this node to the nodes with these host names.
pub async fn announce(members: Members, mut names: Vec<String>) {
    loop {
        let mut unknown = Vec::new();
        for name in names {
            let found = resolve(&name).await;
            found.iter().for_each(|address| members.announce(*address));
            if found.is_empty() {
                unknown.push(name);
            }
        }
        if unknown.is_empty() {
            return;
        }
        tracing::warn!(?unknown, "the host names of these nodes cannot be resolved; trying again");
        names = unknown;
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Looks up the IP addresses of `address` (`host:port`).
async fn resolve(address: &str) -> Vec<SocketAddr> {
    match tokio::time::timeout(RESOLVE, tokio::net::lookup_host(address)).await {
        Ok(Ok(found)) => found.collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

/// The address at which others reach a socket that is bound to `bound`. `named` are the IP addresses of the advertised
/// host name.
fn reached_at(bound: SocketAddr, port: u16, named: &[SocketAddr]) -> SocketAddr {
    let any = bound.ip().is_unspecified();
    let family = |at: &&SocketAddr| at.is_ipv4() == bound.is_ipv4() || any && bound.is_ipv6();
    // Many machines resolve their own name to a loopback address in /etc/hosts. Other machines cannot use that.
    let abroad = |at: &&SocketAddr| bound.ip().is_loopback() || !at.ip().is_loopback();
    // An IPv6 socket reaches IPv4 addresses too.
    let found = named.iter().filter(family).filter(abroad).min_by_key(|at| at.is_ipv6());
    let fallback = || SocketAddr::new(if any { outward(bound.ip(), routed) } else { bound.ip() }, port);
    found.copied().unwrap_or_else(fallback)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_becomes_an_address_that_others_can_use() {
        let at = |text: &str| text.parse::<SocketAddr>().unwrap();
        let case = |bound, named: &[&str]| {
            let named: Vec<_> = named.iter().map(|text| at(text)).collect();
            reached_at(at(bound), 7, &named).to_string()
        };
        assert_eq!(case("0.0.0.0:1", &["[2001:db8::1]:7", "192.0.2.1:7"]), "192.0.2.1:7");
        assert_eq!(case("[::]:1", &["[2001:db8::1]:7", "192.0.2.1:7"]), "192.0.2.1:7");
        assert_eq!(case("[::]:1", &["[2001:db8::1]:7"]), "[2001:db8::1]:7");
        assert_eq!(
            case("10.0.0.1:1", &["127.0.1.1:7"]),
            "10.0.0.1:7",
            "Debian resolves the machine's own name to loopback"
        );
        assert_eq!(case("10.0.0.1:1", &[]), "10.0.0.1:7", "no name server answers");
        assert_eq!(case("127.0.0.1:1", &["[::1]:7", "127.0.0.1:7"]), "127.0.0.1:7");
        assert_ne!(case("0.0.0.0:1", &[]), "0.0.0.0:7", "nobody can send to a wildcard address");
    }
}
