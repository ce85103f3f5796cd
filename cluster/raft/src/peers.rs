//! The links of this node, one per peer and purpose, shared by all groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_base::ids::{GroupId, NodeId};
use rookery_net::{Purpose, SharedPeers};
use tokio::runtime::Handle;

use crate::net::link::Link;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Peers {
    control: Handle,
    shards: Handle,
    channels: SharedPeers,
    links: Arc<Mutex<BTreeMap<(NodeId, Purpose), Link>>>,
}

impl Peers {
    pub(crate) fn new(control: Handle, shards: Handle, channels: SharedPeers) -> Self {
        Self { control, shards, channels, links: Arc::default() }
    }

    /// The threads on which a group runs.
    pub(crate) fn threads(&self, group: GroupId) -> &Handle {
        if group.keeps_leases() { &self.control } else { &self.shards }
    }

    pub(crate) fn channels(&self) -> &SharedPeers {
        &self.channels
    }

    /// The link to `peer`, started when first asked for.
    pub(crate) fn link(&self, peer: NodeId, purpose: Purpose) -> Link {
        let threads = if purpose == Purpose::Shards { &self.shards } else { &self.control };
        let start = || Link::start(threads, self.channels.clone(), peer, purpose);
        self.links.lock().entry((peer, purpose)).or_insert_with(start).clone()
    }

    /// Ends all links. Calls that are waiting fail.
    pub(crate) fn close(&self) {
        self.links.lock().clear();
    }
}
