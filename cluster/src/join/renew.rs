//! Renewal of the node's certificate (R20).

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rookery_base::blocking::spawn_blocking;
use rookery_base::clock::SharedClock;
use rookery_base::rng::SharedRng;
use rookery_net::pki::{ClusterCa, KeyAndRequest, NodeTls};

use super::{JoinError, NodeFiles};

/// Replaces the node's certificates, in memory and in the data directory. The key stays, so each change affects one file,
/// and a crash leaves files that belong together.
pub struct Renewal {
    pub tls: Arc<NodeTls>,
    pub data: PathBuf,
    /// The node's private key. Secret.
    pub key_pem: String,
    /// The host names and IP addresses that the certificate must cover.
    pub hosts: Vec<String>,
    pub clock: SharedClock,
    pub rng: SharedRng,
}

impl Renewal {
    /// Whether two thirds of the certificate's lifetime have passed, or the node has a new address.
    pub fn is_due(&self) -> bool {
        self.tls.renewal_due(self.clock.wall()) || !self.tls.covers(&self.hosts)
    }

    /// Signs a new certificate with `ca`, which the node must trust.
    pub async fn renew(&self, ca: &ClusterCa) -> Result<(), JoinError> {
        let request = KeyAndRequest::for_key(&self.key_pem)?.request_pem;
        let cert_pem =
            ca.issue_node_cert(&request, self.tls.name().node, &self.hosts, self.clock.wall(), &*self.rng)?;
        // Checks that the certificate fits this node and its key, before the old file is replaced.
        self.tls.replace(&cert_pem, &self.key_pem)?;
        let data = self.data.clone();
        Ok(spawn_blocking(move || NodeFiles::store_certificate(&data, &cert_pem)).await.map_err(io::Error::other)??)
    }

    /// Trusts exactly the CAs in `bundle` (PEM), which must include the issuer of the node's certificate.
    pub async fn trust(&self, bundle: String) -> Result<(), JoinError> {
        self.tls.trust(&bundle)?;
        let data = self.data.clone();
        Ok(spawn_blocking(move || NodeFiles::store_authorities(&data, &bundle)).await.map_err(io::Error::other)??)
    }
}
