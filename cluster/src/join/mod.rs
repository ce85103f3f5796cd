//! Joining a cluster (R20): the join token, the service that admits a node, the joining node's side, the files that it
//! keeps, the renewal of certificates, checks of which node reaches which, and reports of crashes.
//!
//! A joining node needs an address and a token. The token contains the hash of the cluster's certificate authority, so
//! the node verifies the other side before it sends the token's secret. The reply, on the same connection, contains the
//! cluster's secrets.

mod addresses;
mod client;
pub mod crashes;
mod files;
pub mod load;
pub mod reach;
mod renew;
mod server;
mod token;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

pub use addresses::{AddressExchange, address_service};
pub use client::{Joining, join, standing};
pub use files::NodeFiles;
pub use renew::Renewal;
use rookery_base::consensus::BoxFuture;
use rookery_base::ids::{ClusterId, IncarnationNumber, NodeId};
use rookery_net::pki::{ClusterSecrets, PkiError};
pub use server::join_service;
pub use token::{BadToken, JoinToken, secret_hash};

/// The entry of a node's peer port in `addresses`.
pub const PEER_ADDRESS: &str = "peer";

/// A node's request to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    /// SHA-256 of the token's secret, by which the metadata knows the token.
    pub secret_hash: [u8; 32],
    /// The node's name, unique in the cluster.
    pub name: String,
    /// Certificate signing request, PEM. It was parsed, and its signature checked.
    pub request_pem: String,
    /// SHA-256 of the public key in the request. A second request with the same name and key is a retry.
    pub key_hash: [u8; 32],
    /// The addresses where the node listens, by purpose: `host:port`.
    pub addresses: BTreeMap<String, String>,
    /// Host names and IP addresses for the node's certificate.
    pub hosts: Vec<String>,
    /// The version of the node's program.
    pub version: String,
    /// Region, from the node's configuration.
    pub region: String,
    /// Zone, from the node's configuration.
    pub zone: String,
    /// The address from which the request came.
    pub from: SocketAddr,
}

/// The reply to an admitted node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinReply {
    /// The node's ID.
    pub node: NodeId,
    /// The cluster.
    pub cluster: ClusterId,
    /// Its certificate, PEM.
    pub certificate_pem: String,
    /// The certificates of the trusted CAs, PEM.
    pub ca_pem: String,
    /// The cluster's secrets.
    pub secrets: ClusterSecrets,
    /// Peer ports of the cluster's nodes: `host:port`.
    pub peers: BTreeMap<NodeId, String>,
}

/// Why a node was not admitted, or a certificate not signed. Nothing has changed, except perhaps after `Unavailable`.
/// The same request may be sent again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinRefusal {
    /// The token is unknown, used up, removed or expired.
    #[error("{0}")]
    Token(String),
    /// The request is not acceptable, for example because the name is taken or a host is not allowed.
    #[error("{0}")]
    Invalid(String),
    /// The versions of the two programs do not work together.
    #[error("{0}")]
    Version(String),
    /// There is no quorum now. Try again later.
    #[error("{0}")]
    Unavailable(String),
}

/// A member's knowledge about a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It is a member.
    Member {
        /// Its latest incarnation; 0 before the first.
        incarnation: IncarnationNumber,
        /// Whether the lease of that incarnation is live.
        live: bool,
        /// The peer port with which it registered: `host:port`.
        address: String,
    },
    /// The node was removed. Its ID is never used again.
    Removed,
    /// The node is unknown. The member may not have heard of it yet.
    Unknown,
}

/// Decides about requests. In the program it is the metadata group, with the authority's key.
pub trait JoinAuthority: Send + Sync + 'static {
    /// Admits a node, or refuses it.
    fn admit(&self, request: JoinRequest) -> BoxFuture<'_, Result<JoinReply, JoinRefusal>>;
    /// What this node knows about `node`.
    fn standing(&self, node: NodeId) -> Standing;
}

/// Why this node did not join. Nothing was written to its disk, except perhaps with `Files`.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The token is malformed.
    #[error(transparent)]
    BadToken(#[from] BadToken),
    /// The token has expired. No node was asked.
    #[error("the join token has expired; run `rookery cluster join-token` on a node of the cluster to make a new one")]
    TokenExpired,
    /// No node answers at this address.
    #[error("cannot reach {at}: {why}")]
    Unreachable {
        /// `host:port`.
        at: String,
        /// The system's error message.
        why: String,
    },
    /// Another cluster answers at this address. The token's secret was not sent.
    #[error(
        "{at} belongs to another cluster than the join token, or somebody intercepts the connection; the token was \
         not sent. Check the address and the token. After a rotation of the CA, make a new token"
    )]
    WrongAuthority {
        /// `host:port`.
        at: String,
    },
    /// The other side does not know this version of the protocol.
    #[error("{at} is not a Rookery node, or runs an incompatible version: {why}")]
    Version {
        /// `host:port`.
        at: String,
        /// What the error was.
        why: String,
    },
    /// The cluster refused.
    #[error("the cluster refused this node: {0}")]
    Refused(String),
    /// The cluster cannot decide now, for example because it has no quorum.
    #[error("the cluster cannot respond now, try again: {0}")]
    Unavailable(String),
    /// The reply is malformed.
    #[error("the cluster's reply is unusable: {0}")]
    BadReply(String),
    /// A key or certificate is not valid.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The data directory cannot be written. The next attempt overwrites what was written.
    #[error("data directory: {0}")]
    Files(#[from] io::Error),
}

#[cfg(test)]
mod tests;
