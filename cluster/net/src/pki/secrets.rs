//! The secrets that all nodes of a cluster share.

use std::fmt;

use rookery_base::rng::Rng;

/// The secrets of a cluster. A node gets them when it joins.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSecrets {
    /// Encrypts SWIM datagrams.
    pub cluster_key: [u8; 32],
    /// Encrypts the private keys in the metadata.
    pub key_encryption_key: [u8; 32],
}

impl ClusterSecrets {
    /// Makes the secrets of a new cluster.
    pub fn generate(rng: &dyn Rng) -> Self {
        let mut secrets = Self { cluster_key: [0; 32], key_encryption_key: [0; 32] };
        rng.fill(&mut secrets.cluster_key);
        rng.fill(&mut secrets.key_encryption_key);
        secrets
    }
}

impl fmt::Debug for ClusterSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecrets(..)")
    }
}
