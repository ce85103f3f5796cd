//! Whoever can read a node's data folder can administer the cluster from that machine, even if no API token is left.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::{fs, io};

use rookery_base::clock::UnixMillis;
use rookery_base::disk::write_atomic;
use rookery_base::rng::Rng;
use rookery_cluster::join::NodeFiles;
use rookery_config::Config;
use rookery_edge::auth::{Sealer, owner_token};

use super::NodeError;

/// The file with the address of the node's administration API.
const ADDRESS: &str = "api.url";

/// What a command needs to call a node on this machine.
pub struct Owner {
    /// The address of its API with `http://` or `https://`; `None` if the node has never served.
    pub endpoint: Option<String>,
    /// An API token that is valid for a few minutes; a secret.
    pub token: String,
    /// The certificate of the cluster's authority, PEM. It signs the API's certificate.
    pub ca_pem: String,
}

/// Reads the data folder of a node.
///
/// # Errors
/// The folder has no node, or cannot be read.
pub fn owner(data: &Path, now: UnixMillis, rng: &dyn Rng) -> Result<Owner, NodeError> {
    let files = NodeFiles::load(data).map_err(NodeError::Files)?;
    let files = files.ok_or_else(|| NodeError::NoMember(data.to_owned()))?;
    let endpoint = match fs::read_to_string(data.join(ADDRESS)) {
        Ok(text) => Some(text.trim().to_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(NodeError::Files(error)),
    };
    let token = owner_token(&Sealer::new(files.secrets.key_encryption_key, &[]), now, rng);
    Ok(Owner { endpoint, token, ca_pem: files.ca_pem })
}

/// Saves the address of this node's API for [`owner`].
pub fn note_address(config: &Config) -> io::Result<()> {
    let scheme = if config.api.uses_tls(config.api.grpc) { "https" } else { "http" };
    let text = format!("{scheme}://{}\n", from_here(config.api.grpc));
    write_atomic(&config.node.data_dir.join(ADDRESS), text.as_bytes())
}

/// The address at which this machine reaches a port that listens at `at`.
fn from_here(at: SocketAddr) -> SocketAddr {
    let ip = match at.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, at.port())
}

#[cfg(test)]
mod tests {
    use super::from_here;

    #[test]
    fn a_port_on_all_addresses_is_reached_on_loopback() {
        let reached = ["0.0.0.0:7947", "[::]:7947", "10.0.0.7:1"].map(|at| from_here(at.parse().unwrap()).to_string());
        assert_eq!(reached, ["127.0.0.1:7947", "[::1]:7947", "10.0.0.7:1"]);
    }
}
