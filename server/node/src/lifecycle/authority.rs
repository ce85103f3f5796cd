//! Admits joining nodes and signs the certificates of members (R20). Every node that knows the cluster's key encryption
//! key can do this.

use std::sync::Arc;

use rookery_base::clock::SharedClock;
use rookery_base::consensus::{BoxFuture, ProposeError};
use rookery_base::ids::NodeId;
use rookery_base::rng::SharedRng;
use rookery_cluster::join::{JoinAuthority, JoinRefusal, JoinReply, JoinRequest, NodeFiles, Standing};
use rookery_cluster::leases::driver::Lease as Leased;
use rookery_edge::auth::{CA_KEY_PURPOSE, Sealer};
use rookery_metadata::{
    AdminProtocol, Administer, AuditEvent, CommandBody, Created, Lease, Level, Metadata, Origin, Outcome, RefusedKind,
    State,
};
use rookery_net::pki::ClusterCa;

/// Adds joining nodes to the metadata and signs certificates.
pub struct Authority {
    pub metadata: Metadata,
    pub files: Arc<NodeFiles>,
    /// The address of this node's peer port, for nodes that join through it.
    pub own_address: String,
    pub sealer: Sealer,
    pub clock: SharedClock,
    pub rng: SharedRng,
    /// This node's lease.
    pub lease: Leased,
}

impl Authority {
    /// The cluster's certificate authority with its decrypted key.
    ///
    /// # Errors
    /// This node does not know the authority's key. The text is for the log and for the node that asked.
    pub fn ca(&self, state: &State) -> Result<ClusterCa, String> {
        let cluster = state.cluster().ok_or("this node does not have the key of the cluster's CA yet")?;
        let key = self.sealer.unseal(CA_KEY_PURPOSE, &cluster.sealed_ca_key).map_err(|error| error.to_string())?;
        let key = String::from_utf8(key).map_err(|error| error.to_string())?;
        ClusterCa::from_pem(cluster.id, &cluster.ca_pem, &key).map_err(|error| error.to_string())
    }

    async fn add(&self, request: &JoinRequest) -> Result<NodeId, JoinRefusal> {
        let body = CommandBody::AddNode {
            name: request.name.clone(),
            key_hash: request.key_hash,
            join_token: Some(request.secret_hash),
            voter_eligible: true,
        };
        let body = if self.metadata.view().level() < Level::ACCESS_CONTROL { body } else { audited(request, body) };
        match self.metadata.propose(body).await.map_err(unavailable)? {
            (_, Outcome::Created(Created::Node(node))) => Ok(node),
            (_, Outcome::Refused(refused)) => Err(match refused.kind {
                RefusedKind::NotFound | RefusedKind::Precondition => JoinRefusal::Token(refused.message),
                _ => JoinRefusal::Invalid(refused.message),
            }),
            (_, other) => Err(JoinRefusal::Unavailable(format!("the metadata gave an unexpected response: {other:?}"))),
        }
    }

    /// The node that an earlier try of this request added.
    fn known(state: &State, request: &JoinRequest) -> Option<NodeId> {
        let node = state.find_node(&request.name)?;
        (node.key_hash == request.key_hash).then_some(node.id)
    }

    fn sign(&self, state: &State, request_pem: &str, node: NodeId, hosts: &[String]) -> Result<String, JoinRefusal> {
        let ca = self.ca(state).map_err(JoinRefusal::Unavailable)?;
        let now = self.clock.wall();
        ca.issue_node_cert(request_pem, node, hosts, now, &*self.rng).map_err(|e| JoinRefusal::Invalid(e.to_string()))
    }
}

/// The change together with its record for the audit log.
fn audited(request: &JoinRequest, change: CommandBody) -> CommandBody {
    let address = Some(request.from.ip().to_canonical());
    let origin = Origin {
        name: "holder of a join token".to_owned(),
        address,
        protocol: AdminProtocol::Join,
        ..Origin::default()
    };
    let (action, subject) = ("join".to_owned(), request.name.clone());
    let event = AuditEvent { origin, action, subject, ..AuditEvent::default() };
    CommandBody::Administer(Administer::Audited { event, change: Box::new(change) })
}

fn unavailable(error: ProposeError) -> JoinRefusal {
    JoinRefusal::Unavailable(error.to_string())
}

impl JoinAuthority for Authority {
    fn admit(&self, request: JoinRequest) -> BoxFuture<'_, Result<JoinReply, JoinRefusal>> {
        Box::pin(async move {
            let state = self.metadata.read().await.map_err(unavailable)?;
            let node = match Self::known(&state, &request) {
                Some(known) => known,
                None => match self.add(&request).await {
                    Ok(node) => node,
                    // Perhaps the first try of the same request has added the node meanwhile.
                    Err(refusal) => {
                        let state = self.metadata.read().await.map_err(unavailable)?;
                        Self::known(&state, &request).ok_or(refusal)?
                    }
                },
            };
            // The CA may have changed since the first read. From now on, a rotation waits for the new node.
            let state = self.metadata.read().await.map_err(unavailable)?;
            let certificate_pem = self.sign(&state, &request.request_pem, node, &request.hosts)?;
            tracing::info!(%node, name = request.name, from = %request.from, "a node joined");
            let live = state.nodes().filter(|n| n.lease == Lease::Live && n.id != self.files.node);
            let mut peers: std::collections::BTreeMap<_, _> =
                live.map(|n| (n.id, n.card.addresses.peer.clone())).collect();
            peers.insert(self.files.node, self.own_address.clone());
            Ok(JoinReply {
                node,
                cluster: self.files.cluster,
                certificate_pem,
                ca_pem: state.cluster().map(|cluster| cluster.ca_bundle()).unwrap_or_default(),
                secrets: self.files.secrets.clone(),
                peers,
            })
        })
    }

    fn standing(&self, node: NodeId) -> Standing {
        let state = self.metadata.view();
        match state.node(node) {
            Some(record) => Standing::Member {
                incarnation: record.incarnation,
                // Without a lease, this node may not know yet that the other's incarnation has ended.
                live: record.lease == Lease::Live && self.lease.may_serve(),
                address: record.card.addresses.peer.clone(),
            },
            None if state.was_removed(node) => Standing::Removed,
            None => Standing::Unknown,
        }
    }
}
