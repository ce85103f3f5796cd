//! The files in the data directory that make a node a member of its cluster:
//!
//! ```text
//! node.json              the node, its cluster, and peers; written last, so that its presence means "joined"
//! pki/ca.crt             the authority's certificate; during a rotation, the old and the new one
//! pki/node.crt           the node's certificate; a renewal replaces only this file and keeps the key
//! pki/node.key           the node's private key
//! secrets/cluster.key    the cluster's secrets
//! ```
//!
//! Files have mode 0600, directories 0700. Each file is replaced atomically.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use rookery_base::clock::{SharedClock, UnixMillis};
use rookery_base::disk::write_atomic;
use rookery_base::ids::{ClusterId, NodeId};
use rookery_base::rng::Rng;
use rookery_net::pki::{ClusterCa, ClusterSecrets, KeyAndRequest, NodeName, NodeTls, PkiError};
use serde::{Deserialize, Serialize};

use super::JoinError;

const FORMAT: u32 = 1;
const NODE: &str = "node.json";
const CA: &str = "pki/ca.crt";
const CERTIFICATE: &str = "pki/node.crt";
const KEY: &str = "pki/node.key";
const SECRETS: &str = "secrets/cluster.key";
/// More bytes than all these files have together.
const PROBE_BYTES: usize = 64 << 10;

/// The contents of these files.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeFiles {
    /// The cluster.
    pub cluster: ClusterId,
    /// This node.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// Peer ports of the other nodes, as this node last knew them. They serve for the first contact, before the node
    /// has the metadata.
    pub peers: BTreeMap<NodeId, String>,
    /// The certificates of the trusted CAs, PEM.
    pub ca_pem: String,
    /// This node's certificate, PEM.
    pub cert_pem: String,
    /// Its private key, PEM. Secret.
    pub key_pem: String,
    /// The cluster's secrets.
    pub secrets: ClusterSecrets,
}

#[derive(Serialize, Deserialize)]
struct NodeJson {
    format: u32,
    cluster: String,
    node: u64,
    name: String,
    peers: BTreeMap<u64, String>,
}

#[derive(Serialize, Deserialize)]
struct SecretsJson {
    format: u32,
    cluster_key: String,
    key_encryption_key: String,
}

impl NodeFiles {
    /// Founds a cluster with this node as number 1. Also returns the certificate authority, whose key is stored only in
    /// the metadata, encrypted.
    pub fn found(
        name: &str,
        hosts: &[String],
        now: UnixMillis,
        rng: &dyn Rng,
    ) -> Result<(NodeFiles, ClusterCa), PkiError> {
        let ca = ClusterCa::generate(ClusterId(rng.u128()), now, rng)?;
        Ok((Self::found_with(&ca, name, hosts, now, rng)?, ca))
    }

    /// Like [`NodeFiles::found`], with an authority that exists.
    pub fn found_with(
        ca: &ClusterCa,
        name: &str,
        hosts: &[String],
        now: UnixMillis,
        rng: &dyn Rng,
    ) -> Result<NodeFiles, PkiError> {
        let (cluster, node) = (ca.cluster(), NodeId(1));
        let KeyAndRequest { key_pem, request_pem } = KeyAndRequest::generate()?;
        let cert_pem = ca.issue_node_cert(&request_pem, node, hosts, now, rng)?;
        Ok(NodeFiles {
            cluster,
            node,
            name: name.to_owned(),
            peers: BTreeMap::new(),
            ca_pem: ca.cert_pem().to_owned(),
            cert_pem,
            key_pem,
            secrets: ClusterSecrets::generate(rng),
        })
    }

    /// The name in this node's certificate.
    pub fn node_name(&self) -> NodeName {
        NodeName { node: self.node, cluster: self.cluster }
    }

    /// Reads the files from the data directory. `None` if the node has not joined a cluster yet.
    ///
    /// # Errors
    /// `node.json` exists, but another file is missing or unreadable. An operator has to repair it.
    pub fn load(data: &Path) -> io::Result<Option<NodeFiles>> {
        Self::parse(|name| fs::read_to_string(data.join(name)))
    }

    /// Like [`NodeFiles::load`], but `read` gives the file of each name.
    ///
    /// # Errors
    /// As for [`NodeFiles::load`].
    pub fn parse(read: impl Fn(&str) -> io::Result<String>) -> io::Result<Option<NodeFiles>> {
        let node: NodeJson = match read(NODE) {
            Ok(text) => parse(NODE, &text)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(named(NODE, error)),
        };
        let read = |name| read(name).map_err(|error| named(name, error));
        let secrets: SecretsJson = parse(SECRETS, &read(SECRETS)?)?;
        check_format(NODE, node.format)?;
        check_format(SECRETS, secrets.format)?;
        Ok(Some(NodeFiles {
            cluster: node.cluster.parse().map_err(|e| invalid(NODE, e))?,
            node: NodeId(node.node),
            name: node.name,
            peers: node.peers.into_iter().map(|(id, at)| (NodeId(id), at)).collect(),
            ca_pem: read(CA)?,
            cert_pem: read(CERTIFICATE)?,
            key_pem: read(KEY)?,
            secrets: ClusterSecrets {
                cluster_key: unhex(&secrets.cluster_key)?,
                key_encryption_key: unhex(&secrets.key_encryption_key)?,
            },
        }))
    }

    /// The key with which this node joins. If an earlier attempt left one, that key is used again: the cluster may have
    /// admitted the node although the answer was lost, and recognises it by the key.
    ///
    /// # Errors
    /// The disk fails.
    pub fn joining_key(data: &Path) -> Result<KeyAndRequest, JoinError> {
        match fs::read_to_string(data.join(KEY)).map(|pem| KeyAndRequest::for_key(&pem)) {
            Ok(Ok(own)) => return Ok(own),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(named(KEY, error).into()),
            // The data directory belongs to no member yet, so nobody needs this unreadable key.
            Ok(Err(_)) | Err(_) => {}
        }
        let own = KeyAndRequest::generate()?;
        write_atomic(&data.join(KEY), own.key_pem.as_bytes())?;
        Ok(own)
    }

    /// Writes the files; `node.json` last.
    ///
    /// # Errors
    /// The disk fails, or the directory already belongs to a member (`AlreadyExists`): joining again would lose that
    /// membership.
    pub fn store(&self, data: &Path) -> io::Result<()> {
        if data.join(NODE).exists() {
            let error = io::Error::new(io::ErrorKind::AlreadyExists, "this data directory already belongs to a node");
            return Err(named(NODE, error));
        }
        let secrets = SecretsJson {
            format: FORMAT,
            cluster_key: hex(&self.secrets.cluster_key),
            key_encryption_key: hex(&self.secrets.key_encryption_key),
        };
        write_atomic(&data.join(SECRETS), json(&secrets)?.as_bytes())?;
        write_atomic(&data.join(KEY), self.key_pem.as_bytes())?;
        write_atomic(&data.join(CERTIFICATE), self.cert_pem.as_bytes())?;
        write_atomic(&data.join(CA), self.ca_pem.as_bytes())?;
        self.store_peers(data, &self.peers)
    }

    /// Checks that [`NodeFiles::store`] will be able to write its files, by writing and removing others of that size.
    /// This comes before the cluster admits the node.
    ///
    /// # Errors
    /// The disk fails, or this process may not write to it.
    pub fn rehearse(data: &Path) -> io::Result<()> {
        for place in [SECRETS, CERTIFICATE, NODE] {
            let mut probe = data.join(place).into_os_string();
            probe.push(".probe");
            let probe = PathBuf::from(probe);
            write_atomic(&probe, &[b' '; PROBE_BYTES])?;
            fs::remove_file(&probe)?;
        }
        Ok(())
    }

    /// Replaces the list of peers.
    ///
    /// # Errors
    /// The disk fails. The old list is still there.
    pub fn store_peers(&self, data: &Path, peers: &BTreeMap<NodeId, String>) -> io::Result<()> {
        let node = NodeJson {
            format: FORMAT,
            cluster: self.cluster.to_string(),
            node: self.node.0,
            name: self.name.clone(),
            peers: peers.iter().map(|(id, at)| (id.0, at.clone())).collect(),
        };
        write_atomic(&data.join(NODE), json(&node)?.as_bytes())
    }

    /// Replaces the certificate file.
    pub fn store_certificate(data: &Path, cert_pem: &str) -> io::Result<()> {
        write_atomic(&data.join(CERTIFICATE), cert_pem.as_bytes())
    }

    /// Replaces the file with the trusted CAs.
    pub fn store_authorities(data: &Path, bundle: &str) -> io::Result<()> {
        write_atomic(&data.join(CA), bundle.as_bytes())
    }

    /// The node's TLS configurations.
    ///
    /// # Errors
    /// The files do not belong together.
    pub fn tls(&self, clock: SharedClock) -> Result<Arc<NodeTls>, JoinError> {
        let tls = NodeTls::new(self.cluster, self.node, &self.ca_pem, &self.cert_pem, &self.key_pem, clock)?;
        Ok(Arc::new(tls))
    }
}

impl std::fmt::Debug for NodeFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { cluster, node, name, .. } = self;
        f.debug_struct("NodeFiles")
            .field("cluster", cluster)
            .field("node", node)
            .field("name", name)
            .finish_non_exhaustive()
    }
}

fn parse<T: for<'a> Deserialize<'a>>(name: &str, text: &str) -> io::Result<T> {
    serde_json::from_str(text).map_err(|e| invalid(name, e))
}

fn json<T: Serialize>(value: &T) -> io::Result<String> {
    serde_json::to_string_pretty(value).map(|text| text + "\n").map_err(io::Error::other)
}

fn check_format(name: &str, format: u32) -> io::Result<()> {
    if format == FORMAT {
        return Ok(());
    }
    Err(invalid(name, format!("the file has format {format}, but this version of Rookery knows only format {FORMAT}")))
}

fn invalid(name: &str, why: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{name}: {why}"))
}

fn named(name: &str, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{name}: {error}"))
}

fn hex(bytes: &[u8; 32]) -> String {
    rookery_net::pki::CaHash(*bytes).to_string()
}

fn unhex(text: &str) -> io::Result<[u8; 32]> {
    text.parse::<rookery_net::pki::CaHash>()
        .map(|hash| hash.0)
        .map_err(|_| invalid(SECRETS, "a key is 64 hexadecimal digits"))
}
