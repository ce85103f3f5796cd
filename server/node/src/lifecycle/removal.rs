//! Finds out that this node is no longer part of its cluster: it was removed, or another process runs as this node.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::clock::SharedClock;
use rookery_base::disk::SystemDisk;
use rookery_base::ids::Incarnation;
use rookery_base::limits;
use rookery_cluster::join::{self, NodeFiles, Standing};
use rookery_cluster::leases::driver::Lease;
use rookery_ingest::log;
use rookery_metadata::Metadata;
use rookery_net::SharedNet;
use rookery_net::pki::NodeTls;

use super::NodeError;

/// How often a node without a lease asks other nodes for its state. They tell it if it was removed.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// After this many reports in a row of a live lease from a different address, the node concludes that a second process
/// runs with its identity. The lease of a process that has ended expires sooner.
const ASK_TIMES: u32 = 6;
const _: () = assert!(ASK_EVERY.as_millis() * ASK_TIMES as u128 > 2 * limits::LEASE.as_millis());

/// What is needed to find out.
pub struct Removal {
    pub files: Arc<NodeFiles>,
    pub data: PathBuf,
    /// The address of this process's peer port, as it registers it.
    pub address: String,
    pub tls: Arc<NodeTls>,
    pub net: SharedNet,
    pub clock: SharedClock,
    pub lease: Lease,
    pub metadata: Metadata,
}

impl Removal {
    /// Resolves once this node is no longer part of the cluster. Either it was removed, or it is being removed and its
    /// data is not needed any more, or a second process is registered as this node.
    pub async fn happened(&self) -> NodeError {
        tokio::select! {
            () = self.metadata_says_so() => self.removed(),
            why = self.others_say_so() => why,
        }
    }

    fn removed(&self) -> NodeError {
        NodeError::Removed { node: self.files.node, data: self.data.clone(), has_frames: true }
    }

    /// Call this after the node has stopped, because it delivers until then. Finds out what its ingests have left.
    pub fn after_stop(&self, mut error: NodeError) -> NodeError {
        if let NodeError::Removed { node, data, has_frames } = &mut error {
            let view = self.metadata.view();
            // A node that was down during its removal does not know which nodes ran then.
            let is_current = view.was_removed(*node) || view.has_left_groups(*node);
            let delivers = |other| is_current && other != *node && view.live_set().contains_key(&other);
            *has_frames = log::has_frames(Arc::new(SystemDisk), data.join("ingest"), delivers).unwrap_or(true);
        }
        error
    }

    async fn metadata_says_so(&self) {
        let own = self.files.node;
        let mut views = self.metadata.watch();
        if views.wait_for(|view| view.was_removed(own) || view.has_left_groups(own)).await.is_err() {
            std::future::pending().await
        }
    }

    async fn others_say_so(&self) -> NodeError {
        let mut others = 0;
        loop {
            tokio::time::sleep(ASK_EVERY).await;
            let mut other = None;
            for at in self.addresses() {
                // A node with a lease is a member, and this process is the registered one.
                if self.lease.may_serve() {
                    break;
                }
                let pins = self.tls.trusted_hashes();
                let asked = join::standing(&*self.net, self.clock.clone(), &at, &pins, self.files.node_name());
                match asked.await {
                    Ok(Standing::Removed) => return self.removed(),
                    Ok(Standing::Member { incarnation, live: true, address }) if address != self.address => {
                        other = Some(Incarnation { node: self.files.node, number: incarnation });
                    }
                    _ => {}
                }
            }
            others = if other.is_some() { others + 1 } else { 0 };
            if let Some(other) = other.filter(|_| others >= ASK_TIMES) {
                return NodeError::Superseded { other, data: self.data.clone() };
            }
        }
    }

    /// The addresses of other nodes' peer ports, from the metadata and from when this node joined.
    fn addresses(&self) -> BTreeSet<String> {
        let view = self.metadata.view();
        let own = self.files.node;
        let known = view.nodes().filter(|n| n.id != own).map(|n| n.card.addresses.peer.clone());
        let first = self.files.peers.iter().filter(|(node, _)| **node != own).map(|(_, at)| at.clone());
        known.chain(first).filter(|at| !at.is_empty()).collect()
    }
}
